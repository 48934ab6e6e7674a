"""Runs in a process with the library of a release: `python -P released_values.py`, with tasks on its input.

A task is a program, an expression, and a call and a snapshot with its value. The answer has what the release
reads from these two, and the call and the snapshot that it writes itself.
"""

import runpy
import sys
from pathlib import Path

import msgpack

Program = runpy.run_path(str(Path(__file__).parents[2] / "unit/raft/replicated/programs.py"))["Program"]


def answer(source, expression, body, snapshot):
    copies = Program(source).apply(body), Program(source).restore(snapshot)
    program = Program(source)
    call = program.call(expression)
    return [each.snapshot() for each in copies], call, program.apply(call).snapshot()


if __name__ == "__main__":
    sys.stdout.buffer.write(
        msgpack.packb([answer(*each) for each in msgpack.unpackb(sys.stdin.buffer.read())])
    )
