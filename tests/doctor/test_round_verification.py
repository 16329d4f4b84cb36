"""A coordinator's database, read beside it, whatever version of Roost reads or wrote it."""

from pathlib import Path

import pytest
from roost.chassis.core import Migration
from roost.chassis.storage.store import Store
from roost.client.errors import RoostError
from roost.coordinator.core.handle import CoordinatorCore
from roost.doctor.round_verification import load_stored_updates
from roost.site.state_dir import StateDir

OLDER = Migration("Something was stored in another form.")


def written(state: StateDir, *migrations: Migration) -> Path:
    """Write the state of a coordinator that knows these migrations."""
    file = state.service("coordinator") / "state.sqlite"
    file.parent.mkdir(parents=True, exist_ok=True)
    Store(file, CoordinatorCore.kinds, CoordinatorCore.effects, migrations).close()
    return file


def test_state_at_the_current_migration_version_is_readable(
    state: StateDir, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: the first migration would have made every state appear too new."""
    monkeypatch.setattr(CoordinatorCore, "migrations", (OLDER,), raising=False)
    written(state, OLDER)
    with pytest.raises(RoostError, match="updates of round r are no longer stored"):
        load_stored_updates(state, "r", state.root)


def test_newer_state_is_rejected_with_the_original_file_path(state: StateDir) -> None:
    file = written(state, *CoordinatorCore.migrations, OLDER)
    with pytest.raises(RoostError, match=f"^{file} was written by a newer Roost"):
        load_stored_updates(state, "r", state.root)
