"""The lines of docs/deployment.md, in a reader's order, on real systemd."""

import json
import re
from concurrent.futures import ThreadPoolExecutor

from tests.lab.campaigns.engines.lab import REPOSITORY
from tests.lab.campaigns.engines.machines import Machine, three_machines, workstation
from tests.lab.campaigns.engines.shell import block, unit_block
from tests.promises.docs.markdown import blocks
from tests.unit.project.tree import LAST_RELEASE, ROOT

PAGE = "docs/deployment.md"
DATA, ARCHIVE = "/var/lib/private/assent", "/mnt/backups/assent"
SECRET = "correct-horse-battery-staple"
STRICT_CLIENT = """import ssl, urllib.request
context = ssl.create_default_context(cafile="ca.pem")
assert context.verify_flags & ssl.VERIFY_X509_STRICT
urllib.request.urlopen("https://10.0.0.1:7301/readyz", context=context, timeout=60)"""
BUCKET_SERVER = """import pathlib, signal, small_s3
with small_s3.small_s3() as (variables, _):
    lines = [f"{name}={value}\\n" for name, value in variables.items()]
    pathlib.Path("/run/bucket.env").write_text("".join(lines))
    signal.pause()"""
BACKUP, BACKUP_KEY = "assent-backup", "/etc/assent/backup.key"
# In each of these layouts, systemd can copy the key file, but the sandbox cannot use it.
LAYOUTS = {
    "a directory of the user assent": "chown assent: /etc/assent; chmod 0750 /etc/assent",
    "a link into /root": f"mv {BACKUP_KEY} ~/linked.key; ln --symbolic ~/linked.key {BACKUP_KEY}",
    "an open file in a closed directory": f"chmod 0644 {BACKUP_KEY}; chmod 0700 /etc/assent",
    "a file of the user assent": f"chown assent: {BACKUP_KEY}",
}


def on_each(machines, lines):
    with ThreadPoolExecutor() as threads:
        return list(threads.map(lambda machine: machine.run(lines), machines))


def edit(machine, unit, lines):
    """Does what `systemctl edit` does, which needs a terminal."""
    folder = f"/etc/systemd/system/{unit}.service.d"
    adding = f"mkdir --parents {folder}; cat >> {folder}/override.conf; systemctl daemon-reload"
    machine.run(adding, given=f"{lines}\n".encode())


def fill_in(machine, file, **values):
    for name, value in values.items():
        machine.run(f"sed --in-place --regexp-extended 's|^#?{name}=.*|{name}={value}|' /etc/assent/{file}")


def journal(machine, unit, options=""):
    return machine.run(f"journalctl --unit {unit} --output cat {options}")


def this_start(machine, unit="assent"):
    invocation = machine.run(f"systemctl show --value --property InvocationID {unit}").strip()
    return f"_SYSTEMD_INVOCATION_ID={invocation}"


def wait_for_line(machine, unit, words, options=""):
    machine.wait_until(f"journalctl --unit {unit} --output cat {options} | grep '{words}'")


def wait_until_archived(shell, key):
    """`shell` has the archive, its key and the cluster."""
    revision = json.loads(shell.run(f"assent -w json --timeout 120 put {key} {SECRET}"))["revision"]
    shell.wait_until(f"assent snapshot export $ARCHIVE $(mktemp --dry-run) --rev {revision}")


def lose_all_data(machines):
    on_each(machines, f"systemctl stop assent; find {DATA}/ -mindepth 1 -delete")
    on_each(machines, "systemctl start assent")


def assert_that_systemd_took_every_line(machine):
    told = machine.run("journalctl --output cat _PID=1")
    assert not re.findall(r"^/etc/systemd/system/assent.*", told, re.MULTILINE), told


