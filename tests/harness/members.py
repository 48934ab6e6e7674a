"""The members of a cluster, in a form that an assertion can compare."""

from kvstore.client import Membership


def roles(membership: Membership) -> dict[str, str]:
    return {member.name: member.role for member in membership.members}


def voters(*names: str) -> dict[str, str]:
    return dict.fromkeys(names, "voter")
