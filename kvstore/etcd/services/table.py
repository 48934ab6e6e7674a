"""The table of etcd's calls: the methods of all services, for gRPC and for the JSON gateway.

Each service has a file, whose METHODS are added here.
"""

from typing import Final

from kvstore.etcd.method import Method
from kvstore.etcd.services import (
    auth,
    cluster,
    health,
    kv,
    lease,
    lock,
    maintenance,
    range_stream,
    txn,
    watch,
)

METHODS: Final[tuple[Method, ...]] = (
    *kv.METHODS,
    *range_stream.METHODS,
    *txn.METHODS,
    *watch.METHODS,
    *lease.METHODS,
    *cluster.METHODS,
    *maintenance.METHODS,
    *auth.METHODS,
    *lock.METHODS,
    *health.METHODS,
)

BY_PATH: Final = {method.path: method for method in METHODS}
# A method may have two gateway paths, and then appears twice in METHODS.
BY_GATEWAY_PATH: Final = {method.gateway_path: method for method in METHODS if method.gateway_path}
