"""Lets a test do without an optional package that is installed."""

lazy import a_package_that_nobody_has  # noqa: F401


def uninstall(monkeypatch, module, name):
    """Makes the module's lazy import of this name fail, also if an earlier test has resolved it."""
    monkeypatch.setitem(vars(module), name, globals()["a_package_that_nobody_has"])
