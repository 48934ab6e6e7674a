"""The files that are mutated, and their nearest tests. A group runs if those before it have passed."""

from tests.promises.mutants.registry import ROOT


def _in(folder: str, names: str) -> str:
    return " ".join(f"tests/{folder}/test_{name}.py" for name in names.split())


_FOUNDING = _in("raft/core", "meetings blank founding storages joining")
_VOTES = _in("raft/core", "election vote_gate meetings rivals leaving blank storages founding")
_READS = _in("raft/core", "reads meetings")
_CORE = _in("raft/core", "election reconfiguration joint leaving transfer quorum contradictions snapshots")
_STORIES = "tests/unit/interaction tests/unit/paper --ignore=tests/unit/paper/test_index.py"
_REPLICAS = _in("raft", "founding forgetting")
_SESSIONS = f"{_in('raft/applier', 'sessions')} {_in('raft/proposer', 'forwarding_proposer forwarding')}"
_OBJECTS = f"{_in('golden', 'replicated')} {_in('raft/replicated', 'objects')}"
_LEADING = _in("raft/core", "replication commit flow_control proposals reads snapshot_sending progress")
_GUARD = (
    _in("raft/guard", "parts pace journal starts child"),
    _in("raft/guard", "releases shortage unchanged habits"),
)

NEAREST = {
    "raft/core/leader.py": (_LEADING, f"{_CORE} {_FOUNDING}", _STORIES),
    **{f"raft/guard/{path.name}": _GUARD for path in sorted(ROOT.glob("raft/guard/*.py"))},
    "raft/core/founding.py": (_FOUNDING, _REPLICAS, _CORE, _STORIES),
    "raft/core/blank.py": (_FOUNDING, _REPLICAS, _CORE, _STORIES),
    "raft/core/storages.py": (_FOUNDING, _REPLICAS, _CORE, _STORIES),
    "raft/core/label.py": (_in("raft/core", "labels meetings"), _REPLICAS),
    "raft/core/vote_granting.py": (_VOTES, _CORE, _STORIES, _REPLICAS),
    "raft/core/candidate.py": (_VOTES, _CORE, _STORIES),
    "raft/core/read_index.py": (_READS, _STORIES),
    "raft/envelope.py": (_SESSIONS, _OBJECTS),
    "raft/applier/sessions.py": (_SESSIONS, _OBJECTS),
    "raft/proposer/forwarding_proposer.py": (_SESSIONS, _OBJECTS),
    "raft/proposer/forwarded_changes.py": (_in("raft/proposer", "forwarded_changes"), _SESSIONS),
}
