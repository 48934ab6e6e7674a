"""One row for each alarm and each finding: how long its cause has to last, and what an operator should do.

Nodes, `doctor` and the web UI all read it. The rows are ordered from the worst to the mildest.
docs/operations.md has a section about each alarm.
"""

from typing import Final, NamedTuple

from kvstore.base.codes import NO_TLS_TEXT


class AlarmCause(NamedTuple):
    """A fault at this moment, from the component that observes it. If it lasts, it becomes an alarm."""

    name: str  # the key of a row in REMEDIES that has `alarm_after_seconds`
    subject: str  # the node or limit that it is about, or "" for the cluster
    text: str  # the description, which must be the same on all nodes


class Remedy(NamedTuple):
    """How to present an alarm or finding, and what to do about it.

    In the texts, {subject} is the node's name, {peer} its peer endpoint, and {revision} the newest revision.
    """

    level: str  # "bad": the cluster does not serve as it should. "warning": it serves, but needs a person
    title: str
    advice: str
    command: str = ""
    # Used instead of `command`: a sentence that introduces `assent doctor`. The doctor itself omits it.
    to_doctor: str = ""
    alarm_after_seconds: float | None = None  # None if only clients detect this, and no node raises it
    public_text: str = ""  # replaces a text that names users or archives, for those who may not operate


