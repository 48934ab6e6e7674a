"""The version of Assent. A test keeps it equal to the one in setup.cfg."""

from typing import Final

# Asking the package's metadata instead would load 1.4 MiB of modules into every node.
VERSION: Final = "3.0.0"
