"""The earlier name of `assentd.pytest_plugin`, for projects that load the plugin by its name."""

from assentd.pytest_plugin import (
    assent_async_client,
    assent_client,
    assent_cluster,
    pytest_addoption,
    pytest_collection_finish,
    pytest_load_initial_conftests,
    pytest_runtest_call,
    pytest_runtest_setup,
)

__all__ = [
    "assent_async_client",
    "assent_client",
    "assent_cluster",
    "pytest_addoption",
    "pytest_collection_finish",
    "pytest_load_initial_conftests",
    "pytest_runtest_call",
    "pytest_runtest_setup",
]
