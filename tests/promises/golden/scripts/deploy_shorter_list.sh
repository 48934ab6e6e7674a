# A deploy takes a host out of a list.
echo 'hosts: [a, b, c]' | assent import - --format yaml --prefix /app
echo 'hosts: [a, c]' | assent import - --format yaml --prefix /app
test "$(assent export /app | tr -d ' \n')" = '{"hosts":["a","c"]}'
