"""What each folder may import. `test_imports.py` holds the source to it."""

import sys
from pathlib import Path
from typing import NamedTuple

# What any file may have of the standard library: data and arithmetic, without an effect that its caller does
# not see. Of `sys` the core may know the byte order.
PURE = frozenset(
    {"abc", "array", "bisect", "builtins", "collections", "contextlib", "dataclasses", "enum", "functools"}
    | {"hashlib", "heapq", "itertools", "json", "math", "operator", "re", "struct", "types", "typing"}
    | {"base64", "weakref", "zlib"}
)
ANYTHING = frozenset(sys.stdlib_module_names)
# By these, too, code has effects that its caller does not see.
EFFECTS = frozenset({"open", "print"})

# The interfaces that programs implement, and the messages between actors: files at the top of `raft`.
RAFT_MESSAGES = (
    "raft.actor_messages",
    "raft.snapshot_actor_messages",
    "raft.envelope",
    "raft.replica_messages",
)
RAFT_INTERFACES = ("raft.state_machine", "raft.storage", "raft.fence_mark", "raft.changes")
SERVICE = (
    "kvstore.base.codes",
    "kvstore.base.durations",
    "kvstore.errors",
    "kvstore.protocol",
)
# What clients need of their machine.
MACHINE = ("kvstore.system.lease_clock", "kvstore.base.default_endpoints", "kvstore.system.key_files")
PROXY = (
    "kvstore.process.headroom",
    "kvstore.process.memory_limit",
    "kvstore.base.codes",
    "kvstore.protocol.clients",
    "kvstore.protocol.limits",
    "kvstore.protocol.metric_names",
    "kvstore.protocol.transaction_encoding",
    "kvstore.protocol.users",
    "kvstore.client",
    "kvstore.etcd",
)


class Room(NamedTuple):
    """What the files of a folder may import of this repository, and beyond it.

    A folder's name stands for all in it. `raft`, `actors` and `kvstore` alone stand for the package's face.
    """

    ours: tuple[str, ...]
    beyond: frozenset[str] = PURE  # of the standard library and of other packages


ACTOR = PURE | {"logging"}
COMMANDS = Room(("actors", "raft", "raft.*", "kvstore.*"), ANYTHING | {"click"})

