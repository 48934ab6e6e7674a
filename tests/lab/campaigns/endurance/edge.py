"""`python -m tests.lab.campaigns.endurance.edge ADDRESS ENDPOINTS`: a TCP load balancer before the nodes'
client ports."""

import sys
import threading

from tests.harness.balancer import Balancer
from tests.lab.processes import CLIENT_PORT

if __name__ == "__main__":
    with Balancer(sys.argv[2].split(","), CLIENT_PORT, sys.argv[1]):
        threading.Event().wait()
