"""What a process may still take, and that it returns what it has freed."""

import platform
import subprocess
import sys

import pytest

from kvstore.process.memory_limit import MemoryGauge

MIB = 1 << 20
SECOND = {
    "memory.high": "max",
    "memory.current": 50 * MIB,
    "memory.stat": f"anon 5\ninactive_file {20 * MIB}",
}
FIRST = {"memory.usage_in_bytes": 50 * MIB, "memory.stat": f"cache 9\ntotal_active_file {20 * MIB}"}


def lay_out(root, cgroup, groups):
    files = {
        f"sys/fs/cgroup/{at}/{name}": text for at, group in groups.items() for name, text in group.items()
    }
    for name, text in {"proc/self/cgroup": cgroup, **files}.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(f"{text}\n")


@pytest.mark.parametrize(
    ("cgroup", "groups"),
    [
        ("0::/", {"": SECOND | {"memory.max": 100 * MIB}}),
        ("0::/", {"": SECOND | {"memory.max": "max", "memory.high": 100 * MIB}}),
        (
            "0::/pod/one",
            {"pod": SECOND | {"memory.max": 100 * MIB}, "pod/one": SECOND | {"memory.max": "max"}},
        ),
        ("4:memory:/docker/1f\n0::/", {"memory": FIRST | {"memory.limit_in_bytes": 100 * MIB}}),
        ("3:cpu,memory:/a:b", {"memory/a:b": FIRST | {"memory.limit_in_bytes": 100 * MIB}}),
    ],
)
def test_the_tightest_control_group_counts_and_its_cache_is_free(tmp_path, cgroup, groups):
    lay_out(tmp_path, cgroup, groups)
    assert MemoryGauge(root=tmp_path).read().free_bytes == 70 * MIB
    assert MemoryGauge(root=tmp_path, spared_bytes=32 * MIB).read().free_bytes == 38 * MIB


def test_a_container_may_be_resized_and_odd_files_are_no_limit(tmp_path):
    lay_out(tmp_path, "0::/\nnonsense", {"": SECOND | {"memory.max": 100 * MIB}})
    gauge = MemoryGauge(root=tmp_path)
    lay_out(tmp_path, "0::/", {"": {"memory.max": 10 * MIB}})
    assert gauge.read().free_bytes == 0
    lay_out(tmp_path, "0::/", {"": {"memory.max": "much"}})
    assert gauge.read().free_bytes > 70 * MIB


def test_the_first_version_tells_of_a_limit_above_and_of_the_kernels_caches(tmp_path):
    group = {
        "memory.limit_in_bytes": 1 << 62,
        "memory.usage_in_bytes": 900 * MIB,
        "memory.kmem.usage_in_bytes": 30 * MIB,
        "memory.stat": f"hierarchical_memory_limit {910 * MIB}",
    }
    lay_out(tmp_path, "4:memory:/", {"memory": group})
    memory = MemoryGauge(root=tmp_path).read()
    assert (memory.free_bytes, memory.others_bytes) == (40 * MIB, max(0, 870 * MIB - memory.own_bytes))


def test_the_cache_of_zfs_is_free(tmp_path):
    figures = tmp_path / "proc/spl/kstat/zfs/arcstats"
    figures.parent.mkdir(parents=True)
    figures.write_text(f"name type data\nc_min 4 {1 << 50}\nsize 4 {3 << 50}\n")
    assert 2 << 50 <= MemoryGauge(root=tmp_path).read().free_bytes < 3 << 50


def run(program):
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr
    return [int(word) for word in done.stdout.split()]


@pytest.mark.skipif(sys.platform != "linux", reason="other systems do not enforce this limit")
def test_a_resource_limit_counts():
    [free] = run(
        "import psutil, resource\n"
        "from kvstore.process.memory_limit import MemoryGauge\n"
        "most = psutil.Process().memory_info().vms + (50 << 20)\n"
        "resource.setrlimit(resource.RLIMIT_AS, (most, most))\n"
        "print(MemoryGauge().read().free_bytes)"
    )
    assert 40 * MIB < free <= 50 * MIB


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc needs this")
def test_the_pages_between_living_values_are_returned_in_steps():
    returned, steps, is_intact = run(
        "import psutil\n"
        "from kvstore.process.heap import Heap\n"
        "values = [bytes([number % 251]) * 10240 for number in range(10000)]\n"
        "heap, resident = Heap(), lambda: psutil.Process().memory_info().rss\n"
        "assert not heap.step(100 << 20, is_freeing=False)\n"
        "values, before, steps = values[::20], resident(), 0\n"
        "assert not heap.step(5 << 20, is_freeing=True)\n"
        "while heap.step(5 << 20, is_freeing=False): steps += 1\n"
        "after = resident()\n"
        "is_intact = all(value == bytes([20 * at % 251]) * 10240 for at, value in enumerate(values))\n"
        "print(before - after, steps, int(is_intact))"
    )
    assert returned > 60 * MIB and steps > 8 and is_intact