# A folder, or a single file of one that has a rule of its own. The rule in words is the folder's docstring.
TABLE = {
    "actors": Room(("actors",), ANYTHING - {"asyncio"} | {"zmq", "msgpack"}),
    "actors/__init__.py": Room(("actors", "assentd.namesakes"), PURE | {"importlib"}),
    "raft/core": Room(("raft.core",), PURE | {"sys"}),
    "raft/core/crc.py": Room((), PURE | {"zlib_ng"}),
    # The one file of the core that logs: nothing that the core hands out shows that a snapshot came damaged.
    "raft/core/snapshot_receiver.py": Room(("raft.core",), PURE | {"logging"}),
    "raft/disk": Room(
        ("raft.core", "raft.disk", "raft.storage", "raft.state_machine", "raft.fence_mark"),
        PURE | {"errno", "fcntl", "logging", "os", "pathlib", "resource"},
    ),
    # The real file system closes a deleted file in a thread, which shares nothing but that descriptor.
    "raft/disk/file_system.py": Room(
        ("raft.storage",), PURE | {"errno", "fcntl", "os", "pathlib", "resource", "signal", "threading"}
    ),
    "raft/replication": Room(
        ("actors", "raft.core", "raft.replication", *RAFT_INTERFACES, *RAFT_MESSAGES), ACTOR
    ),
    "raft/applier": Room(("actors", "raft.core", "raft.applier", *RAFT_INTERFACES, *RAFT_MESSAGES), ACTOR),
    "raft/applier/sessions.py": Room(
        ("actors", "raft.core", *RAFT_INTERFACES, *RAFT_MESSAGES), PURE | {"msgpack"}
    ),
    "raft/guard": Room(("actors", "raft.*"), ACTOR | {"msgpack", "pathlib"}),
    "raft/guard/child.py": Room(("raft.core",), PURE | {"fcntl", "gc", "os", "signal", "warnings"}),
    "raft/proposer": Room(
        ("actors", "raft.core", "raft.proposer", "raft.changes", "raft.fence_mark", *RAFT_MESSAGES), ACTOR
    ),
    "raft": Room(("raft.core", *RAFT_INTERFACES, *RAFT_MESSAGES), PURE | {"pathlib"}),
    "raft/__init__.py": Room(("assentd.namesakes", "raft.*"), PURE | {"importlib"}),
    "raft/message_tags.py": Room(("actors", "raft.core", *RAFT_MESSAGES)),
    "raft/election_timer_actor.py": Room(("actors", "raft.core", *RAFT_MESSAGES), ACTOR | {"random"}),
    # Where all of raft meets: threads, chance and the machine's clock come in here.
    "raft/replica.py": Room(("actors", "raft.*"), ACTOR | {"os", "pathlib", "random", "threading"}),
    "raft/assembly.py": Room(("actors", "raft.*"), PURE | {"pathlib", "random"}),
    "raft/replicated": Room(("actors", "raft.*"), ANYTHING | {"msgpack"}),
    "raft/rehearsal.py": Room(("actors", "raft.*"), PURE | {"random"}),
    "kvstore/protocol": Room(
        ("kvstore.base.codes", "kvstore.protocol"), PURE | {"ipaddress", "msgpack", "reprlib", "socket"}
    ),
    "kvstore/store": Room(
        ("kvstore.base.codes", "kvstore.protocol", "kvstore.store", "raft.core"),
        PURE | {"msgpack", "sortedcontainers", "sys"},
    ),
    "kvstore/watch": Room(
        ("kvstore.base.codes", "kvstore.protocol", "kvstore.store", "kvstore.watch", "raft"),
        PURE | {"sortedcontainers"},
    ),
    "kvstore/state_machine": Room(
        (
            *SERVICE,
            "kvstore.store",
            "kvstore.watch",
            "kvstore.state_machine",
            "raft.core",
            "raft.state_machine",
        ),
        PURE | {"msgpack"},
    ),
    "kvstore/state_machine/history": Room(
        (*SERVICE, "kvstore.store", "kvstore.state_machine", "raft.core"), PURE | {"msgpack"}
    ),
    "kvstore/state_machine/recipes": Room(
        (*SERVICE, "kvstore.store", "kvstore.state_machine"), PURE | {"msgpack"}
    ),
    # It writes times as dates, and reads no clock.
    "kvstore/state_machine/history/doubtful_times.py": Room(
        (*SERVICE, "kvstore.state_machine"), PURE | {"datetime"}
    ),
    "kvstore/seeds": Room((*SERVICE, "kvstore.seeds", "actors", "raft", "raft.core"), ACTOR),
    "kvstore/gateway": Room(
        (
            *SERVICE,
            "kvstore.seeds",
            "kvstore.gateway",
            "actors",
            "raft",
            "raft.core",
            "raft.changes",
            *RAFT_MESSAGES,
        ),
        ACTOR | {"msgpack"},
    ),
    "kvstore/backup": Room(
        (
            *SERVICE,
            "kvstore.state_machine",
            "kvstore.store",
            "kvstore.watch",
            "kvstore.backup",
            "raft",
            "raft.core",
            "raft.disk",
            *RAFT_INTERFACES,
        ),
        PURE | {"concurrent", "fcntl", "gc", "io", "msgpack", "nacl", "os", "pathlib", "secrets", "shutil"},
    ),
    "kvstore/archive": Room(
        (
            *SERVICE,
            "kvstore.archive",
            "kvstore.backup",
            "kvstore.client",
            "kvstore.system.durable_files",
            "kvstore.state_machine",
            "raft.core",
            "raft.disk",
            "raft.storage",
        ),
        ANYTHING | {"s3fs"},
    ),
    "kvstore/client": Room((*SERVICE, *MACHINE, "kvstore.backup", "kvstore.client"), ANYTHING | {"msgpack"}),
    "kvstore/client/ops": Room(
        (*SERVICE, *MACHINE, "kvstore.client"),
        PURE | {"msgpack", "os", "pathlib", "random", "time", "warnings"},
    ),
    "kvstore/client/engine": Room((*SERVICE, *MACHINE, "kvstore.client"), PURE | {"os", "random", "sys"}),
    # These are given the time and a wire, so that the simulator can run them.
    "kvstore/client/engine/calls": Room((*SERVICE, "kvstore.client"), PURE | {"random"}),
    "kvstore/client/engine/routing": Room((*SERVICE, *MACHINE, "kvstore.client"), PURE | {"copy", "random"}),
    "kvstore/client/engine/watching": Room((*SERVICE, "kvstore.client"), PURE | {"os"}),
    "kvstore/client/engine/leasing": Room((*SERVICE, *MACHINE, "kvstore.client"), PURE | {"os"}),
    "kvstore/client/engine/wire": Room((*SERVICE, *MACHINE, "kvstore.client"), ANYTHING | {"zmq"}),
    # Only type checkers import asyncio.
    "kvstore/client/both.py": Room(("kvstore.client",), PURE | {"asyncio"}),
    "kvstore/client/history": Room((*SERVICE, "kvstore.client"), PURE | {"datetime"}),
    "kvstore/client/locks": Room((*SERVICE, *MACHINE, "kvstore.client"), ANYTHING),
    # It checks what it has received, and so knows the two formats.
    "kvstore/client/ops/snapshot.py": Room(
        (
            *SERVICE,
            "kvstore.backup",
            "kvstore.client",
            "raft.core",
            "raft.disk.snapshot_files",
            "kvstore.state_machine.snapshot_format",
        ),
        PURE | {"pathlib", "secrets"},
    ),
    # Nodes and clients look up host names in the same way. It is loaded only for endpoints that have a name.
    "kvstore/client/engine/wire/resolver.py": Room(
        (*SERVICE, "kvstore.client", "actors.host_lookup"), PURE | {"zmq"}
    ),
    "kvstore/client/engine/wire/sockets.py": Room(
        (*SERVICE, *MACHINE, "kvstore.client", "actors.libzmq_start_check"), ANYTHING | {"zmq"}
    ),
    "kvstore/client/aio/private_link.py": Room(("kvstore.client", "actors.private_stream"), ANYTHING),
    "kvstore/client/common": Room((*SERVICE, "kvstore.base.default_endpoints", "kvstore.client"), PURE),
    "kvstore/client/blocking": Room((*SERVICE, *MACHINE, "kvstore.client"), ANYTHING),
    "kvstore/client/aio": Room((*SERVICE, *MACHINE, "kvstore.client"), ANYTHING),
    "kvstore/loadgen": Room(
        (*SERVICE, *MACHINE, "kvstore.client.engine", "kvstore.loadgen"), ANYTHING | {"zmq", "msgpack"}
    ),
    # Of the protocol, they know only their own commands and keys.
    "kvstore/recipes": Room(
        (
            *("kvstore.errors", "kvstore.client", "kvstore.recipes"),
            *("kvstore.protocol.recipes", "kvstore.protocol.locks", "kvstore.base.codes"),
        ),
        PURE | {"asyncio", "inspect", "logging", "secrets", "threading", "time"},
    ),
    "kvstore/recipes/__init__.py": Room(("kvstore.recipes", "kvstore.recipes.schedules"), PURE | {"sys"}),
    "kvstore/recipes/cache.py": Room(
        ("kvstore.errors", "kvstore.client", "kvstore.recipes"), PURE | {"os", "sys", "time"}
    ),
    "kvstore/recipes/queue_slots.py": Room(
        ("kvstore.client", "kvstore.recipes", "kvstore.protocol.recipes"),
        PURE | {"asyncio", "inspect", "queue", "threading"},
    ),
    # A forked child has no worker.
    "kvstore/recipes/queue_worker.py": Room(
        (
            "kvstore.errors",
            "kvstore.client",
            "kvstore.recipes",
            "kvstore.protocol.recipes",
            "kvstore.base.codes",
        ),
        PURE | {"asyncio", "os", "time"},
    ),
    # A forked child has lines of its own.
    "kvstore/recipes/local_line.py": Room(
        ("kvstore.client", "kvstore.recipes"), PURE | {"asyncio", "os", "threading"}
    ),
    "kvstore/recipes/background_steps.py": Room(
        ("kvstore.client", "kvstore.recipes", "kvstore.system.this_system"),
        PURE | {"asyncio", "os", "threading", "time"},
    ),
    "kvstore/recipes/fork_server.py": Room((), PURE | {"sys"}),
    "kvstore/recipes/uwsgi_master.py": Room(("kvstore.client",), PURE | {"os", "sys", "uwsgidecorators"}),
    "kvstore/recipes/cache_file.py": Room(
        ("kvstore.errors", "kvstore.client", "kvstore.system.durable_files"),
        PURE | {"msgpack", "os", "threading", "time"},
    ),
    # Schedules also know calendars, the machine's clocks and its name.
    "kvstore/recipes/schedules": Room(
        (
            "kvstore.errors",
            "kvstore.client",
            "kvstore.system.lease_clock",
            "kvstore.recipes",
            "kvstore.recipes.schedules",
        ),
        PURE
        | {
            "asyncio",
            "cronsim",
            "datetime",
            "annotationlib",
            "inspect",
            "os",
            "socket",
            "sys",
            "threading",
            "time",
            "zoneinfo",
        },
    ),
    **{
        f"kvstore/recipes/{name}.py": Room(
            ("kvstore.errors", "kvstore.client", "kvstore.recipes"),
            PURE
            | {
                "pydantic",
                "pydantic_core",
                "pydantic_settings",
                "annotationlib",
                "copy",
                "difflib",
                "inspect",
                "traceback",
            },
        )
        for name in (
            "settings",
            "settings_defaults",
            "settings_errors",
            "settings_fields",
            "settings_spellings",
            "settings_types",
        )
    },
    "kvstore/recipes/settings_doubts.py": Room((), PURE | {"pydantic", "datetime", "ipaddress"}),
    "kvstore/recipes/celery_beat": Room(
        ("kvstore.errors", "kvstore.client", "kvstore.recipes"),
        PURE | {"celery", "datetime", "hashlib", "logging", "os", "signal", "threading", "time"},
    ),
    # It is a program beside the nodes: all that it knows of a cluster comes from a client.
    "kvstore/etcd": Room((*PROXY, "kvstore.system.key_files", "kvstore.process.passwords"), ANYTHING),
    "kvstore/etcd/proto": Room(("kvstore.etcd.proto", "kvstore.client"), PURE | {"binascii", "sys"}),
    "kvstore/etcd/http2": Room(("kvstore.etcd.http2",), PURE | {"hpack"}),
    "kvstore/etcd/services": Room(
        (*PROXY, "kvstore.process.passwords", "kvstore.protocol.leases", "kvstore.protocol.recipes"), ANYTHING
    ),
    "kvstore/etcd/server": Room(
        (*PROXY, "kvstore.process.listen", "kvstore.process.tls"), ANYTHING | {"h11"}
    ),
    "kvstore/health": Room(
        (*SERVICE, "kvstore.backup.encryption", "kvstore.client", "kvstore.base.durations", "kvstore.health"),
        PURE | {"time"},
    ),
    "kvstore/move": Room(
        (
            *SERVICE,
            "kvstore.backup.misfits",
            "kvstore.client",
            "kvstore.move",
            "kvstore.base.plural",
            "kvstore.state_machine",
        ),
        ANYTHING,
    ),
    "kvstore/http": Room(
        (
            "kvstore.system.lease_clock",
            "kvstore.base.codes",
            "kvstore.protocol.channels",
            "kvstore.protocol.clients",
            "kvstore.protocol.metric_names",
            "kvstore.protocol.recipes",
            "kvstore.protocol.rights_in_words",
            "kvstore.protocol.users",
            "kvstore.client",
            "kvstore.health",
            "kvstore.protocol.remedies",
            "kvstore.http",
            "kvstore.base.byte_sizes",
            "kvstore.base.toml_depth",
            "kvstore.process.passwords",
            "kvstore.process.proxies",
            "kvstore.process.tls",
            "kvstore.recipes",
            "kvstore.recipes.schedules",
        ),
        ANYTHING | {"starlette", "uvicorn", "prometheus_client", "yaml"},
    ),
    "kvstore/process": Room(
        ("kvstore.process", "actors.host_lookup"), ANYTHING | {"bcrypt", "psutil", "uvloop"}
    ),
    "kvstore/node": Room(
        (
            "actors",
            "raft",
            "raft.*",
            *SERVICE,
            "kvstore.state_machine",
            "kvstore.watch",
            "kvstore.gateway",
            "kvstore.archive",
            "kvstore.backup",
            "kvstore.client",
            "kvstore.http.optional_packages",
            "kvstore.system.durable_files",
            "kvstore.system.key_files",
            "kvstore.node",
            "kvstore.base.lookalikes",
            "kvstore.process",
            "kvstore.seeds",
            "kvstore.version",
        ),
        ANYTHING | {"msgpack", "psutil"},
    ),
    **{
        f"kvstore/cli{folder}": COMMANDS
        for folder in ("", "/data", "/admin", "/serve", "/transfer", "/history")
    },
    "kvstore/cli/formats": Room(
        (
            "kvstore.errors",
            "kvstore.protocol",
            "kvstore.client",
            "kvstore.cli.formats",
            "kvstore.base.lookalikes",
            "kvstore.base.byte_sizes",
            "kvstore.base.toml_depth",
        ),
        ANYTHING | {"yaml", "dotenv", "javaproperties", "json5", "tomli_w"},
    ),
    "kvstore/testing": Room(
        (
            "actors",
            "raft.applier.applier_actor",
            "kvstore.errors",
            "kvstore.client",
            "kvstore.node",
            "kvstore.process.child_python",
            "kvstore.process.ports",
            "kvstore.testing",
        ),
        ANYTHING | {"psutil"},
    ),
    "assentd/pytest_plugin.py": Room(
        ("assentd",),
        PURE | {"asyncio", "os", "pathlib", "__future__", "pytest", "sys", "tempfile", "warnings"},
    ),
    "assentd/namesakes.py": Room((), PURE | {"builtins", "importlib", "os", "sys"}),
    "assentd/django": Room(
        (
            "assentd.django",
            "kvstore.client",
            "kvstore.errors",
            "kvstore.protocol",
            "kvstore.recipes",
            "kvstore.testing",
        ),
        ANYTHING | {"asgiref", "django", "site"},
    ),
    "assentd/django/management": Room(()),
    "assentd/django/management/commands": Room(
        (
            "assentd.django",
            "kvstore.client",
            "kvstore.errors",
            "kvstore.recipes",
            "kvstore.system.this_system",
        ),
        ANYTHING | {"django"},
    ),
    "kvstore/__init__.py": Room(("assentd.namesakes",)),
    "assentd": Room(
        (
            "assentd",
            "assentd.*",
            "kvstore",
            "kvstore.cli",
            "kvstore.client",
            "kvstore.recipes",
            "kvstore.recipes.schedules",
            "kvstore.testing",
            "kvstore.version",
        ),
        PURE | {"csv", "importlib", "pathlib"},
    ),
    "kvstore": Room(("kvstore.protocol",)),
    "kvstore/system/lease_clock.py": Room((), PURE | {"sys", "time"}),
    "kvstore/system": Room(("kvstore.errors",)),
    "kvstore/system/this_system.py": Room(
        ("kvstore.errors", "kvstore.system.posix", "kvstore.system.windows", "raft.disk"),
        PURE | {"asyncio", "sys"},
    ),
    **{
        f"kvstore/system/{system}": Room(
            (
                f"kvstore.system.{system}",
                "kvstore.system.lease_clock",
                "kvstore.system.command_unusable",
                "raft.disk",
            ),
            ANYTHING | {"click", "psutil", "zmq"},
        )
        for system in ("posix", "windows")
    },
    "kvstore/system/durable_files.py": Room(("kvstore.system.this_system",), PURE | {"os"}),
    "kvstore/base": Room(()),
    "kvstore/base/durations.py": Room((), PURE | {"datetime"}),
    "kvstore/base/default_endpoints.py": Room((), PURE | {"io", "os"}),
    "kvstore/system/key_files.py": Room(
        (
            "actors.connection_permissions",
            "kvstore.system.durable_files",
            "kvstore.errors",
            "kvstore.protocol",
        ),
        PURE | {"os", "stat", "tomllib", "unicodedata", "zmq"},
    ),
}
# Packages whose __init__ hands on names of the folders below or beside it.
FACES = frozenset({"assentd", "raft", "kvstore.client", "kvstore.recipes"})
# These folders are subjects and not layers, so each counts as a part of its parent.
SUBJECTS = {
    f"kvstore/{each}": f"kvstore/{Path(each).parent}"
    for each in (
        "gateway/admission",
        "gateway/alarms",
        "gateway/auth",
        "gateway/clients",
        "gateway/cluster",
        "gateway/json",
        "gateway/monitoring",
        "gateway/replies",
        "gateway/waiting",
        "node/config",
        "node/seeded",
    )
}
TABLE.update({subject: TABLE[parent] for subject, parent in SUBJECTS.items()})
TABLE["kvstore/http/ui"] = TABLE["kvstore/http"]
TABLE["kvstore/http/monitor"] = Room(
    tuple(ours + ".monitor" * (ours == "kvstore.http") for ours in TABLE["kvstore/http"].ours),
    TABLE["kvstore/http"].beyond,
)
SUBJECTS |= {folder: "kvstore/client/engine" for folder in TABLE if "client/engine/" in folder}
SUBJECTS |= {f"kvstore/system/{system}": "kvstore/system" for system in ("posix", "windows")}