class ThreeMachines:
    """From the first line of the guide to the loss of all disks."""

    def __init__(self, root, lab):
        self._root, self._lab = root, lab

    def __iter__(self):
        yield self.a_reader_follows_the_guide
        yield self.systemd_takes_the_nodes_over
        yield self.the_watchdog_ends_a_node_that_hangs
        yield self.a_node_waits_for_its_new_disk_and_is_rebuilt
        yield self.backups_and_the_archive_are_encrypted
        yield self.nodes_without_data_found_no_empty_cluster
        yield self.they_restore_the_archive
        yield self.the_journal_has_priorities

    def _wait_for_all(self):
        self._desk.wait_until("{ assent doctor || true; } | grep '3 of 3 voters take part'")
        for node in self._nodes:
            self._desk.wait_until(f"curl -fsS --cacert ca.pem https://{node.address}:7301/readyz")
            asking = f"ETCDCTL_ENDPOINTS=https://{node.address}:2379 etcdctl get /app/greeting"
            self._desk.wait_until(
                asking if self._has_certificate else f"exec 3<> /dev/tcp/{node.address}/2379"
            )

    def _install(self, lines, folder):
        """The machines are alike, so two get a copy of what pip has made on the first."""
        first, *others = self._nodes
        first.run(lines)
        on_each(others, f"ssh {first.address} tar --create --absolute-names {folder} | tar -xP")
        on_each(others, re.sub(r".*(git clone|pip install).*|\S+ -m venv \S+( && )?", "", lines))

    def a_reader_follows_the_guide(self):
        self._nodes, self._desk = three_machines(self._lab, self._root), workstation(self._lab)
        self._has_certificate, shown = False, ""
        for info, text, _ in blocks(ROOT / PAGE):
            if info == "sh install":
                with ThreadPoolExecutor() as threads:
                    at_the_desk = threads.submit(self._desk.run, text.replace("URL", REPOSITORY))
                    self._install(text.replace("URL", REPOSITORY), "~/assent")
                    at_the_desk.result()
            elif info == "sh nodes":
                for node in self._nodes:
                    node.run(text.replace("i=1", f"i={node.name[1]}", 1))
            elif info == "sh n1":
                self._nodes[0].run(text + ("\nflock data/lock true" if "kill" in text else ""))
            elif info == "sh workstation":
                shown += self._desk.run(text)
                if "cluster init" in text:
                    self._wait_for_all()
        for line in ("/app/greeting\nhello", "assent_raft_has_leader 1.0", "saved 1 key .*", "still here"):
            assert re.search(f"^{line}$", shown, re.MULTILINE), shown
        self._has_certificate = True
        self._wait_for_all()
        self._desk.run("python -", given=STRICT_CLIENT.encode())
        return "and Python trusts its certificates"

    def systemd_takes_the_nodes_over(self):
        asking = "assent --keys web.key -w json --timeout 120 get /app/greeting"
        before = self._desk.run(asking)
        on_each(self._nodes, "cd ~/assent/source; export PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
        self._install(unit_block("-m venv"), "/opt/assent")
        lines = unit_block("node.toml")
        for node in self._nodes:
            if node.name == "n3":  # it has a disk for the data
                node.run(f"""mkdir --mode 0700 --parents /var/lib/private /srv/disk {DATA}
                    echo '/srv/disk {DATA} none bind' >> /etc/fstab; systemctl daemon-reload; mount {DATA}""")
                lines = lines.replace("\nmv ", "\ncp --archive ")
            # A reader's files are seldom root's.
            node.run("cd ~/assent; chown --recursive 1000:1000 data")
            node.run(f"{lines}\nsystemctl is-active assent; cd source")
            self._wait_for_all()
            node.sees(PAGE, "systemctl status")
            self._desk.wait_until("{ assent doctor || true; } | grep 'no node is behind'")
            self._desk.sees(PAGE, "-e quorum")
            assert "rebuild" not in journal(node, "assent")
        assert self._desk.run(asking) == before
        return self._nodes[0].run("systemctl --version").splitlines()[0]

    def the_watchdog_ends_a_node_that_hangs(self):
        node = self._nodes[0]
        node.run("kill -STOP $(systemctl show --value --property MainPID assent)")
        node.wait_until("[ $(systemctl show --value --property NRestarts assent) = 1 ]")
        self._wait_for_all()
        assert "most recent call first" in journal(node, "assent", "--priority err")
        return "the traceback is an error in the journal, and the node is back"

    def a_node_waits_for_its_new_disk_and_is_rebuilt(self):
        node = self._nodes[1]
        node.run(f"""systemctl stop assent; find {DATA}/ -mindepth 1 -delete; mkdir /srv/disk
            echo '/srv/disk {DATA} absent defaults' >> /etc/fstab; systemctl daemon-reload""")
        assert node.attempt("systemctl start assent").returncode and not node.run(f"ls {DATA}")
        node.run("""sed --in-place 's/absent defaults/none bind/' /etc/fstab; systemctl daemon-reload
            systemctl start assent; test -e /srv/disk/lock""")
        self._desk.wait_until(
            "for i in 1 2 3; do ssh 10.0.0.$i journalctl -u assent; done | grep rebuild_done"
        )
        self._wait_for_all()
        return "it did not start while the mount failed"

    def backups_and_the_archive_are_encrypted(self):
        node = self._nodes[2]
        self._desk.run(f"""assent put /before {SECRET}
            scp -p backup.key root.key {node.address}:assent/source/""")
        for words in ("/etc/assent/backup.key", "systemd/archive.env", "chown"):
            node.run(unit_block(words))
        node.sees(PAGE, "new-key")
        fill_in(node, "archive.env", ARCHIVE=ARCHIVE)
        edit(node, "assent-archive", unit_block("ReadWritePaths"))
        for unit in ("assent-backup", "assent-archive"):
            edit(node, unit, unit_block("ASSENT_ENCRYPTION_KEY"))
            node.run(unit_block(f"--now {unit}"))
            wait_for_line(node, unit, "^saved ")
            node.sees(PAGE, f"--unit {unit}")
        node.run(
            f"export ARCHIVE={ARCHIVE} ASSENT_KEYS=root.key ASSENT_ENCRYPTION_KEY=/etc/assent/encryption.key"
        )
        wait_until_archived(node, "/after")
        node.run(f"grep --recursive --quiet {SECRET} {DATA}/")  # so grep can find it
        assert node.attempt(f"grep --recursive {SECRET} {ARCHIVE} /var/lib/assent-backup").returncode == 1
        return "no stored secret can be read in them"

    def nodes_without_data_found_no_empty_cluster(self):
        lose_all_data(self._nodes)
        for node in self._nodes:
            wait_for_line(node, "assent", "assent cluster init", this_start(node))
            assert "waits for its cluster" in node.run("systemctl status assent")
        self._desk.wait_until("assent status 2>&1 | grep 'assent cluster init'")
        assert self._desk.attempt("assent --timeout 30 put /new yes").returncode
        return "they wait"

    def they_restore_the_archive(self):
        on_each(self._nodes[:2], "scp -p 10.0.0.3:/etc/assent/encryption.key /etc/assent/")
        for node in self._nodes:
            node.run(unit_block("systemd/restore.env"))
            fill_in(node, "restore.env", ASSENT_RESTORE_FROM=ARCHIVE)
            edit(node, "assent", unit_block("ASSENT_ENCRYPTION_KEY"))
        on_each(self._nodes, "systemctl restart assent")
        self._wait_for_all()
        assert self._desk.run("assent get /before; assent get /after").split() == [SECRET] * 2
        wait_until_archived(self._nodes[2], "/restored")
        self._desk.sees(PAGE, "users_unconfirmed")
        for node in self._nodes:
            assert_that_systemd_took_every_line(node)
            assert not node.run("find /etc/assent -perm -o=r -name '*key*' -o -perm -o=r -name 'restore.env'")
        return "with the last write and the users, and the archive goes on"

    def the_journal_has_priorities(self):
        node = self._nodes[0]
        node.run("echo ASSENT_LOG_FORMAT=json >> /etc/assent/node.env; systemctl restart assent")
        self._wait_for_all()
        node.run("kill -HUP $(systemctl show --value --property MainPID assent)")
        node.run("kill -HUP $(pgrep --full 'kvstore.cli (etcd|http)')")
        for name in ("n1", "n1/etcd", "n1/http"):
            wait_for_line(node, "assent", f'"node": "{name}"', f"--priority 4..4 {this_start(node)}")
        for priority, level in ((4, "WARNING"), (6, "INFO")):
            lines = journal(node, "assent", f"--priority {priority}..{priority} {this_start(node)}")
            assert {json.loads(line)["level"] for line in lines.splitlines()} == {level}, lines
        warnings = journal(node, "assent", "--priority warning")
        assert " WARNING " in warnings and " INFO " not in warnings
        warnings = journal(self._nodes[2], "assent-archive", "--priority warning")
        assert "the nodes are of the cluster" in warnings and "saved a base" not in warnings, warnings
        return "for the node, the proxy, the web UI and the archiver, as text and as JSON"


def one_machine(lab, root):
    machine = Machine(lab, "n1", "10.0.0.1", root)
    machine.run("export PATH=$PATH:/usr/local/bin:/opt/assent/bin ASSENT_KEYS=~/root.key")
    machine.run(f"git clone {REPOSITORY} source")
    return machine


def make_keys(machine):
    machine.run("assent keys new --endpoints tcp://10.0.0.1:7001; cp --preserve root.key ~")


def found_a_cluster(machine):
    machine.run(f"cd source\n{unit_block('-m venv')}")
    make_keys(machine)
    fill_in(machine, "node.env", ASSENT_SEEDS=machine.address)
    machine.run(unit_block("/etc/assent/ && systemctl enable"))
    machine.run(f"{unit_block('cluster init')}\nassent --timeout 120 put /first {SECRET}")


def from_the_last_release(root, lab):
    machine = one_machine(lab, root)

    def old_block(words):
        found = machine.run("cat docs/deployment.md").split("```")[1::2]
        return next(each.partition("\n")[2] for each in found if words in each)

    def the_old_page_installs_its_units():
        lab.pipe(["git", "archive", "--prefix=last/", LAST_RELEASE], "docker exec -i n1 tar -x -C /root")
        machine.run("cd last")
        machine.run(old_block("-m venv /opt/assent"))
        make_keys(machine)
        fill_in(machine, "node.env", ASSENT_SEEDS=machine.address)
        machine.run(old_block("/etc/assent/ && systemctl enable"))
        machine.run(old_block("--keys root.key --timeout 30 cluster init"))
        machine.run(f"assent --timeout 120 put /old {SECRET}")
        for words in (
            "root.key user add",
            "assent/backup.key",
            "--now assent-backup",
            "systemd/archive.env",
            "chown",
        ):
            machine.run(old_block(words))
        fill_in(machine, "archive.env", ARCHIVE=ARCHIVE)
        edit(machine, "assent-archive", old_block("ReadWritePaths"))
        machine.run(f"{old_block('--now assent-archive')}\nexport ARCHIVE={ARCHIVE}")
        wait_until_archived(machine, "/archived")
        return "a node, backups, and an archive in a directory"

    def the_new_units_go_on_with_their_data():
        machine.run(f"cd ~/source\n{unit_block('try-restart')}")
        for unit in ("assent", "assent-backup", "assent-archive"):
            machine.run(
                f"cmp {{deploy/systemd,/etc/systemd/system}}/{unit}.service; systemctl is-active {unit}"
            )
        assert machine.run("assent --timeout 120 get /old") == f"{SECRET}\n"
        wait_until_archived(machine, "/upgraded")
        return machine.run("assent --version").strip()

    def the_node_restores_that_archive():
        machine.run(unit_block("systemd/restore.env"))
        fill_in(machine, "restore.env", ASSENT_RESTORE_FROM=ARCHIVE)
        lose_all_data([machine])
        assert machine.run("assent --timeout 120 get /old; assent get /upgraded").split() == [SECRET] * 2
        assert_that_systemd_took_every_line(machine)
        return "with the keys of both releases"

    return (
        the_old_page_installs_its_units,
        the_new_units_go_on_with_their_data,
        the_node_restores_that_archive,
    )


def new_cluster(root, lab):
    machine = one_machine(lab, root)

    def the_page_founds_a_cluster():
        found_a_cluster(machine)
        return "of one node"

    def without_its_data_and_an_archive_the_node_waits():
        machine.run(f"systemctl stop assent; mv {DATA} {DATA}.away; systemctl start assent")
        wait_for_line(machine, "assent", "assent cluster init", this_start(machine))
        assert machine.attempt("assent --timeout 15 put /new yes").returncode
        machine.run(f"systemctl stop assent; rm --recursive {DATA}; mv {DATA}.away {DATA}")
        assert machine.run("systemctl start assent; assent --timeout 120 get /first") == f"{SECRET}\n"
        return "and serves when the data is back"

    def its_ports_have_tls_after_a_reboot():
        machine.run(f"""{block(PAGE, "openssl req -x509")}
            cp ca.pem /etc/assent; cp n1.pem /etc/assent/etcd.pem
            cp -p n1-key.pem /etc/assent/etcd-key.pem""")
        edit(machine, "assent", f"{unit_block('ASSENT_ETCD=')}\n{unit_block('ASSENT_HTTP_EDIT')}")
        fill_in(machine, "node.env", ASSENT_HTTP=f"{machine.address}:7301")
        machine.reboot()
        machine.wait_until(f"curl -fsS --cacert ca.pem https://{machine.address}:7301/readyz")
        machine.wait_until(
            f"{{ openssl s_client -connect {machine.address}:2379 || true; }} | grep assent-ca"
        )
        return "for etcd's clients and the web UI"

    def the_node_restores_an_archive_from_a_bucket():
        machine.run(f"systemd-run --working-directory ~/source/tests/harness python3.15 -c '{BUCKET_SERVER}'")
        for words in (
            "user add",
            "/etc/assent/backup.key",
            "systemd/archive.env",
            "s3fs",
            "systemd/restore.env",
        ):
            machine.run(unit_block(words))
        machine.wait_until("test -s /run/bucket.env")
        machine.run("""tee --append /etc/assent/{archive,restore}.env < /run/bucket.env
            while read -r line; do export "$line"; done < /run/bucket.env
            export ARCHIVE=s3://backups/assent""")
        machine.run(unit_block("--now assent-archive"))
        wait_until_archived(machine, "/last")
        lose_all_data([machine])
        assert machine.run("assent --timeout 120 get /first; assent get /last").split() == [SECRET] * 2
        assert machine.run("stat --format %a /etc/assent/{archive,restore}.env").split() == ["600"] * 2
        assert_that_systemd_took_every_line(machine)
        return "with credentials that only root can read"

    return (
        the_page_founds_a_cluster,
        without_its_data_and_an_archive_the_node_waits,
        its_ports_have_tls_after_a_reboot,
        the_node_restores_an_archive_from_a_bucket,
    )


class BackupKey:
    """The backup unit saves wherever its key file lies, and under the drop-ins of its users."""

    def __init__(self, root, lab):
        self._machine = one_machine(lab, root)

    def __iter__(self):
        yield self.the_layout_of_the_page_needs_no_copy
        yield self.four_other_layouts_take_the_copy
        yield self.drop_ins_keep_working

    def _takes_the_copy(self, layout="", drop_in=""):
        """Changes the installation of the page, and waits for a backup."""
        machine = self._machine
        machine.run(f"""systemctl stop {BACKUP}
            rm --recursive --force {BACKUP_KEY} /etc/systemd/system/{BACKUP}.service.d
            chown root: /etc/assent; chmod 0755 /etc/assent\n{unit_block(BACKUP_KEY)}\n{layout}""")
        edit(machine, BACKUP, f"[Service]\n{drop_in}")
        machine.run(f"systemctl start {BACKUP}")
        start = this_start(machine, BACKUP)
        wait_for_line(machine, BACKUP, "^saved ", start)
        return "backup.key is used" in journal(machine, BACKUP, f"--priority warning {start}")

    def the_layout_of_the_page_needs_no_copy(self):
        found_a_cluster(self._machine)
        for words in ("user add", BACKUP_KEY, f"--now {BACKUP}"):
            self._machine.run(unit_block(words))
        assert not self._takes_the_copy()
        assert_that_systemd_took_every_line(self._machine)
        return self._machine.run("systemctl --version").splitlines()[0]

    def four_other_layouts_take_the_copy(self):
        for name, lines in LAYOUTS.items():
            assert self._takes_the_copy(lines), name
        return ", ".join(LAYOUTS)

    def drop_ins_keep_working(self):
        python = self._machine.run("realpath /opt/assent/bin/python").strip()
        hardened = f"NoExecPaths=/\nExecPaths=/opt /usr/lib {python}"  # systemd 247 ignores these lines
        assert self._takes_the_copy(LAYOUTS["a link into /root"], hardened)
        own = "assent --keys ${CREDENTIALS_DIRECTORY}/backup.key snapshot schedule ${STATE_DIRECTORY}"
        assert not self._takes_the_copy(drop_in=f"ExecStart=\nExecStart=/opt/assent/bin/{own}")
        assert self._takes_the_copy(drop_in="User=assent")
        return "with NoExecPaths=, an ExecStart= of their own, or User="


STORIES = {
    "three-machines": ThreeMachines,
    "new-cluster": new_cluster,
    "old-units": from_the_last_release,
    "backup-key": BackupKey,
}
