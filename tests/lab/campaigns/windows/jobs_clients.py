"""Programs on Windows: the guides' examples, and each kind of client through the death of a leader."""

import shutil
import signal
import time

import pytest

from tests.lab.campaigns.windows.fixtures import PROGRAMS
from tests.lab.campaigns.windows.rig import on_windows
from tests.promises.docs.markdown import ROOT, blocks
from tests.promises.docs.tour import undocumented

DOCS = ROOT / "docs"
EXAMPLES = {
    page: [block.text for block in blocks(DOCS / page) if block.info == "python"]
    for page in ("client.md", "jobs.md", "recipes.md", "history.md")
}
# Node.js cannot write to a pipe of Linux, so Python passes its lines on.
RELAY = """
import subprocess, sys
from subprocess import PIPE, STDOUT
with subprocess.Popen(sys.argv[1:], stdin=PIPE, stdout=PIPE, stderr=STDOUT) as node:
    for line in node.stdout:
        sys.stdout.buffer.write(line)
sys.exit(node.returncode)
"""


@pytest.mark.parametrize("page", EXAMPLES)
def test_the_code_of_a_guide_runs(user, page):
    user.start_cluster(3)
    code = undocumented("\n".join(EXAMPLES[page]), user.cluster)
    (user.folder / "guide.py").write_text(code, encoding="utf-8")
    ended = user.python("guide.py")
    assert (ended.returncode, ended.stderr.decode()) == (0, "")


def count_through_a_leaders_death(user, *words):
    """Each program counts to 30 under a lock, and watches the count. It waits for /go and for /killed."""
    program = user.start(user.rig.python, *words)
    program.expect("halfway")
    user.client.put("/go", "")
    user.kill_leader()  # while the program works
    user.client.put("/killed", "")
    program.expect("has seen all")
    assert program.exit_code() == 0
    count = user.client.get("/count")
    assert (count.value, count.version) == (b"30", 30)


@pytest.mark.parametrize("has_keys", [False, True], ids=["plain", "keys"])
@pytest.mark.parametrize(
    "words", ["threads.py", "tasks.py ProactorEventLoop", "tasks.py SelectorEventLoop", "plain.py"]
)
def test_a_program_outlives_a_leader(user, words, has_keys):
    user.start_cluster(3, has_keys=has_keys)
    user.variables["PYTHONPATH"] = on_windows(ROOT / "examples")
    name, *arguments = words.split()
    count_through_a_leaders_death(user, "-W", "error", shutil.copy(PROGRAMS / name, user.folder), *arguments)
    if name == "threads.py":
        assert not (user.folder / "state" / "app").stat().st_mode & 0o007, "others can read the cache"


@pytest.mark.parametrize("has_keys", [False, True], ids=["plain", "keys"])
def test_the_package_for_node_outlives_a_leader(user, has_keys):
    user.start_cluster(3, has_keys=has_keys)
    (user.folder / "node_modules").symlink_to(user.rig.project / "node_modules")
    shutil.copy(PROGRAMS / "counter.mjs", user.folder)
    count_through_a_leaders_death(user, "-c", RELAY, on_windows(user.rig.node), "counter.mjs")


def test_ctrl_c_ends_each_kind_of_wait(user):
    user.start_cluster()
    with user.client.lock("/held"):
        program = user.start(user.rig.python, PROGRAMS / "waits.py")
        for name in ("watch", "lock", "thread", "queue", "schedule", "proactor", "selector"):
            program.expect(f"waits for {name}")
            time.sleep(0.5)  # a signal that came before the wait would prove nothing
            program.process.send_signal(signal.SIGINT)  # which Wine turns into Ctrl-C
            program.expect(f"has left {name}", seconds=5)
        assert program.exit_code() == 0


def test_a_client_without_keys_is_told_so(user):
    user.start_cluster(has_keys=True)
    ended = user.python("-c", "import assentd; assentd.Client(keys='').get('/a')")
    assert b"KeyRefused: " in ended.stderr.splitlines()[-1]
