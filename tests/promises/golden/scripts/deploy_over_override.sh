# A deploy replaces a temporary override by a lasting value.
assent put /app/level debug --ttl 600
echo 'level: info' > app.yaml
assent import app.yaml --prefix /app
test "$(assent get /app/level)" = info
