"""A mount's ledger has at least what was spent, whatever happens to its proplet and its disk."""

import os
import random
import signal
import subprocess
import sys
import threading
import zlib
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest
from roost.proplet.adapters.data.privacy_ledgers import PrivacyLedgerStore
from roost.proplet.core.data_grants import PrivacyBudgetLimit
from roost.proplet.core.privacy_ledger import (
    PrivacyBudgetLedger,
    PrivacyLedgerEntry,
    require_budget,
)
from roost.proplet.errors import PrivacyBudgetError
from roost.protocol.task.accounting import epsilon, gaussian
from roost.protocol.task.privacy_budgets import Budget, Cost, Gaussian, format_epsilon

from tests.support.processes import Process

THREE = {"m": PrivacyBudgetLimit(3, 1e-5)}
NOISE = 2.905
"""Three such sums come to epsilon 2.64, and four to 3.1."""


def entry(name: object, steps: int = 1, noise: float = NOISE) -> PrivacyLedgerEntry:
    """Return a ledger entry that costs a number of sums over all rows."""
    cost = Cost(gaussian=(Gaussian(noise=noise, rate=1, steps=steps),))
    return PrivacyLedgerEntry(id=str(name), at=0, task=f"t-{name}", program="program:x", cost=cost)


def spent(folder: Path, mount: str = "m") -> float:
    """Return what a proplet finds that starts now."""
    found = PrivacyLedgerStore(folder).budget(mount, THREE["m"])
    assert found.problem is None
    return found.spent


def of(steps: int) -> object:
    """Return the epsilon of so many sums, to compare with."""
    return pytest.approx(epsilon(gaussian(NOISE, 1, steps), 1e-5))


def test_charge_exceeding_the_budget_is_rejected_and_costs_nothing(tmp_path: Path) -> None:
    """BUDGET-012."""
    for name in range(3):
        PrivacyLedgerStore(tmp_path).charge(THREE, entry(name))
    said = r"budget of epsilon 3 \(delta 1e-05\); 2.64 is spent, and this task would make it 3.1\b"
    with pytest.raises(PrivacyBudgetError, match=said):
        PrivacyLedgerStore(tmp_path).charge(THREE, entry(3))
    assert spent(tmp_path) == of(3)
    PrivacyLedgerStore(tmp_path).charge(THREE, entry(4, noise=10))


def test_several_mounts_are_charged_all_or_none(tmp_path: Path) -> None:
    """BUDGET-012."""
    ledgers, both = PrivacyLedgerStore(tmp_path), {**THREE, "z": PrivacyBudgetLimit(2, 1e-5)}
    ledgers.charge(both, entry(1))
    with pytest.raises(PrivacyBudgetError, match="dataset 'z'"):
        ledgers.charge(both, entry(2))
    assert spent(tmp_path) == spent(tmp_path, "z") == of(1)


def test_lowered_charge_replaces_the_original(tmp_path: Path) -> None:
    """BUDGET-013."""
    ledgers = PrivacyLedgerStore(tmp_path)
    ledgers.charge(THREE, entry("a", 2))
    ledgers.charge(THREE, entry("b"))
    ledgers.lower_charge(["m"], entry("a", 0))
    assert ledgers.budget("m", THREE["m"]).spent == spent(tmp_path) == of(1)


@pytest.mark.parametrize("shared", [True, False], ids=["threads", "as processes"])
def test_concurrent_charges_never_exceed_the_budget(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, shared: bool
) -> None:
    """BUDGET-012."""
    one, all_have_looked = PrivacyLedgerStore(tmp_path), threading.Barrier(12, timeout=0.2)

    def look_and_linger(mount: str, budget: Budget, cost: Cost) -> None:
        require_budget(mount, budget, cost)
        with suppress(threading.BrokenBarrierError):
            all_have_looked.wait()

    monkeypatch.setattr(
        "roost.proplet.adapters.data.privacy_ledgers.require_budget", look_and_linger
    )

    def tries(name: int) -> bool:
        try:
            (one if shared else PrivacyLedgerStore(tmp_path)).charge(THREE, entry(name))
        except PrivacyBudgetError:
            return False
        return True

    with ThreadPoolExecutor(12) as pool:
        assert sum(pool.map(tries, range(12))) == 3
    assert spent(tmp_path) == of(3)


def test_charge_is_rejected_if_the_ledger_cannot_be_synced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """BUDGET-012."""
    ledgers = PrivacyLedgerStore(tmp_path)
    ledgers.charge(THREE, entry(1))

    def full(_handle: int) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "fsync", full)
    with pytest.raises(PrivacyBudgetError, match=r"cannot record .* cost .*: No space"):
        ledgers.charge(THREE, entry(2))


