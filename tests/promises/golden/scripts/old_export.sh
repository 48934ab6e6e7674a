# An old export brings a setting back. A broker that came since then stays.
if [ "$RUN" = 1 ]; then
  for key in brokers/0 brokers/1 level; do assent put "/app/$key" old; done
  assent export /app > saved.json
  assent put /app/brokers/2 new
fi
assent put /app/level wrong
assent import saved.json --prefix /app --keep-numbered
test "$(assent export /app | tr -d ' \n')" = '{"brokers":["old","old","new"],"level":"old"}'
