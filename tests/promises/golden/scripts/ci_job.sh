# A CI job starts a cluster, and uses it at once.
export ASSENT_ENDPOINTS="127.0.0.1:$UP_PORT,127.0.0.1:$((UP_PORT + 1)),127.0.0.1:$((UP_PORT + 2))"
assent up --port "$UP_PORT" &
trap 'kill $!; wait' EXIT
assent put "/runs/$RUN" done
test "$(assent get /runs/1)" = done