def test_ledger_recovers_from_a_last_line_truncated_at_any_byte(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A truncated charge was never used, and a truncated correction only overcounts.

    BUDGET-020.
    """
    monkeypatch.setattr(os, "fsync", lambda _handle: None)
    file = PrivacyLedgerStore(tmp_path).file("m")
    spent(tmp_path)
    first = entry("a", 2).to_line()
    for last, whole in ((entry("b").to_line(), 3), (entry("a", 1).to_line(), 1)):
        for cut in range(len(last) + 1):
            for zeros in (b"", b"\0" * 300) if cut < len(last) - 1 else (b"",):
                file.write_bytes(first + last[:cut] + zeros)
                steps = whole if cut >= len(last) - 1 else 2
                assert spent(tmp_path) == of(steps)
                PrivacyLedgerStore(tmp_path).charge({"m": PrivacyBudgetLimit(9, 1e-5)}, entry("c"))
                assert spent(tmp_path) == of(steps + 1)


def test_any_corrupted_byte_marks_the_ledger_as_damaged() -> None:
    """BUDGET-021."""
    content = entry("a").to_line() + entry("b").to_line()
    for at in range(len(content) - len(entry("b").to_line()) - 1):
        changed = content[:at] + bytes([content[at] ^ 1]) + content[at + 1 :]
        assert (
            PrivacyBudgetLedger.read(changed).integrity_problem == "line 1 of its ledger is damaged"
        )
    assert PrivacyBudgetLedger.read(content.replace(b"\n", b"\r\n")).integrity_problem is None


def test_entry_from_a_newer_version_counts_as_damaged() -> None:
    """The entry may record a cost, so it cannot be skipped (BUDGET-021)."""
    text = entry("a").model_dump_json().replace('"v":1', '"v":2').encode()
    assert PrivacyBudgetLedger.read(b"%08x %s\n" % (zlib.crc32(text), text)).damaged == (1,)


def test_restored_ledger_rejects_charges_until_merged(tmp_path: Path) -> None:
    """BUDGET-021."""
    ledgers = PrivacyLedgerStore(tmp_path)
    ledgers.charge(THREE, entry("a", 2))
    ledgers.charge(THREE, entry("b"))
    ledgers.lower_charge(["m"], entry("b", 0))
    ledgers.file("m").with_name("lock").unlink()
    assert not ledgers.budget("m", THREE["m"]).allows(gaussian(100, 1))
    with pytest.raises(PrivacyBudgetError, match=r"from a backup.*`roost data budget`"):
        ledgers.charge(THREE, entry("c", noise=100))
    PrivacyLedgerStore(tmp_path).merge_and_mark_complete(
        "m", [entry("a", 1), entry("b"), entry("c")]
    )
    assert ledgers.budget("m", THREE["m"]).spent == spent(tmp_path) == of(2)


def test_an_epsilon_is_shown_rounded_up() -> None:
    """Rounding down would overstate the privacy guarantee."""
    assert [format_epsilon(each) for each in (0, 2.991, 3.0001, 123456.781)] == [
        "0", "3", "3.01", "123456.79",
    ]  # fmt: skip


SPENDER = """
import itertools, os, sys
from pathlib import Path
from roost.proplet.adapters.data.privacy_ledgers import PrivacyLedgerStore
from tests.proplet.adapters.test_ledgers import PrivacyBudgetLimit, entry

for life in sys.stdin:
    if (child := os.fork()) == 0:
        os.write(1, b"%d\\n" % os.getpid())
        ledgers = PrivacyLedgerStore(Path(sys.argv[1]))
        for number in itertools.count():
            name = f"{life.strip()}-{number}"
            ledgers.charge({"m": PrivacyBudgetLimit(100, 1e-5)}, entry(name, 2, 1000))
            os.write(1, f"{name}\\n".encode())
            ledgers.lower_charge(["m"], entry(name, 1, 1000))
    os.waitpid(child, 0)
    os.write(1, b"dead\\n")
"""


@pytest.mark.system
def test_ledger_keeps_every_granted_charge_across_random_kills(tmp_path: Path) -> None:
    """BUDGET-013."""
    chance, allowed = random.Random(29), set[str]()
    command, root = [sys.executable, "-c", SPENDER, str(tmp_path)], Path(__file__).parents[3]
    pipe = subprocess.PIPE
    with Process(command, cwd=root, stdin=pipe, stdout=pipe, text=True) as lives:
        assert lives.stdin is not None
        assert lives.stdout is not None
        for life in range(30):
            print(life, file=lives.stdin, flush=True)
            pid = int(lives.stdout.readline())
            allowed |= {lives.stdout.readline() for _ in range(chance.randrange(4))}
            sum(range(chance.randrange(200_000)))
            os.kill(pid, signal.SIGKILL)
            allowed |= set(iter(lives.stdout.readline, "dead\n"))
            ledger = PrivacyLedgerStore(tmp_path).read_without_lock("m")
            assert ledger.integrity_problem is None
            assert {each.strip() for each in allowed} <= ledger.entries.keys()
    assert len(allowed) > 30
    assert spent(tmp_path) >= epsilon(gaussian(1000, 1, len(allowed)), 1e-5)