REMEDIES: Final = {
    "no_answer": Remedy(
        "bad",
        "No node answers",
        "Start the nodes.",
        to_doctor="If they run, the network or the keys are at fault:",
    ),
    "no_cluster": Remedy(
        "bad",
        "The nodes wait for a cluster",
        "They run, and belong to no cluster yet. If they have had data, check that their disks are mounted. "
        "Otherwise, to form a cluster of them:",
        "assent cluster init",
    ),
    "no_leader": Remedy(
        "bad",
        "No leader: nothing can be written",
        "A majority of the voters must run and reach each other. An election takes a second or two.",
        to_doctor="If this lasts, start the nodes that do not answer, then look for the cause:",
        # The longest election timeout is 1.3 s, and few elections take three of them.
        alarm_after_seconds=10.0,
    ),
    "contradicted": Remedy(
        "bad",
        "{subject} has writes that the cluster has lost",
        "Another node probably runs on an old copy of its disk. Stop {subject}, and save its data with "
        "`assent snapshot salvage`. To go on from that data, stop all nodes and see `assent cluster recover "
        "--help`. To go on without it, start {subject} on an empty data directory, and then:",
        "assent member replace {subject}",
        alarm_after_seconds=0.0,
    ),
    "displaced": Remedy(
        "bad",
        "{subject} has founded a second cluster",
        "Check that the right disk is mounted. If that is lost, run this at the other "
        "members, and {subject} moves its present data to the folder `aside`:",
        "assent member replace {subject}",
        alarm_after_seconds=0.0,
    ),
    "restore_waits": Remedy(
        "bad",
        "The restored cluster waits for the right time",
        "Its revisions and lock tokens go on from the time. Start the voters that are missing, or set the "
        "clock that is wrong. The cluster then serves by itself.",
        to_doctor="This shows the differences:",
        alarm_after_seconds=3.0,  # the clocks are compared each second
    ),
    "divergence": Remedy(
        "bad",
        "{subject} has another state than the others",
        "Keep its log and its data directory, to find the cause. Let it begin anew: stop it, start it on an "
        "empty data directory, and then:",
        "assent member replace {subject}",
        alarm_after_seconds=30.0,  # a third node's state shows within seconds which of two is wrong
    ),
    "space_low": Remedy(
        "bad",
        "The disk of {subject} is nearly full",
        "Make room on that disk. If the store fills it, puts are refused: delete keys and then discard their "
        "history:",
        "assent compact {revision} --log",
        alarm_after_seconds=10.0,  # a snapshot may free the space within this time
    ),
    "memory_low": Remedy(
        "bad",
        "The memory of {subject} is nearly full",
        "Look whether another program takes it. If the store fills it, puts are refused when it is full. "
        "Then give the node more, or delete keys and then discard their history:",
        "assent compact {revision}",
        alarm_after_seconds=10.0,
    ),
    "quota_exceeded": Remedy(
        "bad",
        "The store is above its quota: puts are refused",
        "Delete keys, or restart the nodes one by one with a larger --quota-mib.",
        alarm_after_seconds=10.0,
    ),
    "fenced": Remedy(
        "warning",
        "{subject} serves nothing any more",
        "Its data cannot be trusted. With --seeds, it moves that data aside and is rebuilt by itself. "
        "Otherwise stop it, start it on an empty data directory, and then:",
        "assent member replace {subject}",
        alarm_after_seconds=0.0,
    ),
    "refused": Remedy(
        "warning",
        "The others ignore {subject}",
        "It has another data directory than before. Check that the right disk is mounted, and start it on "
        "that. If that is lost, let it take its own place:",
        "assent member replace {subject}",
        alarm_after_seconds=10.0,
    ),
    "member_silent": Remedy(
        "warning",
        "{subject} does not answer",
        "Start it again. If its disk is lost, start it on an empty data directory, and then:",
        "assent member replace {subject}",
        alarm_after_seconds=60.0,  # a process or a machine restarts in less time
    ),
    "member_behind": Remedy(
        "warning",
        "{subject} does not keep up with the leader",
        "Wait if it is catching up. Otherwise look at its disk, and at the network from the leader to it: a "
        "firewall, a slow link, or an MTU that drops large packets. This shows whether its APPLIED rises:",
        "assent status",
        alarm_after_seconds=60.0,  # a node that was down catches up in less time
    ),
    "node_waits": Remedy(
        "warning",
        "{subject} waits for a place in the cluster",
        "It goes on once the reason is gone. This shows the reasons of all nodes:",
        "assent status",
        alarm_after_seconds=10.0,
    ),
    "other_cluster": Remedy(
        "warning",
        "{subject} has data of another cluster",
        "Find out which of the two clusters is the right one. Stop the nodes of the other one, move their "
        "data directories away, and start them again. With --seeds they then join by themselves, and "
        "otherwise by `assent member replace`. If the right one has lost its majority, run "
        "`assent cluster recover` on the directory of a node that has its data.",
        # A name server may still have an address that another cluster has taken over.
        alarm_after_seconds=30.0,
    ),
    "unreachable": Remedy(
        "warning",
        "{subject} does not answer clients",
        "The other members hear it.",
        to_doctor="So look at its client endpoint, and at what lies between:",
    ),
    "cut_off": Remedy(
        "warning",
        "{subject} is cut off from other members",
        "It runs. So look at the network between the machines, and at its peer endpoint:",
        "assent member list",
    ),
    "cut_link": Remedy(
        "warning",
        "",  # no title: the finding's cause says who cannot hear whom
        "Both run, and others hear {subject}. So look at the network between these machines:",
        "assent member list",
    ),
    "quorum_at_risk": Remedy(
        "warning",
        "One more failure stops the cluster",
        "Bring back the nodes that are silent or behind, before you restart another one.",
        alarm_after_seconds=60.0,
    ),
    "limit_near": Remedy(
        "warning",
        "The limit {subject} is nearly used up",
        "Find the program of the user that is named. Fix or stop it, or change that user's limits. This "
        "lists the programs:",
        "assent clients",
        alarm_after_seconds=0.0,
        public_text="a limit is nearly used up; those who may operate see who holds it",
    ),
    "certificate_expires": Remedy(
        "warning",
        "A TLS certificate of {subject} must be renewed",
        "Clients refuse a certificate that has expired. Copy a new one and its key over the old files, and "
        "{subject} loads them by itself. If systemd hands it these files, restart it.",
        alarm_after_seconds=0.0,
    ),
    "users_unconfirmed": Remedy(
        "warning",
        "The cluster was restored, and needs a check",
        "Data, users, keys and passwords are as they were at that moment. If the old disks still exist, keep "
        "them: they may have more. Look at the data and at `assent user list`, and repeat all removals and "
        "changes since then. Then end this alarm:",
        "assent user confirm",
        alarm_after_seconds=0.0,
    ),
    "restore_source": Remedy(
        "warning",
        "After the loss of all disks, {subject} might not bring the data back",
        "Let --restore-from name the place to which `assent snapshot schedule --continuous` writes. If that "
        "is a disk, check that it is mounted. Give {subject} access to it, with its --encryption-key. Take "
        "--allow-empty-source out of the settings. After a change of settings, restart the nodes one by one.",
        alarm_after_seconds=10.0,  # the node reads --restore-from twice more in that time
        public_text="the settings of the restore are wrong; those who may operate see why",
    ),
    "founders_few": Remedy(
        "warning",
        "The founders of {subject} could found a second cluster",
        "If {subject} has ASSENT_NO_FOUNDING=false and no --restore-from, remove that setting. If it has "
        "--cluster on loopback, give it --join and the client endpoints of the other members instead. "
        "Otherwise name more than half of the voters in --founders, or in --seeds if you give no --founders, "
        "on all nodes. Restart them one by one. With the Helm chart, only the restart is needed: "
        "`kubectl rollout restart statefulset NAME`.",
        alarm_after_seconds=0.0,
    ),
    "founder_missing": Remedy(
        "warning",
        "A founder of {subject} is no member",
        "Start that node. If it is gone for good, name a member instead, in --founders, or in --seeds if you "
        "give no --founders. Give all nodes the same list, and restart them one by one.",
        alarm_after_seconds=60.0,  # a new machine may be listed in --seeds a moment before it starts
    ),
    "time_doubtful": Remedy(
        "warning",
        "The clock is behind the history's time",
        "Either the clock is wrong, or it was ahead earlier. Set the clocks of the nodes. If they are right "
        "now, set the history's time back:",
        "assent history set-time",
        alarm_after_seconds=30.0,
    ),
    "clock_wrong": Remedy(
        "warning",
        "The clock of {subject} differs from the others",
        "Set the clock of that machine, and let a service such as chrony keep it right.",
        to_doctor="This shows the differences:",
        alarm_after_seconds=30.0,  # a newly started machine sets its clock within this time
    ),
    "quota_near": Remedy(
        "warning",
        "The quota of a path is nearly used up",
        "See with `assent du PATH` what fills the path. Delete keys there, or raise its quota with `assent "
        "quota set`. This lists the quotas:",
        "assent quota list",
    ),
    "waiting": Remedy(
        "warning",
        "{subject} waits to be added",
        "It runs, and belongs to no cluster yet:",
        "assent member add {subject} {peer}",
    ),
    "insecure": Remedy(
        "warning",
        "Everyone who reaches {subject} can change all data",
        "Give the nodes keys, or let them listen on this machine alone:",
        "assent keys new",
        alarm_after_seconds=0.0,
    ),
    "without_tls": Remedy(
        "warning",
        "Clients of etcd send their passwords to {subject} unencrypted",
        "Start {subject} with --etcd-tls-cert and --etcd-tls-key, and without --insecure. For metrics that "
        "other machines read, --http-public is enough.",
    ),
}


def remedy_name(alarm_name: str, subject: str, text: str) -> str:
    """Returns the row of REMEDIES for an alarm. `insecure` and `limit_near` have two causes each.

    The names of alarms are public and cannot change, and a status has no other field for the cause. So the
    subject or the text tells the causes apart.
    """
    if alarm_name == "limit_near" and subject in ("quota_bytes", "quota_keys"):
        return "quota_near"
    return "without_tls" if alarm_name == "insecure" and NO_TLS_TEXT in text else alarm_name
