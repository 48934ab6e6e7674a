# A nightly backup is saved under a lock, and brings a deleted key back.
assent put /app/level "level $RUN"
assent lock /locks/backup -- assent snapshot save "backup$RUN"
assent del /app/level
assent revert /app --from "backup$RUN" --yes
test "$(assent get /app/level)" = "level $RUN"
