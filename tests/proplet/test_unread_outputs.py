"""An unread output keeps a proplet out of idle mode and delays its self-update."""

from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from roost.proplet import __main__ as proplet
from roost.proplet.adapters import maintenance
from roost.proplet.adapters.idle_detection import IdleWatcher
from roost.proplet.adapters.stored_outputs import StoredOutputs
from roost.proplet.adapters.task_folders import AttemptFolder
from roost.proplet.runtimes.self_update.runtime import SelfUpdate
from roost.updater.release_store import ReleaseStore

from .test_wiring import build_proplet


@pytest.mark.parametrize("component", [IdleWatcher, SelfUpdate])
def test_a_proplet_is_busy_until_its_output_is_gone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, component: type[Any]
) -> None:
    """Both components wait while `is_busy` is true (TASK-245)."""
    stored, created = StoredOutputs(lambda: 0.0), []

    def create(*args: Any, **kwargs: Any) -> Any:
        created.append(component(*args, **kwargs))
        return created[-1]

    releases = ReleaseStore(tmp_path / "updates", tmp_path / "state.sqlite")
    monkeypatch.setattr(maintenance, "find_updatable_release_store", Mock(return_value=releases))
    monkeypatch.setattr(maintenance, component.__name__, create)
    monkeypatch.setattr(proplet, "StoredOutputs", Mock(return_value=stored))
    build_proplet(tmp_path, idle_s=60)
    [instance], folder = created, AttemptFolder(tmp_path / "attempt")
    assert not instance.is_busy()
    stored.begin_serving(folder, "t:1", "f", lambda: None)
    assert instance.is_busy()
    stored.forget(folder)
    assert not instance.is_busy()
