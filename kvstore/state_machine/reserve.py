"""The rule by which users share a bound of the replicated state: leases, sessions or remembered results.

Up to the bound, anybody may take. Beyond it lies a reserve, and a user may take from it only while the user
holds less than is left there. So one user can fill the bound, but never the reserve: a second greedy user
gets half of it at most, and a third one half of the rest.
"""


def may_take_more(held: int, used: int, most: int, reserve: int) -> bool:
    """Tells whether a user may take more. This user has `held`, and all users together have `used`."""
    return used < most or held < most + reserve - used
