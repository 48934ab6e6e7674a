# A playbook narrows a user's right. It runs as root, through ASSENT_KEYS.
[ -f web.key ] || assent user add web --write /app
assent user grant web --write /app/web
assent user revoke web --write /app
assent --keys web.key put /app/web/state up
if assent --keys web.key put /app/other no; then exit 1; fi
