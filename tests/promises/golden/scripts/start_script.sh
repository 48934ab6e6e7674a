# A start script reads its settings into bash.
assent put /app/log '${LOG_DIR}/app.log'
assent put /app/price "it's 5\$"
assent export /app --format env > app.env
. ./app.env
test "$log $price" = "\${LOG_DIR}/app.log it's 5\$"
