"""Services that find each other.

python examples/service_registry.py serve NAME ADDRESS    registers while there is no file named "sick"
python examples/service_registry.py call NAME             chooses an instance every second
"""

import signal
import sys
import time
from pathlib import Path

from assentd import AssentError, Client, Registry

with Client() as client:
    services = Registry(client, "/services", ttl_seconds=5)
    match sys.argv[1:]:
        case ["serve", name, address]:
            while True:
                try:
                    with services.register(name, address, is_healthy=lambda: not Path("sick").exists()):
                        signal.pause()
                except AssentError as error:  # from the first attempt: later ones are made in the background
                    print(f"not registered: {error}", flush=True)
                    time.sleep(1)
        case ["call", name]:
            with services.find(name) as instances:
                while True:
                    print((instances.choose() or b"nobody").decode(), flush=True)
                    time.sleep(1)
        case _:
            sys.exit(__doc__)
