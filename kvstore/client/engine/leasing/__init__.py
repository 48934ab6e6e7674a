"""Renews the leases that a client holds, and revokes those that it gave up. Begin with `keepalive.py`."""
