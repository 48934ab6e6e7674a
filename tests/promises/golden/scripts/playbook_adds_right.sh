# A playbook's list of rights grows between two runs. It runs as root, through ASSENT_KEYS.
assent user add web --write /app $(seq -f "--read /shared%g" "$RUN")
assent put "/shared$RUN/motto" hello
test "$(assent --keys web.key get "/shared$RUN/motto")" = hello
