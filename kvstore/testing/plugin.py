"""The earlier name of `assentd.pytest_plugin`, for projects that load the plugin by its name."""

from assentd.pytest_plugin import *  # noqa: F403
