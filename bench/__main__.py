"""`python -m bench`: plain puts and gets without encryption, on the loopback interface."""

from __future__ import annotations

import sys

from bench.compare_with_peers import main

sys.exit(main(sys.argv[1:]))
