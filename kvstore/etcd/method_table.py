"""Which calls there are: the methods of all services, for gRPC and for the JSON gateway.

Each service has a file, whose METHODS are added here.
"""

from __future__ import annotations

from typing import Final

from kvstore.etcd import (
    auth,
    cluster,
    grpc_health,
    kv_service,
    leases,
    locks_and_elections,
    maintenance,
    txn,
    watches,
)
from kvstore.etcd.method import Method

METHODS: Final[tuple[Method, ...]] = (
    *kv_service.METHODS,
    *txn.METHODS,
    *watches.METHODS,
    *leases.METHODS,
    *cluster.METHODS,
    *maintenance.METHODS,
    *auth.METHODS,
    *locks_and_elections.METHODS,
    *grpc_health.METHODS,
)

BY_PATH: Final = {method.path: method for method in METHODS}
# A method may have two gateway paths, and then appears twice in METHODS.
BY_GATEWAY_PATH: Final = {method.gateway_path: method for method in METHODS if method.gateway_path}
