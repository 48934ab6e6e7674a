"""A random story in which two pasts of one cluster meet: copied disks, old volumes and a second archive.

The model is the set of keys that the cluster has acknowledged, and the highest revision that it has given.
Whatever serves must go on above that revision. Each archive restores exactly the cluster's keys, unless a
copy has written to it. Then it says so, or it restores one past and no mixture.
"""

import itertools
import shutil
import time
from contextlib import ExitStack, suppress
from functools import partial

from kvstore.client import Client
from kvstore.errors import AssentError
from tests.harness.process_cluster import ProcessCluster
from tests.system.archive.commands import WAIT_SECONDS, Commands
from tests.system.archive.disaster import has_reached, store_in
from tests.unit.kvstore.archive.world import records

STEPS = 4
ROUND_SECONDS = 1  # in which an archiver writes a file
WATCHED_SECONDS = 10  # this long, a node that must not serve is asked to


class Site(ProcessCluster):
    """Nodes with seeds that restore themselves. A data directory is a link to the volume that is mounted."""

    def __init__(self, directory, size, archive):
        super().__init__(directory, size, arguments=["--restore-from", str(archive), "--allow-empty-source"])

    def membership_flags(self):
        return {"--seeds": ",".join(where.removeprefix("tcp://") for where in self.peer_endpoints.values())}

    def mount(self, volume):
        for name in self.names:
            (self.directory / volume / name).mkdir(parents=True, exist_ok=True)
            (link := self.directory / "link").symlink_to(f"{volume}/{name}")
            link.replace(self.data_directory(name))

    def lose_power(self):
        for name in self.names:
            self.kill(name)

    def get_power(self):
        for name in self.names:
            self.start(name)

    def put(self, keys, seconds=WAIT_SECONDS):
        """Returns the last revision. The client is new, because an older one refuses a restored cluster."""
        with Client(self.endpoints, timeout_seconds=seconds) as client:
            return max(client.put(key, "").revision for key in keys)

    def keys(self):
        with Client(self.endpoints, timeout_seconds=WAIT_SECONDS) as client:
            return {item.key.decode() for item in client.prefix("/").items}


