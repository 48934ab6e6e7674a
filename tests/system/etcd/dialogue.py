"""What a file of `recorded/` says to a server of etcd's API, and how the answers are written down.

Knows the JSON gateway and etcdctl, but no server. Numbers that differ from one cluster to the next are left
out, and keys and values stand as text, not in Base64.
"""

import base64
import http.client
import json
import os
import re
import shlex
import socket
import subprocess
import threading
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Any

from tests.harness.waiting import wait_for

ANSWER_SECONDS = 20.0
# Bytes in all messages. `name` is a text in some, and so has no Base64 below /v3/auth.
BYTES = {"key", "value", "range_end", "keys"}
# By itself, etcdctl gives a login two seconds, and so would judge the speed of the machine.
PATIENCE = (f"--dial-timeout={ANSWER_SECONDS}s", f"--command-timeout={ANSWER_SECONDS}s")
ENVIRONMENT = {**os.environ, "ETCDCTL_API": "3"}
OWN_NUMBERS = ('"ClusterID"', '"MemberID"', '"RaftTerm"')  # as etcdctl shows them
HEADER = {"cluster_id", "member_id", "raft_term"}


def answers(url: str, command: str, etcdctl: Path | None = None, token: str = "") -> list[str]:
    """Carries out a command of a file, and returns the lines below it."""
    verb, _, rest = command.partition(" ")
    if verb == "as":  # a user, who logs in for this command
        user, _, command = rest.partition(" ")
        name, _, password = user.partition(":")
        return answers(url, command, etcdctl, _log_in(url, name, password))
    if verb == "etcdctl":
        return _run(_etcdctl(etcdctl, url), rest)
    if verb == "first":  # lines of a command that does not end by itself
        count, _, words = rest.split(" ", 2)
        return _begin(_etcdctl(etcdctl, url), words, int(count))
    if verb == "body":  # is sent as it stands
        path, _, body = rest.partition(" ")
        return [_answer(url, path, body, token)]
    if verb == "stream":  # a number of lines
        count, path, body = rest.split(" ", 2)
        return list(islice(_lines(url, path, _encoded(path, json.loads(body)), token), int(count)))
    return [_answer(url, verb, json.dumps(_encoded(verb, json.loads(rest or "{}"))), token)]


def wait_until_served(url: str) -> None:
    """Raises AssertionError if nothing listens there after a while."""
    host, _, port = url.removeprefix("http://").partition(":")

    def listens() -> bool:
        try:
            socket.create_connection((host, int(port))).close()
        except ConnectionRefusedError:
            return False
        return True

    wait_for(listens, f"a server at {url}")


def _log_in(url: str, name: str, password: str) -> str:
    """Returns a token. For other passwords than the right one, it is no valid one."""
    connection = http.client.HTTPConnection(url.removeprefix("http://"), timeout=ANSWER_SECONDS)
    try:
        body = json.dumps({"name": name, "password": password})
        connection.request("POST", "/v3/auth/authenticate", body.encode())
        return str(json.load(connection.getresponse()).get("token", "none"))
    finally:
        connection.close()


def _answer(url: str, path: str, body: str, token: str) -> str:
    connection = http.client.HTTPConnection(url.removeprefix("http://"), timeout=ANSWER_SECONDS)
    try:
        connection.request("POST", f"/v3/{path}", body.encode(), _headers(token))
        response = connection.getresponse()
        return _shown(path, response.status, response.read())
    finally:
        connection.close()


class Watcher:
    """Collects all events from a revision on, or from now on, until the key "end" is put."""

    def __init__(self, url: str, start_revision: int = 0) -> None:
        request = {"key": "\0", "range_end": "\0", "start_revision": start_revision, "prev_kv": True}
        self._lines = _lines(url, "watch", _encoded("watch", {"create_request": request}))
        assert json.loads(next(self._lines))["result"]["created"]
        self._events: list[dict[str, Any]] = []
        self._reading = threading.Thread(target=self._read)
        self._reading.start()

    def _read(self) -> None:
        for line in self._lines:
            self._events += json.loads(line)["result"]["events"]
            if self._events[-1]["kv"]["key"] == "end":
                return

    def events(self) -> list[str]:
        """Those of one revision are in the order of their keys."""
        self._reading.join()
        self._events.sort(key=lambda event: (int(event["kv"]["mod_revision"]), event["kv"]["key"]))
        return [json.dumps(event) for event in self._events]


