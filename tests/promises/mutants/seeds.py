"""How many seeds the simulator needs in a mutated tree: `python -m tests.promises.mutants.seeds 50 10 drawn`.

Ends at the first seed that fails, and says which and why.
"""

import sys

from tests.simulator.run import first_failure

if __name__ == "__main__":
    print(first_failure(range(1, int(sys.argv[1]) + 1), float(sys.argv[2]), sys.argv[3]))
