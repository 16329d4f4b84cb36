"""A pytest plugin that lets groups of test files share the site of the `running` fixture.

Starting a site takes longer than most of these files' tests. A group runs in one worker and in the
listed order, so each file finds the same leftovers on every machine. It must also pass alone.
"""

from collections.abc import Callable, Generator
from contextlib import AbstractContextManager, ExitStack
from typing import Any

import pytest

GROUPS = (
    (
        "tests/cli/commands/test_program.py",
        "tests/cli/test_macos_windows_client.py",
        "tests/cli/commands/test_energy.py",
        "tests/cli/commands/test_data_media.py",
        "tests/cli/tasks/test_groups.py",
        "tests/cli/commands/test_clean.py",
        "tests/cli/commands/test_log.py",
    ),
    (
        "tests/simulation/test_tune.py",
        "tests/client/test_deployment.py",
        "tests/client/test_aio.py",
        "tests/client/test_inference.py",
        "tests/client/test_model_transfers.py",
        "tests/client/test_model_types.py",
    ),
    (
        "tests/system/cli/test_external_broker.py",
        "tests/system/cli/test_shared_blobs.py",
        "tests/system/cli/test_script_without_metrics.py",
        "tests/system/cli/test_resume.py",
        "tests/system/cli/test_version_skew.py",
        "tests/system/cli/test_mqtt_client_guide.py",
    ),
)
_SITE = pytest.StashKey[tuple[ExitStack, Any]]()


def group_of(nodeid: str) -> tuple[str, ...]:
    """Return the files that share a site with this test, which include its own file."""
    file = nodeid.partition("::")[0]
    return next((group for group in GROUPS if file in group), (file,))


def get_or_start_site(config: pytest.Config, start: Callable[[], AbstractContextManager]) -> Any:
    """Return the current group's site, which stops after the group's last test."""
    if _SITE not in config.stash:
        stack = ExitStack()
        config.stash[_SITE] = stack, stack.enter_context(start())
    return config.stash[_SITE][1]


def _stop_site(config: pytest.Config) -> None:
    if _SITE in config.stash:
        stack, _ = config.stash[_SITE]
        del config.stash[_SITE]
        stack.close()


def pytest_configure(config: pytest.Config) -> None:
    config.add_cleanup(lambda: _stop_site(config))  # The run may be interrupted.


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> Any:
    """Keep a group in one worker under `--dist=loadfile`; `loadgroup` fails with pytest 9.2."""
    from xdist.scheduler import LoadFileScheduling  # noqa: PLC0415 - an optional plugin

    class GroupScheduling(LoadFileScheduling):
        def _split_scope(self, nodeid: str) -> str:
            return group_of(nodeid)[0]

    return GroupScheduling(config, log) if config.getvalue("dist") == "loadfile" else None


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None]:
    try:
        return (yield)
    finally:
        if nextitem is None or group_of(nextitem.nodeid) != group_of(item.nodeid):
            _stop_site(item.config)
