"""`python -m tests.lab.forgetful_node node …`: a node with two bugs. An outage uses up its leases, and it
serves its past while it replays its log."""

from kvstore.cli import main
from kvstore.node.store_applier import StoreApplier
from kvstore.state_machine.lease_clock import LeaseClock

if __name__ == "__main__":
    for owner, name in (
        (LeaseClock, "leave_out"),
        (LeaseClock, "begin_grace"),
        (StoreApplier, "hide_past_until"),
    ):
        assert hasattr(owner, name), f"{owner.__name__} has no {name} any more"
        setattr(owner, name, lambda *_: None)
    main()
