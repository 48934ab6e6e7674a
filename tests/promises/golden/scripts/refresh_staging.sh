# A staging cluster is refreshed from etcd. The copy of a lease ends between two nights.
[ -f lease ] || etcdctl lease grant 3600 | cut -d ' ' -f 2 > lease
[ "$RUN" = 2 ] || etcdctl put /services/a up --lease "$(cat lease)"
etcdctl put /app/level "level $RUN"
assent import --from-etcd "$ETCD" < /dev/null
test "$(assent get /app/level)" = "level $RUN"
[ "$RUN" = 2 ] || assent lease revoke "$((16#$(cat lease)))"
