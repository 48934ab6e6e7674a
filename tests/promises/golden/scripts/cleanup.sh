# A nightly job deletes 2 MB of reports, and nothing beside them.
python3 -c '
from assentd import Client
with Client(timeout_seconds=60) as client:
    client.put("/reports-kept", "yes")
    for number in range(20):
        client.put(f"/reports/{number}", bytes(100_000))'
assent del --recursive /reports
test "$(assent get --prefix /reports --keys-only)" = /reports-kept
