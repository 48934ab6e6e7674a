"""`python -m bench.deployed`, which `make bench` runs."""

from __future__ import annotations

import sys

from bench.deployed.run import main

sys.exit(main(sys.argv[1:]))
