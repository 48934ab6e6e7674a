# The program stores records by number below a path that the deploy's file has as an empty list.
printf 'level: info\nblocked: []\n' > app.yaml
assent put "/app/blocked/4821$RUN/reason" spam
assent import app.yaml --prefix /app
test "$(assent get /app/blocked/48211/reason)" = spam
