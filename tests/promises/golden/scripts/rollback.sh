# A deploy that fails its check is taken back.
good=$(assent -w json put /app/level info | python3 -c 'import json, sys; print(json.load(sys.stdin)["revision"])')
echo '{"level": "wrong", "new": 1}' | assent import - --format json --prefix /app
assent revert /app --to "$good" --yes
test "$(assent export /app | tr -d ' \n')" = '{"level":"info"}'
