"""What happens to clusters that are left alone. Nobody types `assent member` in these stories."""

from tests.simulator.forming.world import INIT, NAMES, THREE, Seen, World

FIVE = NAMES[:5]


def begin(world: World, *learners: str, **settings: object) -> None:
    world.start_in_any_order([*THREE, *learners], **settings)
    world.settle(THREE, learners)


def begin_with_an_archive(world: World, *learners: str) -> None:
    world.restores = True
    begin(world, *learners, allow_empty_source=True)


def one_disk_is_wiped(world: World) -> None:
    begin(world)
    for name in world.rng.sample(THREE, 2):
        world.wipe(name)
        world.start(name)
        world.settle(THREE)


def two_are_wiped_while_the_third_is_cut_off(world: World) -> None:
    begin(world)
    *wiped, third = world.rng.sample(THREE, 3)
    world.cut_off(third)
    world.kill(wiped[0])
    volume = world.swap_volume(wiped[0])
    world.wipe(wiped[1])
    world.start_in_any_order(wiped)
    world.stay_empty(wiped, f"waits for {third}")
    world.cut_off()
    world.stay_empty(wiped, f"on {third}, but no leader", seconds=8)
    assert not any(node.leads for node in world.look().values())
    world.kill(wiped[0])
    world.swap_volume(wiped[0], volume)
    world.start(wiped[0])
    world.settle(THREE)


def all_volumes_are_missing_and_return(world: World) -> None:
    world.is_one_name, world.founders = world.rng.choice([(False, ()), (True, THREE)])
    begin(world)
    for name in THREE:
        world.kill(name)
    volumes = {name: world.swap_volume(name) for name in THREE}
    world.start_in_any_order(THREE)
    world.stay_empty(THREE, INIT)
    for name in THREE:
        world.kill(name)
        world.swap_volume(name, volumes[name])
    begin(world)


def the_founders_are_wiped_while_the_other_voters_serve(world: World) -> None:
    """Both founders are empty and hear no data, which is all that a founding needs but for the command."""
    founders = NAMES[:2]
    world.is_one_name, world.founders = True, founders
    world.start_in_any_order(FIVE, voters=5)
    world.settle(FIVE)
    world.cut_off(*founders)
    world.wipe(*founders)
    world.start_in_any_order(founders, voters=5)
    world.stay_empty(founders, INIT)
    world.cut_off()
    world.settle(FIVE)


def all_are_wiped_and_begin_anew_when_asked(world: World) -> None:
    begin(world)
    world.wipe(*THREE)
    world.start_in_any_order(THREE)
    world.stay_empty(THREE, INIT)
    world.give_up_the_data()
    world.settle(THREE)
    assert len(world.clusters) == 2


def all_are_wiped_twice_with_an_archive(world: World) -> None:
    begin_with_an_archive(world)
    for _ in range(2):
        world.await_archive()
        world.lose_all(THREE)
        begin(world)
    assert len(world.clusters) == 3


def a_replaced_volume_returns(world: World) -> None:
    """That is the node's second rebuild in a day, so it waits, and its old data counts for nothing."""
    begin(world)
    name = world.rng.choice(THREE)
    others = sorted({*THREE} - {name})
    world.kill(name)
    old = world.swap_volume(name)
    world.start(name)
    world.settle(THREE)
    world.kill(name)
    new = world.swap_volume(name, old)
    world.start(name)
    world.trouble()
    world.until(
        "an alarm", lambda seen: all(("node_waits", name) in seen.get(each, Seen()).alarms for each in others)
    )
    world.check_writes()
    assert not world.look()[name].aside
    world.kill(name)
    world.swap_volume(name, new)
    world.start(name)
    world.settle(THREE)


def data_is_damaged(world: World) -> None:
    begin(world)
    name = world.rng.choice(THREE)
    world.kill(name)
    world.damage(name)
    world.start(name)
    world.settle(THREE)
    world.until("the data is aside", lambda seen: seen.get(name, Seen()).aside == 1)