class Story:
    def __init__(self, directory, draw, stack):
        self.directory, self.draw, self.stack = directory, draw, stack
        self.archives = [directory / name for name in ("first", "second")[: draw.randint(1, 2)]]
        for archive in self.archives:
            archive.mkdir(parents=True)
        self.site = Site(directory / "site", draw.choice((1, 1, 3)), self.archives[0])
        self.numbers, self.volume = itertools.count(), "volume"
        self.site.mount(self.volume)
        stack.enter_context(self.site)
        self.assent = stack.enter_context(Commands(self.site))
        self.keys, self.revision, self.archivers = set(), 0, []
        self.told = [f"{len(self.site.names)} nodes", f"{len(self.archives)} archives"]

    def new_keys(self, owner, most=12):
        return [f"/{owner}/{next(self.numbers)}" for _ in range(self.draw.randint(1, most))]

    def write(self, seconds=WAIT_SECONDS):
        for key in self.new_keys("own"):
            revision = self.site.put([key], seconds)
            assert revision > self.revision, f"the revision fell from {self.revision} to {revision}"
            self.keys.add(key)
            self.revision = revision

    def start_archivers(self):
        if not self.archivers:
            self.archivers = [self.assent.start(*schedule(archive)) for archive in self.archives]

    def stop_archivers(self):
        self.assent.kill()
        self.archivers = []

    def save(self):
        self.start_archivers()
        self.write()
        for archive in self.archives:
            is_saved = partial(has_reached, self.assent, archive, self.revision)
            self.site.wait_for(archive.name, is_saved, WAIT_SECONDS)

    def restored_keys(self, archive):
        """Returns the keys of the newest moment, or None if the archive refuses."""
        file = self.directory / f"{next(self.numbers)}.backup"
        if self.assent.run("snapshot", "export", archive, file, expect=None).returncode:
            return None
        return {item.key.decode() for item in records(store_in(file)) if item.key.startswith(b"/")}

    def check_archives(self):
        self.save()
        for archive in self.archives:
            self.assent.run("snapshot", "verify", archive)
            assert self.restored_keys(archive) == self.keys, f"{archive.name} restores other keys"

    # The steps. Each returns whether the story can go on without a person.

    def lose_the_volumes(self):
        self.save()
        if self.draw.random() < 0.5:
            self.stop_archivers()
        self.site.lose_power()
        self.volume = f"volume-{next(self.numbers)}"
        self.site.mount(self.volume)
        self.site.get_power()
        self.write()
        assert self.site.keys() == self.keys, "the restored cluster has other keys"
        return True

    def return_old_volumes(self):
        """They come back under running nodes, or at a start. A start knows only what the archive says."""
        old = self.volume
        self.lose_the_volumes()
        if is_start := self.draw.random() < 0.4:
            self.save()
            self.site.lose_power()
        self.site.mount(old)
        if is_start:
            self.site.get_power()
        self.told[-1] += " at a start" if is_start else " under running nodes"
        until = time.monotonic() + WATCHED_SECONDS
        while time.monotonic() < until:
            with suppress(AssentError):  # what is written until the nodes notice goes to the new volumes
                revision = self.site.put(["probe"], seconds=1)
                assert revision > self.revision, f"the revision fell from {self.revision} to {revision}"
                self.revision = revision
            time.sleep(0.5)
        self.site.lose_power()
        self.site.mount(self.volume)
        self.site.get_power()
        self.write()
        assert self.site.keys() == self.keys, "the new volumes have lost keys"
        return True

    def start_a_copy(self):
        """A node starts on a copy of the disk, and runs an archiver with the same archive."""
        self.save()
        archive = self.draw.choice(self.archives)
        copy = Site(self.directory / f"copy-{next(self.numbers)}", 1, archive)
        time.sleep(self.draw.uniform(0, 3))
        self.site.pause("n1")
        shutil.copytree(self.site.data_directory("n1"), copy.data_directory("n1"))
        self.site.resume("n1")
        copied = set(self.keys)
        if self.draw.random() < 0.3:
            self.stop_archivers()
            self.told[-1] += " while no archiver runs"
        if self.draw.random() < 0.4:
            self.write()
        with copy, Commands(copy) as there:
            revision = copy.put(foreign := self.new_keys("copy", 60))
            archiver = there.start(*schedule(archive))
            give_time(lambda: archiver.poll() is not None or has_reached(there, archive, revision))
            time.sleep(2 * ROUND_SECONDS)  # the archive may have had that revision before
        self.start_archivers()
        for _ in range(self.draw.randint(1, 4)):  # its files begin and end among those of the copy
            self.write()
            time.sleep(ROUND_SECONDS)
        return self.judge(archive, copied, foreign)

    def judge(self, archive, copied, foreign):
        archiver = self.archivers[self.archives.index(archive)]
        give_time(lambda: archiver.poll() is not None or self.restored_keys(archive) in (None, self.keys))
        found = self.restored_keys(archive)
        is_verified = not self.assent.run("snapshot", "verify", archive, expect=None).returncode
        if found is None:
            assert not is_verified, "`verify` passes an archive that does not restore"
            self.told[-1] += " (a fork)"
        elif found != self.keys:
            pasts = [copied | set(foreign[:count]) for count in range(len(foreign) + 1)]
            assert found in pasts, f"two pasts are mixed: {sorted(found ^ self.keys)}"
            assert archiver.poll() or not is_verified, "the archive is the copy's, and nobody is told"
            self.told[-1] += " (the copy came first)"
        return found == self.keys and is_verified and archiver.poll() is None


def schedule(archive):
    return "snapshot", "schedule", archive, "--continuous"


def give_time(is_so):
    """Waits for what need not happen."""
    until = time.monotonic() + 2 * WATCHED_SECONDS
    while not is_so() and time.monotonic() < until:
        time.sleep(0.3)


def two_pasts(directory, draw):
    """Returns what happened."""
    with ExitStack() as stack:
        story = Story(directory, draw, stack)
        # The nodes of a copy of three would find the addresses of the original in their log.
        kinds = ["lose_the_volumes", "return_old_volumes"] + ["start_a_copy"] * 2 * (
            len(story.site.names) == 1
        )
        for step in draw.choices(kinds, k=STEPS):
            story.told.append(step.replace("_", " "))
            try:
                if not getattr(story, step)():
                    break
            except BaseException as error:
                error.add_note(", ".join(story.told))
                raise
        else:
            story.check_archives()
    return ", ".join(story.told)
