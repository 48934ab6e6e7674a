"""The keys of a simulated cluster that tells its users apart. Nothing is encrypted here."""

from actors.connection_permissions import EVERYTHING, KeyPair
from kvstore.node.connection_permissions import NodeGuard
from kvstore.system.key_files import ClusterKeys


class SimulatedGuard(NodeGuard):
    """Takes a client without a key for root, so that most simulated clients need none."""

    def __init__(self) -> None:
        super().__init__(ClusterKeys(KeyPair(b"p" * 32, b"s" * 32)))

    def admit(self, port: str, public_key: bytes, asked_at: float) -> int | None:
        return super().admit(port, public_key, asked_at) if public_key else EVERYTHING
