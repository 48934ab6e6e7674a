# An installation stores defaults, and leaves what an operator has chosen.
assent put /app/level debug
echo '{"level": "info", "hosts": ["a", "b"]}' > defaults.json
assent import defaults.json --prefix /app --if-absent
test "$(assent export /app | tr -d ' \n')" = '{"hosts":["a","b"],"level":"debug"}'
