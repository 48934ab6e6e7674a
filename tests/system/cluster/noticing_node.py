"""`python -m tests.system.cluster.noticing_node node …`: as the leader, it tells all that n3 is behind."""

from kvstore.cli import main
from kvstore.gateway.alarms.members_behind import BehindNotice, MembersBehind

if __name__ == "__main__":
    MembersBehind.judge = lambda *_: BehindNotice(["n3"], [])
    main()
