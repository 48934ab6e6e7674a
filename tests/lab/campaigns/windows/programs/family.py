"""Starts a child, and both work for two minutes. Each connects to the test, which so sees them end."""

import os
import socket
import subprocess
import sys
import time

with socket.create_connection(("127.0.0.1", int(sys.argv[1]))) as line:
    line.sendall(os.environ.get("COLOUR", "none").encode())
    if sys.argv[2:] != ["child"]:
        subprocess.Popen([sys.executable, *sys.argv, "child"])
    until = time.monotonic() + 120
    while time.monotonic() < until:
        time.sleep(0.5)
