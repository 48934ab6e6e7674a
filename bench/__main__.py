"""`python -m bench`, which `make bench` runs: compares Assent and etcd."""

from __future__ import annotations

import sys

from bench.compare_with_peers import main

sys.exit(main(sys.argv[1:]))
