"""The health check of the image: ends with 0 if the node's /livez answers with 200.

It runs all day, so it imports as little as it can.
"""

import os
import socket
import sys

address = os.environ["ASSENT_HTTP"]
host, _, port = address.rpartition(":")
connection = socket.create_connection((host.strip("[]"), int(port)), timeout=9)
if os.environ.get("ASSENT_HTTP_TLS_CERT"):
    import ssl

    # The check asks its own container, so the name in a certificate does not matter.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    connection = context.wrap_socket(connection)
connection.sendall(f"GET /livez HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n".encode())
status_line = connection.makefile("rb").readline()
print(status_line.decode().strip())  # `docker inspect` shows it
sys.exit(status_line.split()[1:2] != [b"200"])
