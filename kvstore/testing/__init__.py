"""A cluster for the tests of programs that use Assent, and the pytest plugin that hands it out.

Knows nodes by their settings, status and processes, and none of their internals but the transport. Nothing is
imported here: pytest loads the plugin in every run where Assent is installed.
"""
