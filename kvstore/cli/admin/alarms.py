"""The lines of `status` about nodes that need attention: alarms, and findings that are not alarms yet.

Knows the client's types.
"""

from collections.abc import Collection

from kvstore.health.alarms import merged
from kvstore.health.findings import findings
lazy from kvstore.client import NodeStatus


def trouble_lines(statuses: Collection[NodeStatus]) -> list[str]:
    """A line for each alarm, and one for each finding that is not an alarm yet."""
    details = {(each.name, each.subject): each.sentence for each in findings(statuses, {}) if each.sentence}
    fenced = {subject for name, subject in details if name == "fenced"}
    lines = []
    for alarm in merged((status.node, status.alarms) for status in statuses):
        if alarm.name == "divergence" and alarm.subject in fenced:
            continue  # the fenced node's own report has more detail
        lines.append(f"assent: alarm {alarm.sentence(details.pop((alarm.name, alarm.subject), ''))}")
    return lines + [f"assent: {text}" for text in details.values()]
