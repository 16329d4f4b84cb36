"""`roost data allow --epsilon` and `roost data budget`, as an owner types them."""

import io
from collections.abc import Callable
from pathlib import Path

import pytest
from roost.proplet.adapters.data.privacy_ledgers import PrivacyLedgerStore
from roost.proplet.core.data_grants import PrivacyBudgetLimit, privacy_budgets_by_mount, read_grants
from roost.proplet.errors import PrivacyBudgetError
from roost.site.state_dir import StateDir

from tests.proplet.adapters.test_ledgers import THREE, entry
from tests.support.cli import CommandResult

Roost = Callable[..., CommandResult]
ALLOW = ("data", "allow", "--on", "p1", "--dataset", "m", "--image", "program:x")
RULES = Path(".roost/proplets/p1/data/mounts.toml")
STATE = Path(".roost/proplets/p1/state")


@pytest.fixture
def ledgers(roost: Roost) -> PrivacyLedgerStore:
    """Those of p1, whose mount has a budget of 3."""
    assert "within a budget of epsilon 3 (delta 1e-05)" in roost(*ALLOW, "--epsilon", 3).out
    return PrivacyLedgerStore(STATE)


def test_budget_is_edited_in_place_keeping_comments_and_spent_epsilon(
    roost: Roost, ledgers: PrivacyLedgerStore
) -> None:
    """BUDGET-001."""
    ledgers.charge(THREE, entry(1))
    before = RULES.read_text().replace("3.0", "3  # as the board decided").replace("\n", "\r\n")
    RULES.write_bytes(before.encode())
    assert roost(*ALLOW).code == 0
    assert RULES.read_bytes().decode() == before
    assert (
        "epsilon 1.44 of that budget is already spent"
        in roost(*ALLOW, "--epsilon", 5, "--delta", 1e-5).err
    )
    assert RULES.read_bytes().decode() == before.replace("= 3 ", "= 5.0 ")
    roost(*ALLOW, "--epsilon", 4, "--delta", 1e-7)
    roost(*ALLOW, "--epsilon", 2)
    assert privacy_budgets_by_mount(read_grants("m", RULES.read_bytes())) == {
        "m": PrivacyBudgetLimit(2, 1e-7)
    }
    assert "within a budget of epsilon 2 (delta 1e-07)" in roost("data", "policy").err


@pytest.mark.parametrize(
    ("more", "why"),
    [
        (("--reports",), "omit --reports"),
        (("--image", "any"), "only if known programs"),
        (("--delta", 1e-6), "--delta needs --epsilon"),
        (("--epsilon", "nan"), "must be numbers"),
        (("--epsilon", 0), "--epsilon"),
    ],
)
def test_unenforceable_budget_options_are_rejected_without_changes(
    roost: Roost, ledgers: PrivacyLedgerStore, more: tuple[object, ...], why: str
) -> None:
    """BUDGET-002."""
    before = RULES.read_bytes()
    refused = roost(*ALLOW, *more)
    assert (refused.code, RULES.read_bytes()) == (2, before)
    assert why in refused.err


def test_new_budget_warns_that_incompatible_rules_no_longer_apply(roost: Roost) -> None:
    """BUDGET-002."""
    roost(*ALLOW, "--image", "any", "--reports", "--topic", "a")
    assert "no longer apply" in roost(*ALLOW, "--epsilon", 3).err


def test_inline_table_budget_is_edited_in_place(roost: Roost, ledgers: PrivacyLedgerStore) -> None:
    RULES.write_text('budget = [{mount = "m", epsilon = 3, delta = 1e-5}]\n')
    assert roost(*ALLOW, "--epsilon", 5).code == 0
    assert RULES.read_text().startswith('budget = [{mount = "m", epsilon = 5.0, delta = 1e-5}]')


def test_budget_shows_spent_and_remaining_epsilon_by_program_and_task(
    roost: Roost, ledgers: PrivacyLedgerStore
) -> None:
    ledgers.charge(THREE, entry(1))
    ledgers.charge(THREE, entry(2).model_copy(update={"program": "a" * 64}))
    [row] = roost("data", "budget", "--file", RULES, "--json").json
    assert (row["spent"], row["left"], row["tasks"]) == (2.11, 0.89, 2)
    shown = roost("data", "budget").out
    assert "program:x ran 1 of these tasks, most recently t-1; alone they spend" in shown
    assert "sha256:aaaaaaaaaaaa… ran 1" in shown
    tasks = roost("data", "budget", "--tasks", "--json").json
    assert [(each["task"], each["epsilon_alone"]) for each in tasks] == [
        ("t-1", 1.44),
        ("t-2", 1.44),
    ]


def test_without_a_local_budget_output_suggests_proplet_list(roost: Roost) -> None:
    assert roost(*ALLOW).code == 0
    shown = roost("data", "budget")
    assert "`roost device list` shows" in shown.out + shown.err


def test_budget_reset_requires_confirmation(
    roost: Roost, ledgers: PrivacyLedgerStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The reset also applies to a running proplet (BUDGET-022)."""
    ledgers.charge(THREE, entry(1, 3))
    monkeypatch.setattr("sys.stdin", io.StringIO("n\ny\n"))
    refused = roost("data", "budget", "--reset")
    assert "Reset the epsilon 2.64 spent on 'm' of p1?" in refused.err
    assert refused.code != 0
    assert ledgers.budget("m", THREE["m"]).spent > 2
    assert roost("data", "budget", "--reset").code == 0
    ledgers.charge(THREE, entry(2, 3))
    assert "select one dataset" in roost("data", "budget", "--reset", "--dataset", "other").err


@pytest.mark.parametrize("before", [0, 1], ids=["unused", "used"])
def test_restoring_a_backup_does_not_refund_spent_budget(
    roost: Roost, ledgers: PrivacyLedgerStore, before: int
) -> None:
    """Tasks are blocked until the owner resumes, ideally with the previous ledger (BUDGET-021)."""
    for name in range(before):
        ledgers.charge(THREE, entry(name))
    assert roost("backup", "b.tar", "--with-data").code == 0
    ledgers.charge(THREE, entry("later", 3 - before))
    Path(".roost").rename("old")
    assert roost("restore", "b.tar").code == 0
    with pytest.raises(PrivacyBudgetError, match="from a backup"):
        PrivacyLedgerStore(STATE).charge(THREE, entry("new"))
    assert "from a backup" in roost(*ALLOW, "--epsilon", 3).err
    assert "Continue with --resume" in roost("data", "budget").err
    resume = ("data", "budget", "--resume", "--yes", "--ledger")
    assert "not a ledger" in roost(*resume, RULES).err
    old = PrivacyLedgerStore(StateDir.at(Path("old")).proplet("p1") / "state").file("m")
    assert "resumes from epsilon 2.64" in roost(*resume, old).out
    with pytest.raises(PrivacyBudgetError, match=r"would make it 3\.1"):
        PrivacyLedgerStore(STATE).charge(THREE, entry("new"))


def test_resuming_with_a_damaged_ledger_requires_confirmation(
    roost: Roost, ledgers: PrivacyLedgerStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Lines that can be read still count (BUDGET-021)."""
    ledgers.file("m").write_bytes(b"\0\0\n" + entry(1).to_line())
    with pytest.raises(PrivacyBudgetError, match="line 1 of its ledger is damaged"):
        ledgers.charge(THREE, entry(2))
    monkeypatch.setattr("sys.stdin", io.StringIO("y\n"))
    assert "Resume from 1.44?" in roost("data", "budget", "--resume").err
    ledgers.charge(THREE, entry(2))
