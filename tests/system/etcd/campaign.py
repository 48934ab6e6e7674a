"""What etcdctl does with a cluster of three nodes, step by step, also while their leader is killed.

A step is a method. It raises AssertionError if something is wrong, and returns what it did. This module knows
the words and the output of etcdctl 3.5, and nothing of the API behind it.
"""

import json
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ROOT
from tests.harness.waiting import wait_for
from tests.system.cluster.growing import GrowingCluster
from tests.system.etcd.dialogue import ENVIRONMENT, wait_until_served
from tests.system.etcd.repeating import Repeating

WAIT_SECONDS = 60.0
LEADERS_KILLED = 3
PUTS_AROUND_A_KILL = 15


class ServedCluster(GrowingCluster):
    """Nodes that serve clients of etcd, too. More can join."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.etcd: dict[str, str] = {}  # where the proxy of each node listens

    def start(self, name: str) -> None:
        if name not in self.etcd:
            self.etcd[name] = f"127.0.0.1:{free_ports(1)[0]}"
        self.arguments = ["--etcd", self.etcd[name]]
        super().start(name)

    def wait_until_back(self, name: str) -> None:
        self.wait_until_caught_up(name, WAIT_SECONDS)
        wait_until_served(f"http://{self.etcd[name]}")


class Etcdctl:
    """Runs the program, each time in a process of its own."""

    def __init__(self, binary: Path, directory: Path) -> None:
        self._binary = binary
        self._directory = directory  # for what commands print that go on
        self._begun = 0

    def __call__(self, endpoints: Sequence[str], words: str) -> str:
        """Returns what it prints."""
        done = subprocess.run(
            self._command(endpoints, words), env=ENVIRONMENT, capture_output=True, text=True,
            timeout=WAIT_SECONDS,
        )  # fmt: skip
        assert done.returncode == 0, f"etcdctl {words}: {done.stdout}{done.stderr}"
        return done.stdout

    def _command(self, endpoints: Sequence[str], words: str) -> list[str]:
        return [str(self._binary), "--endpoints", ",".join(endpoints), *words.split()]

    @contextmanager
    def going_on(self, endpoints: Sequence[str], words: str) -> Iterator[Lasting]:
        """For a command that does not end by itself."""
        self._begun += 1
        file = self._directory / f"etcdctl-{self._begun}.txt"
        with (
            file.open("wb") as output,
            subprocess.Popen(
                self._command(endpoints, words), env=ENVIRONMENT, stdout=output, stderr=output
            ) as process,
        ):
            try:
                yield Lasting(process, file, words)
            finally:
                process.kill()


class Lasting:
    """An etcdctl that goes on until it is asked to end."""

    def __init__(self, process: subprocess.Popen[bytes], file: Path, words: str) -> None:
        self._process = process
        self._file = file
        self._words = words

    def lines(self) -> list[str]:
        return self._file.read_text().splitlines()

    def wait_for(self, line: str) -> None:
        wait_for(
            lambda: line in self.lines() or self._process.poll() is not None,
            lambda: f"{line} from etcdctl {self._words}: {self.lines()}",
        )
        assert line in self.lines(), f"etcdctl {self._words} ended: {self.lines()}"

    def end(self) -> None:
        """A lock is released then, and so is the leadership of an election."""
        self._process.terminate()
        code = self._process.wait(WAIT_SECONDS)
        assert code == 0, f"etcdctl {self._words} ended with {code}: {self.lines()}"


class Campaign:
    """Owned by one run. The steps follow one another."""

    def __init__(self, cluster: ServedCluster, etcdctl: Etcdctl, other: str) -> None:
        """`other` is the address of another store, which can be of any kind."""
        self._cluster = cluster
        self._etcdctl = etcdctl
        self._other = other
        self.steps: tuple[Callable[[], str], ...] = (
            self.all_members_are_listed_and_have_the_same_keys,
            self.a_member_keeps_its_address,
            self.the_leader_hands_over,
            self.disks_are_defragmented_and_a_snapshot_is_saved,
            self.a_key_ends_with_its_lease,
            self.a_mirror_follows,
            self.puts_watches_locks_and_elections_survive_the_leader,
            self.a_member_is_removed_and_another_one_added,
        )

    def _run(self, words: str) -> str:
        return self._etcdctl(self._endpoints(), words)

    def _told(self, words: str) -> Any:
        return json.loads(self._run(f"{words} --write-out=json"))

    def _endpoints(self) -> list[str]:
        return [address for name, address in self._cluster.etcd.items() if self._cluster.is_running(name)]

    def _members(self) -> dict[str, dict[str, Any]]:
        return {member["name"]: member for member in self._told("member list")["members"]}

    def _leader(self) -> int:
        """Waits until all endpoints name the same one."""
        deadline = time.monotonic() + WAIT_SECONDS
        while True:
            leaders = {each["Status"]["leader"] for each in self._told("endpoint status")}
            if len(leaders) == 1 and 0 not in leaders:
                return int(leaders.pop())
            assert time.monotonic() < deadline, f"the leaders are {leaders}"

    # -- members and their disks -----------------------------------------------------------------------

    def all_members_are_listed_and_have_the_same_keys(self) -> str:
        for number in range(10):
            self._run(f"put /same/{number} {number}")
        members = self._members()
        urls = {name: member["clientURLs"] for name, member in members.items()}
        assert urls == {name: [f"http://{address}"] for name, address in self._cluster.etcd.items()}
        assert self._leader() in {member["ID"] for member in members.values()}
        hashes = [each["HashKV"]["hash"] for each in self._told("endpoint hashkv")]
        assert len(hashes) == len(members) and len(set(hashes)) == 1, hashes
        return ", ".join(members)

    def a_member_keeps_its_address(self) -> str:
        """`member update` with the address that it has. The commands that judge the speed work, too."""
        name, member = next(iter(self._members().items()))
        told = self._run(f"member update {member['ID']:x} --peer-urls={member['peerURLs'][0]}")
        assert f"{member['ID']:x} updated" in told, told
        told = self._run("check datascale --load=s")
        assert "PASS" in told, told
        return name

    def the_leader_hands_over(self) -> str:
        leader = self._leader()
        name, target = next(
            (name, each["ID"]) for name, each in self._members().items() if each["ID"] != leader
        )
        self._run(f"move-leader {target:x}")
        assert self._leader() == target
        return f"to {name}"

    def disks_are_defragmented_and_a_snapshot_is_saved(self) -> str:
        told = self._run("defrag")
        assert told.count("Finished defragmenting") == len(self._cluster.etcd), told
        file = self._cluster.directory / "saved.db"
        self._etcdctl(self._endpoints()[:1], f"snapshot save {file}")
        command = [sys.executable, "-m", "kvstore.cli", "snapshot", "inspect", str(file)]
        inspected = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=WAIT_SECONDS)
        assert inspected.returncode == 0, inspected.stderr
        return f"{file.stat().st_size} bytes, which can be restored"

    def a_key_ends_with_its_lease(self) -> str:
        lease = self._run("lease grant 600").split()[1]
        self._run(f"put --lease={lease} /leased 1")
        assert "attached keys([/leased])" in self._run(f"lease timetolive --keys {lease}")
        self._run(f"lease revoke {lease}")
        assert self._run("get /leased") == ""
        return f"lease {lease}"

    def a_mirror_follows(self) -> str:
        with self._etcdctl.going_on(self._endpoints(), f"make-mirror --prefix /same/ {self._other}"):
            self._wait_for_mirrored("/same/9", "9")
            self._run("put /same/9 changed")
            self._wait_for_mirrored("/same/9", "changed")
        return "what was there, and a change"

    def _wait_for_mirrored(self, key: str, value: str) -> None:
        wait_for(
            lambda: self._etcdctl([self._other], f"get --print-value-only {key}").strip() == value,
            f"{key} to become {value} in the mirror",
        )

    def a_member_is_removed_and_another_one_added(self) -> str:
        """The one that is removed is the leader, which died."""
        removed = self._cluster.wait_for_leader()
        number = self._members()[removed]["ID"]
        self._cluster.kill(removed)
        self._run(f"member remove {number:x}")
        self._cluster.join = self._cluster.running_endpoints()
        added = f"n{len(self._cluster.names) + 1}"
        self._cluster.launch(added)
        url = self._cluster.peer_endpoints[added].replace("tcp", "http")
        self._run(f"member add {added} --peer-urls={url}")
        self._cluster.wait_until_back(added)
        assert self._members().keys() == self._cluster.etcd.keys() - {removed}
        assert self._etcdctl([self._cluster.etcd[added]], "get --print-value-only /same/8") == "8\n"
        return f"{removed} removed, {added} added"

    # -- failures --------------------------------------------------------------------------------------

    def puts_watches_locks_and_elections_survive_the_leader(self) -> str:
        """A lock and an election are held meanwhile, and others wait for both."""
        everywhere, going_on = self._endpoints(), self._etcdctl.going_on
        with (
            going_on(everywhere, "watch --prefix /put/") as watch,
            going_on(everywhere, "elect --listen chief") as observer,
            going_on(everywhere, "elect chief first") as first,
            going_on(everywhere, "lock door") as holder,
        ):
            first.wait_for("first")
            held = self._wait_for_place(holder)
            with (
                going_on(everywhere, "elect chief second") as second,
                going_on(everywhere, "lock door") as waiting,
            ):
                self._wait_until_queued("chief/", 2)
                self._wait_until_queued("door/", 2)
                count = self._kill_leaders(watch)
                assert second.lines() == waiting.lines() == [], "two had the same at once"
                assert self._run(f"get --keys-only {held}").strip() == held
                first.end()
                holder.end()
                second.wait_for("second")
                assert self._wait_for_place(waiting) != held
                observer.wait_for("second")
                second.end()
                waiting.end()
            leaders = [line for line in observer.lines() if line in ("first", "second")]
            assert list(dict.fromkeys(leaders)) == ["first", "second"], leaders
        return f"{LEADERS_KILLED} leaders killed, {count} puts, none failed, and the watch saw all"

    def _wait_for_place(self, lock: Lasting) -> str:
        """Returns the key of the place in the queue, which is printed once the lock is held."""
        return wait_for(lock.lines, "the lock")[0]

    def _wait_until_queued(self, prefix: str, count: int) -> None:
        wait_for(
            lambda: len(self._run(f"get --prefix --keys-only {prefix}").split()) >= count,
            f"{count} keys below {prefix}",
        )

    def _kill_leaders(self, watch: Lasting) -> int:
        """Kills one leader after the other, with its proxy, and starts it again. Returns the number of puts.

        When it dies, puts are under way through the other proxies. A client that knows all proxies has none
        under way then, because etcdctl does not repeat a put whose proxy dies before the answer.
        """
        put = {"all": list[str](), "others": list[str]()}
        everywhere = self._endpoints()

        def put_next(writer: str, endpoints: list[str]) -> None:
            value = f"{writer}-{len(put[writer])}"
            self._etcdctl(endpoints, f"put /put/{writer} {value}")
            put[writer].append(value)

        for _ in range(LEADERS_KILLED):
            leader = self._cluster.wait_for_leader(WAIT_SECONDS)
            others = [address for address in everywhere if address != self._cluster.etcd[leader]]
            with Repeating(lambda _, others=others: put_next("others", others)):  # type: ignore[misc]
                for number in range(PUTS_AROUND_A_KILL):
                    if number == PUTS_AROUND_A_KILL // 3:
                        self._cluster.kill(leader)
                    put_next("all", everywhere)
                self._cluster.start(leader)
                self._cluster.wait_until_back(leader)
        self._run("put /put/end end")
        watch.wait_for("end")
        seen = watch.lines()[2::3]
        for writer, values in put.items():
            assert [value for value in seen if value.startswith(writer)] == values, f"of {values}: {seen}"
        return len(seen)
