"""`python -m bench.deployed`, which `make bench` runs."""

import sys

from bench.deployed.run import main

sys.exit(main(sys.argv[1:]))
