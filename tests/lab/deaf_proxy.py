"""`python -m tests.lab.deaf_proxy etcd …`: a proxy with a bug. It ignores that a client requires a leader."""

from kvstore.cli import main
from kvstore.etcd.method import Caller

if __name__ == "__main__":
    assert isinstance(Caller.requires_leader, property), "the bug no longer fits the code"
    setattr(Caller, "requires_leader", False)  # noqa: B010
    main()
