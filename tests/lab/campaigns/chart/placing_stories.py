"""Where Kubernetes' scheduler puts the nodes, on machines of several shapes. No pod runs."""

import json
from collections import Counter

from tests.lab.campaigns.chart.engine import wait_long_for

SMALL, LARGE = 4, 32  # cores; the scheduler likes a large machine best
NO_ZONES = [("", LARGE), ("", SMALL), ("", SMALL)]


def placed(own, pool, machines, **given):
    """Makes a pool of machines, each a zone and its cores. Returns the number of each pod's machine, sorted.

    The pods that wait are left out.
    """
    for number, (zone, cores) in enumerate(machines):
        own.plane.add_machine(f"{pool}-{number}", zone, cores, pool)
    given |= {"fullnameOverride": pool, "image": "missing", "storage": {"persistent": False}}
    given |= {"nodeSelector": {"pool": pool}, "tolerations": [{"key": "pool", "operator": "Exists"}]}
    own.run(f"helm install {pool} deploy/helm --no-hooks --values -", json.dumps(given))

    def judged():
        pods = own.get(f"pods --selector app={pool}")["items"]
        pods = [pod for pod in pods if pod["spec"].get("nodeName") or pod["status"].get("conditions")]
        return pods if len(pods) == given.get("voters", 3) else None

    names = [pod["spec"].get("nodeName") for pod in wait_long_for("the scheduler", judged)]
    return sorted(int(name.rpartition("-")[2]) for name in names if name)


def places(own):
    def machines_without_zones_get_one_node_each():
        assert placed(own, "bare", NO_ZONES) == [0, 1, 2]
        assert placed(own, "five", [*NO_ZONES, ("", SMALL), ("", SMALL)], voters=5) == [0, 1, 2, 3, 4]
        return "three and five, though one machine is larger"

    def so_do_machines_of_which_some_have_a_zone():
        assert placed(own, "mixed", [("a", LARGE), ("", SMALL), ("", SMALL)]) == [0, 1, 2]
        assert placed(own, "other", [("", LARGE), ("a", SMALL), ("a", SMALL)]) == [0, 1, 2]
        assert placed(own, "lopsided", [("b", LARGE), *[("a", SMALL)] * 4], voters=5) == [0, 1, 2, 3, 4]
        return "and five in two unequal zones"

    def zones_are_preferred():
        found = placed(own, "zones", [*[("a", LARGE)] * 3, ("b", SMALL), ("c", SMALL)])
        assert found[1:] == [3, 4], found
        return "to larger machines"

    def too_few_machines_are_shared_unless_that_is_forbidden():
        assert len(found := placed(own, "shared", NO_ZONES[:2])) == 3 and set(found) == {0, 1}, found
        assert placed(own, "few", NO_ZONES[:2], spread={"machines": "required"}) == [0, 1]
        assert placed(own, "enough", NO_ZONES, spread={"machines": "required"}) == [0, 1, 2]
        return "then the third pod waits"

    def required_zones_give_no_zone_a_majority():
        required = {"spread": {"zones": "required"}}
        assert len(placed(own, "two", [(zone, SMALL) for zone in "aabb"], **required)) == 2
        found = placed(own, "three", [(zone, SMALL) for zone in "aaabbcc"], voters=5, **required)
        assert sorted(Counter("aaabbcc"[number] for number in found).values()) == [1, 2, 2], found
        return "in two zones the third pod waits, and three zones take five"

    yield machines_without_zones_get_one_node_each
    yield so_do_machines_of_which_some_have_a_zone
    yield zones_are_preferred
    yield too_few_machines_are_shared_unless_that_is_forbidden
    yield required_zones_give_no_zone_a_majority