def all_addresses_change(world: World) -> None:
    world.is_one_name, world.founders = world.rng.choice([(False, ()), (True, THREE)])
    begin(world)
    for _ in range(2):
        for name in THREE:
            world.kill(name)
        for name in THREE:
            world.move(name)
        begin(world)


def the_name_server_answers_in_part(world: World) -> None:
    """New nodes see only each other, as when a name server has not yet heard of the others."""
    world.is_one_name = True
    world.start_in_any_order(THREE)
    world.stay_empty(THREE, INIT, seconds=6)
    world.init(world.rng.choice(THREE))
    world.settle(THREE)
    new = NAMES[3:]
    world.hide(*THREE)
    world.cut_off(*new)
    world.start_in_any_order(new)
    world.stay_empty(new, INIT)
    world.cut_off()
    world.settle(THREE, new)  # the members find the new ones, though these do not find them


def founders_are_wiped_while_a_learner_is_hidden(world: World) -> None:
    world.is_one_name, world.founders = True, THREE
    begin(world, "n4")
    world.hide("n4")
    world.wipe(*THREE)
    for name in THREE:
        world.start(name)
    world.until("n4 is heard", lambda seen: all("n4" in seen.get(name, Seen()).waits_for for name in THREE))
    world.wait(20)
    assert not any(world.look()[name].cluster_id for name in THREE)


def six_empty_nodes_start_at_once(world: World) -> None:
    world.is_one_name, world.founders = world.rng.choice([(False, ()), (True, THREE)])
    for name in world.rng.sample(NAMES, 6):
        world.start(name)
    world.settle(THREE, NAMES[3:])


def three_five_three_five(world: World) -> None:
    world.is_one_name, world.founders = True, THREE
    begin(world)
    for keeps_volumes in world.rng.sample([True, False], 2):
        world.start_in_any_order(FIVE[3:])
        world.want_voters(5)
        world.settle(FIVE)
        world.want_voters(3)
        for name in FIVE[3:]:
            (world.kill if keeps_volumes else world.wipe)(name)
        world.settle(THREE, retired=FIVE[3:])
    world.start_in_any_order(FIVE[3:], voters=5)
    world.settle(FIVE)


def a_learner_stands_in_for_a_founder(world: World) -> None:
    begin(world, "n4", "n5")
    name, learners = world.rng.choice(THREE), set(FIVE[3:])

    def promoted(seen: dict[str, Seen]) -> set[str]:
        views = [seen.get(each, Seen()) for each in learners]
        return learners.intersection(*(() if each.is_changing else each.voters for each in views))

    # A fault may hit n4 just when the vote moves. Then n5 gets the vote, and keeps it.
    world.kill(name)
    world.trouble()
    world.until("a learner votes", promoted)
    [stand_in] = promoted(world.look())
    world.settle({*THREE, stand_in} - {name}, learners - {stand_in}, [name], is_calm=True)
    world.start(name)
    world.settle(THREE, learners)
    # Without faults, the earlier name gets it.
    world.kill(name)
    world.settle({*THREE, "n4"} - {name}, ["n5"], [name], is_calm=True)
    world.start(name)
    world.settle(THREE, FIVE[3:])


STORIES = {
    story.__name__: story
    for story in (
        one_disk_is_wiped,
        two_are_wiped_while_the_third_is_cut_off,
        all_volumes_are_missing_and_return,
        the_founders_are_wiped_while_the_other_voters_serve,
        all_are_wiped_and_begin_anew_when_asked,
        all_are_wiped_twice_with_an_archive,
        a_replaced_volume_returns,
        data_is_damaged,
        all_addresses_change,
        the_name_server_answers_in_part,
        founders_are_wiped_while_a_learner_is_hidden,
        six_empty_nodes_start_at_once,
        three_five_three_five,
        a_learner_stands_in_for_a_founder,
    )
}