def _headers(token: str) -> dict[str, str]:
    return {"Authorization": token} if token else {}


def _lines(url: str, path: str, request: Any, token: str = "") -> Iterator[str]:
    connection = http.client.HTTPConnection(url.removeprefix("http://"), timeout=ANSWER_SECONDS)
    try:
        connection.request("POST", f"/v3/{path}", json.dumps(request).encode(), _headers(token))
        response = connection.getresponse()
        while line := response.readline():
            yield _shown(path, response.status, line)
    finally:
        connection.close()


def _shown(path: str, status: int, body: bytes) -> str:
    try:
        answer = _decoded(path, json.loads(body))
    except ValueError:
        return f"{status} {body.decode().strip()}"
    if status != 200:
        assert answer.get("error", answer["message"]) == answer["message"], answer  # 3.6 has no "error"
        return f"{status}, code {answer['code']}: {answer['message']}"
    return json.dumps(answer, ensure_ascii=False)


def _encoded(path: str, value: Any, name: str = "") -> Any:
    if isinstance(value, dict):
        return {name: _encoded(path, item, name) for name, item in value.items()}
    if isinstance(value, list):
        return [_encoded(path, item, name) for item in value]
    return base64.b64encode(value.encode()).decode() if _is_bytes(path, name, value) else value


def _decoded(path: str, value: Any, name: str = "") -> Any:
    if isinstance(value, dict):
        if name == "header" and value.keys() >= HEADER:
            return f"revision {value['revision']}" if "revision" in value else "no revision"
        return {name: _decoded(path, item, name) for name, item in value.items()}
    if isinstance(value, list):
        return [_decoded(path, item, name) for item in value]
    if name == "authRevision" and int(value) > 1:  # Assent's is an index of the log, which has other entries
        return "above 1"
    return base64.b64decode(value).decode() if _is_bytes(path, name, value) else value


def _is_bytes(path: str, name: str, value: Any) -> bool:
    is_name = name == "name" and path.startswith(("lock/", "election/"))
    return isinstance(value, str) and (name in BYTES or is_name)


def _etcdctl(binary: Path | None, url: str) -> list[str]:
    assert binary is not None, "only `python -m tests.system.etcd` has etcdctl"
    return [str(binary), "--endpoints", url.removeprefix("http://"), *PATIENCE]


def _run(etcdctl: list[str], words: str) -> list[str]:
    """What etcdctl prints, then its exit code if that is not 0. After `<<<` stands its input."""
    words, _, typed = words.partition("<<<")
    done = subprocess.run(
        [*etcdctl, *shlex.split(words)],
        input=typed.strip().replace("\\n", "\n") + "\n",
        env=ENVIRONMENT,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=ANSWER_SECONDS,
    )
    lines = [_plain(line.rstrip()) for line in done.stdout.splitlines() if line.strip()]
    lines = [line for line in lines if not line.startswith(OWN_NUMBERS)]
    return lines + ([f"exit code {done.returncode}"] if done.returncode else [])


def _begin(etcdctl: list[str], words: str, count: int) -> list[str]:
    command = [*etcdctl, *shlex.split(words)]
    with subprocess.Popen(command, env=ENVIRONMENT, stdout=subprocess.PIPE, text=True) as started:
        ending = threading.Timer(ANSWER_SECONDS, started.kill)
        ending.start()
        try:
            assert started.stdout is not None
            return [started.stdout.readline().rstrip() for _ in range(count)]
        finally:
            ending.cancel()
            started.kill()


def _plain(line: str) -> str:
    """Without addresses and durations. A complaint of the library has the place in its source, too."""
    line = re.sub(r'^\{"level":.*"error":"(.*)"\}$', r"\1", line)
    line = re.sub(r"127\.0\.0\.1:\d+", "ADDRESS", line)
    return re.sub(r"took = \S+", "took = TIME", line)
