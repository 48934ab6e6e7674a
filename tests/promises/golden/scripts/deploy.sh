# A deploy makes the settings equal to its file, and starts the program with them.
printf 'level: info\nrelease: %s\nonly_in_%s: 1\n' "$RUN" "$RUN" > app.yaml
assent import app.yaml --prefix /app --replace -m "release $RUN"
test "$(assent run /app -- printenv RELEASE)" = "$RUN"
test "$(assent ls /app | wc -l)" -eq 3
