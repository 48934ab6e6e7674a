# An unattended move from etcd, into a cluster that was tried with a put.
etcdctl put /app/level "level $RUN"
assent put /trial 1
assent import --from-etcd "$ETCD"
test "$(assent get /app/level) $(assent get /trial)" = "level $RUN 1"
