"""`python -m tests.lab.forgetful_node node …`: a node with two bugs. An outage uses up its leases, and it
serves its past while it replays its log."""

from kvstore.cli import main
from kvstore.node.store_replication import StoreReplication
from kvstore.state_machine.lease_clock import LeaseClock

if __name__ == "__main__":
    for owner, name in (
        (LeaseClock, "leave_out"),
        (LeaseClock, "begin_grace"),
        (StoreReplication, "past_end"),
    ):
        assert hasattr(owner, name), f"{owner.__name__} has no {name} any more"
        setattr(owner, name, lambda *_: 0)
    main()
