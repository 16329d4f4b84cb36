"""What an older Roost counted stays counted, and no change of version takes it back."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from roost.proplet.adapters.data.privacy_ledgers import PrivacyLedgerStore
from roost.proplet.core.data_grants import PrivacyBudgetLimit
from roost.protocol.task.accounting import compose_costs, epsilon, gaussian
from roost.updater.release_store import ReleaseStore

from tests.proplet.adapters.test_ledgers import entry

#: Two runs, a correction of the first, and half a line. Recorded files stay for ever.
KEPT = sorted((Path(__file__).parent / "budgets").glob("*.ledger"))
SPENT = [gaussian(1.5, 0.1, 20), gaussian(60, 1), gaussian(10, 1, 2)]
LIMIT = PrivacyBudgetLimit(3, 1e-5)


@pytest.mark.parametrize("recorded", KEPT, ids=lambda path: path.stem)
def test_recorded_ledger_accumulates_new_charges(recorded: Path, tmp_path: Path) -> None:
    """BUDGET-020."""
    folder = tmp_path / "budgets/train"
    folder.mkdir(parents=True)
    (folder / "lock").touch()
    (folder / "ledger").write_bytes(recorded.read_bytes())
    PrivacyLedgerStore(tmp_path).charge({"train": LIMIT}, entry("new", noise=5))
    found = PrivacyLedgerStore(tmp_path).budget("train", LIMIT)
    assert found.spent == pytest.approx(epsilon(compose_costs([*SPENT, gaussian(5, 1)]), 1e-5))


def test_release_rollback_does_not_revert_the_privacy_ledger(tmp_path: Path) -> None:
    """BUDGET-020."""
    updates = ReleaseStore(tmp_path / "updates", tmp_path / "state.sqlite")
    updates.root.mkdir()

    def form(change: str = "") -> int:
        with closing(sqlite3.connect(updates.state)) as state:
            state.execute(change)
            return int(state.execute("PRAGMA user_version").fetchone()[0])

    form("PRAGMA user_version = 1")
    updates.save_state("0.2.0")
    form("PRAGMA user_version = 2")
    PrivacyLedgerStore(tmp_path).charge({"train": LIMIT}, entry("on trial"))
    updates.restore_state_if_newer("0.2.0")
    updates.prune(["0.2.0"])
    assert (form(), list(PrivacyLedgerStore(tmp_path).read_without_lock("train").entries)) == (
        1,
        ["on trial"],
    )
