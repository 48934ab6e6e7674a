"""The image and the Compose file, as docs/containers.md has them."""

import json
import re
import time

from tests.lab.campaigns.engines.reader import PAGE, reader, reader_with_image
from tests.lab.campaigns.engines.shell import block
from tests.unit.project.tree import LAST_RELEASE, ROOT

COMPOSE = "docker compose --file deploy/compose.yaml"
IDLE_SECONDS = 30
BY_SIGTERM = "143"


def in_background(line: str, options: str = "") -> str:
    """A reader would leave the line running, and open a second terminal."""
    return line.replace("docker run --rm", f"docker run --detach --name one {options}")


def wait_for_health(shell, container: str) -> None:
    shell.wait_until(f"[ $(docker inspect --format '{{{{.State.Health.Status}}}}' {container}) = healthy ]")


def stop(shell, container: str) -> str:
    """Returns the exit code. Docker would kill the container after the time given here."""
    shell.run(f"docker stop --time 60 {container}")
    return shell.run(f"docker wait {container} && docker rm {container}").split()[0]


def idle(shell) -> tuple[int, str]:
    """Returns the number of health checks in a time without requests, and words about the lab's load then."""
    reading = (
        "cd /sys/fs/cgroup && grep --no-filename --no-messages usage_usec cpu.stat unified/cpu.stat || true"
    )
    began, before = time.time(), int(shell.run(f"({reading})").split()[1])
    time.sleep(IDLE_SECONDS)
    ended, after = time.time(), int(shell.run(f"({reading})").split()[1])
    events = shell.run(f"docker events --since {began} --until {ended} --filter event=exec_start")
    checks, share = len(events.splitlines()), (after - before) / 1e6 / (ended - began)
    return checks, f"{checks} health checks in {IDLE_SECONDS} s, and {share:.1%} of a core with the engine"


class Image:
    def __init__(self, lab):
        self._lab = lab

    def __iter__(self):
        yield self.the_line_of_the_page_builds_it
        yield self.it_has_the_pinned_libraries_and_the_client
        yield self.without_settings_it_shows_the_line_for_one_node
        yield self.that_line_serves_assent_and_etcdctl
        yield self.an_orphan_is_reaped
        yield self.a_stop_right_after_the_start_is_not_lost
        yield self.any_user_keeps_its_data_in_a_volume
        yield self.the_lines_for_a_machine_of_your_own
        yield self.its_variables_do_not_override_a_file_on_an_empty_volume

    def the_line_of_the_page_builds_it(self):
        self._shell = reader(self._lab)
        self._shell.run(block(PAGE, "docker build"))
        assert "snapshot" in self._shell.run("docker run --rm assent --help")
        return self._shell.run("docker version --format 'Docker {{.Server.Version}}'").strip()

    def it_has_the_pinned_libraries_and_the_client(self):
        def pins(text):
            return set(re.findall(r"^[\w.-]+==\S+", text.lower().replace("_", "-"), re.MULTILINE))

        python = "docker run --rm --entrypoint python assent"
        installed = pins(self._shell.run(f"{python} -m pip freeze"))
        assert installed and not installed - pins((ROOT / "constraints.txt").read_text()), installed
        self._shell.run(f"{python} -c 'from assentd import Client; import bcrypt, nacl, s3fs, uvicorn'")
        return f"{len(installed)} libraries, although a newer one was offered"

    def without_settings_it_shows_the_line_for_one_node(self):
        for arguments in ("", "up"):
            done = self._shell.attempt(f"docker run --rm assent {arguments}")
            assert done.returncode == 2 and block(PAGE, "docker run --rm -p") in done.stderr, done
        return "also for `up`"

    def that_line_serves_assent_and_etcdctl(self):
        self._shell.run(in_background(block(PAGE, "docker run --rm -p")))
        wait_for_health(self._shell, "one")
        self._shell.sees(PAGE, "assent put")
        assert self._shell.wait_until("etcdctl get /greeting") == "/greeting\nhello\n"
        self._shell.sees(PAGE, "etcdctl get")
        assert "put" in self._shell.run("assent watch /greeting --rev 1 --count 1")
        return f"idle, {idle(self._shell)[1]}"

    def an_orphan_is_reaped(self):
        pid = self._shell.run("docker exec one sh -c 'sleep 1 > /dev/null & echo $!'").strip()
        self._shell.wait_until(f"docker exec one test ! -e /proc/{pid}", seconds=60)
        assert stop(self._shell, "one") == "0"
        return "and the node ends with 0"

    def a_stop_right_after_the_start_is_not_lost(self):
        codes = []
        for line in (block(PAGE, "docker run --rm -p"), "docker run --rm assent --timeout 600 watch /a") * 2:
            self._shell.run(in_background(line))
            codes.append(stop(self._shell, "one"))
        assert set(codes) <= {"0", BY_SIGTERM}, codes
        return f"the exit codes are {', '.join(codes)}"

    def any_user_keeps_its_data_in_a_volume(self):
        users = ("10001", "1000660000", "1234:1234")
        for user in users:
            options = f"--user {user} --volume assent:/data"
            for line in ("put /user yes", "get /user"):
                self._shell.run(in_background(block(PAGE, "docker run --rm -p"), options))
                self._shell.run(f"docker exec one assent --timeout 120 {line}")
                assert stop(self._shell, "one") == "0"
            self._shell.run("docker volume rm assent")
        return ", ".join(users)

    def the_lines_for_a_machine_of_your_own(self):
        shell = self._lab.shell()
        shell.run(""". venv/bin/activate && cd "$(mktemp --directory)"
            assent keys new --endpoints tcp://10.1.0.1:7001 && ip address replace 10.1.0.1/32 dev lo
            install -D ~/assent/deploy/systemd/node.env /etc/assent/node.env
            sed --in-place '/^ASSENT_SEEDS/s/=.*/=10.1.0.1/' /etc/assent/node.env""")
        shell.run(block(PAGE, "--network host"))
        shell.run(block(PAGE, "cluster init"))
        shell.run("assent --keys root.key --timeout 120 put /greeting hello")
        wait_for_health(shell, "assent")
        shell.sees(PAGE, "docker inspect")
        assert stop(shell, "assent") == "0"
        shell.run(f"docker volume rm assent\n{block(PAGE, '--network host')}")
        shell.wait_until("docker logs assent 2>&1 | grep 'assent cluster init'")
        assert shell.attempt("assent --keys root.key --timeout 15 put /greeting again").returncode
        assert stop(shell, "assent") == "0"
        return "an encrypted node, which waits on a new volume"

    def its_variables_do_not_override_a_file_on_an_empty_volume(self):
        settings = 'name = "n1"\ncluster = "n1=tcp://127.0.0.1:7101"\ninsecure = true\ndata_dir = "/mine"\n'
        self._shell.write("/etc/node.toml", settings)
        line = "docker run --rm --volume /etc/node.toml:/node.toml:ro assent node --config /node.toml"
        done = self._shell.attempt(f"chmod a+r /etc/node.toml; timeout 120 {line}")
        assert done.returncode == 2 and "ASSENT_DATA_DIR=/data" in done.stderr, done
        return "the node refuses to start"


