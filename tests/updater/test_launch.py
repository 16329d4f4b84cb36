"""The launcher records the release that really runs, and the owner's opt-out always wins."""

import os
import signal
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from roost.updater import NO_SITE_KEYS, SETTINGS_FILE_NAME, launch
from roost.updater.record import TRIAL_S, UpdateRecord
from roost.updater.release_store import INSTALLED, ReleaseStore

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="releases change only on Linux")


class ExecutedError(Exception):
    """Stands in for a successful `execve`, which never returns."""


@pytest.fixture
def updates(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ReleaseStore:
    """An enrolled device on which only the release `good` can be executed."""
    (tmp_path / SETTINGS_FILE_NAME).touch()

    def execve(python: str, _args: list[str], _environ: dict[str, str]) -> None:
        if Path(python).parents[1].name == "good":
            raise ExecutedError
        raise OSError(8, "Exec format error")

    monkeypatch.setattr(os, "execve", execve)
    monkeypatch.setattr(signal, "setitimer", lambda *_args: None)
    monkeypatch.setattr(launch, "_redirect", lambda _log, **_how: os.dup(sys.stderr.fileno()))
    found = launch.find_release_store(tmp_path / "state")
    assert found is not None
    return found


def start(updates: ReleaseStore, **settings: str) -> str:
    """Run the launcher and return the release that it started."""
    environ = {"ROOST_STATE_DIR": str(updates.state.parent), **settings}
    try:
        launch.launch(environ)
    except ExecutedError:
        assert environ[launch.LAUNCHED] == "good"
    return environ[launch.LAUNCHED]


@pytest.mark.parametrize("previous", [None, "good"])
def test_a_release_that_cannot_be_executed_is_rolled_back(
    updates: ReleaseStore, previous: str | None
) -> None:
    """RELEASE-004: no other release passes the health check on its behalf."""
    updates.write(UpdateRecord(runs=previous).with_switch("bad", "update:1"))
    assert start(updates) == (previous or INSTALLED)
    record = updates.read()
    assert (record.runs, record.trial, record.switch) == (previous, None, None)
    assert record.failure is not None
    assert record.failure.order == "update:1"
    assert "bad cannot be started" in record.failure.why


def test_a_committed_release_that_no_longer_starts_is_not_recorded_as_running(
    updates: ReleaseStore,
) -> None:
    """This happens if the release's Python is removed."""
    updates.write(UpdateRecord(runs="bad"))
    assert start(updates) == INSTALLED
    assert updates.read().runs is None


RETURNING = UpdateRecord(runs="good").with_switch(None, "update:2").with_switch_applied(0.0, "boot")


@pytest.mark.parametrize(
    "record",
    [
        UpdateRecord().with_switch("good", "update:1"),
        UpdateRecord().with_switch("good", "update:1").with_state_saved(),
        UpdateRecord(runs="older").with_switch("good", "update:1"),
        RETURNING,
        replace(RETURNING, trial=None).with_switch("good", None),
    ],
)
def test_the_owners_opt_out_cancels_every_pending_change(
    updates: ReleaseStore, record: UpdateRecord
) -> None:
    """RELEASE-001: no release from the server starts, now or after a trial has timed out."""
    updates.write(record)
    assert start(updates, ROOST_SITE_KEYS=NO_SITE_KEYS) == INSTALLED
    stored = updates.read()
    assert (stored.runs, stored.switch, stored.trial) == (None, None, None)
    assert launch.select_release(updates, 2 * TRIAL_S, "boot", by_hand=True).runs is None
