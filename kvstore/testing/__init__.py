"""A cluster for the tests of programs that use Assent. `assentd.pytest_plugin` hands it out.

Knows nodes by their settings, status and processes, and none of their internals but the transport.
"""