class Compose:
    def __init__(self, lab):
        self._lab = lab

    def __iter__(self):
        yield self.the_lines_of_the_page_build_the_image_and_serve
        yield self.assent_etcdctl_and_a_browser_use_the_published_ports
        yield self.an_idle_project_is_seldom_checked
        yield self.a_node_that_has_lost_its_disk_gets_its_place_back
        yield self.the_data_stays_until_down_with_volumes

    def the_lines_of_the_page_build_the_image_and_serve(self):
        self._shell = reader(self._lab)
        self._shell.run("docker image rm --force assent")
        self._shell.run(block(PAGE, "docker compose"))
        for words in ("assent put", "etcdctl get", "assent status"):
            self._shell.sees(PAGE, words)
        return self._shell.run("docker compose version").strip()

    def assent_etcdctl_and_a_browser_use_the_published_ports(self):
        run = self._shell.run
        run(block(PAGE, "docker compose"))
        assert run("etcdctl get /greeting") == "/greeting\nhello\n"
        assert run("assent status").count("voter") == 3
        assert "put" in run("assent watch /greeting --rev 1 --count 1 && assent lock /lock -- true")
        for port in (2379, 22379, 32379):
            assert self._shell.wait_until(f"etcdctl --endpoints 127.0.0.1:{port} put /port {port}") == "OK\n"
        session = json.loads(run("curl --fail --silent http://127.0.0.1:7301/api/session"))
        assert session["shows_store"] and session["may_edit"], session
        published = run("ss --listening --tcp --numeric --no-header | awk '{ print $4 }'").split()
        assert {each.rpartition(":")[0] for each in published} == {"127.0.0.1"}, published
        return "put, watch, lock, status and the web UI"

    def an_idle_project_is_seldom_checked(self):
        checks, told = idle(self._shell)
        assert checks <= 4, f"more than one for each container: {told}"
        return told

    def a_node_that_has_lost_its_disk_gets_its_place_back(self):
        self._shell.run(f"""{COMPOSE} rm --stop --force n1 && docker volume rm assent_n1
            assent --timeout 60 put /meanwhile yes
            {COMPOSE} up --wait""")
        self._shell.wait_until("[ $(assent status | grep -E 'leader|follower' | grep --count voter) = 3 ]")
        # Without n2, a majority needs the vote of n1.
        self._shell.run(f"{COMPOSE} stop n2 && assent --timeout 120 put /afterwards yes")
        return "without a command"

    def the_data_stays_until_down_with_volumes(self):
        self._shell.run(f"{COMPOSE} down && {COMPOSE} up --wait")
        assert self._shell.run("assent get /meanwhile && assent get /afterwards") == "yes\nyes\n"
        self._shell.run(f"{COMPOSE} down --volumes && {COMPOSE} up --wait")
        assert self._shell.attempt("assent get /meanwhile").returncode == 4
        return "and then the cluster is new"


def from_the_last_release(lab):
    old = lab.shell()

    def the_old_compose_file_runs_its_image():
        reader(lab)
        lab.pipe(["git", "archive", LAST_RELEASE], "mkdir -p ~/last && tar --extract --directory ~/last")
        old.run(f""". venv/bin/activate && cd last && export ASSENT_IMAGE=assent:last
            docker build --tag assent:last --file deploy/container/Dockerfile .
            {COMPOSE} up --wait && assent put /old yes""")
        return f"idle, {idle(old)[1]}"

    def it_runs_the_new_image_on_its_volumes():
        reader_with_image(lab)
        assert old.run(f"ASSENT_IMAGE=assent {COMPOSE} up --wait && assent get /old") == "yes\n"
        return "the key is there"

    def so_does_the_new_compose_file():
        assert reader(lab).run(f"{COMPOSE} up --wait && assent get /old") == "yes\n"
        return "the key is there"

    return (
        the_old_compose_file_runs_its_image,
        it_runs_the_new_image_on_its_volumes,
        so_does_the_new_compose_file,
    )
