"""The privacy budget guide as printed, with a real broker and a real proplet."""

import json
import os
import re
import subprocess
import sys
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pytest
from roost.proplet.adapters.data.privacy_ledgers import PrivacyLedgerStore
from roost.site.state_dir import StateDir, lock_holder_pid
from roost.train.weights.model_files import write_model

from tests.support.cli import kill_and_wait, up
from tests.support.ports import free_port
from tests.support.tutorial import Page
from tests.support.waiting import DEADLINE_S, wait_until
from tests.train.test_dp_sgd import printed_script

pytestmark = [pytest.mark.system, pytest.mark.slow]

GUIDE = Page("../guides/privacy/differential-privacy.md")
*_, COUNT, LEFT = GUIDE.code("python")
SHELL = GUIDE.commands


@dataclass
class Owner:
    """A device owner on a machine with one proplet."""

    home: Path

    @property
    def state(self) -> Path:
        """The proplet's state folder."""
        return self.home / ".roost/proplets/proplet-1/state"

    def try_run(self, code: str, shell: tuple[str, ...] = ("bash", "-e")) -> tuple[int, str]:
        """Run a command, and return its exit code and output."""
        if os.geteuid() == 0:  # nobody else may read pytest's folders
            code = re.sub(r"program allow \w+", r"\g<0> --user root", code)
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        ended = subprocess.run(
            [*shell, "-c", code], cwd=self.home, env={**os.environ, "PATH": path}, text=True,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=2 * DEADLINE_S, check=False,
        )  # fmt: skip
        return ended.returncode, ended.stdout

    def run(self, code: str) -> str:
        """Run a command that must succeed, and return its output."""
        ended, printed = self.try_run(code)
        assert ended == 0, printed
        return printed

    def kill(self) -> None:
        """Kill the proplet outright; `roost up` starts another."""
        pid = lock_holder_pid(self.state)
        assert pid is not None
        kill_and_wait(pid)


@pytest.fixture
def owner(tmp_path: Path) -> Owner:
    """Return one who has saved the page's program, and set the budget."""
    (tmp_path / "count.py").write_text(COUNT)
    found = Owner(tmp_path)
    found.run(f"roost data digits --proplets 1\n{SHELL['budget']}{SHELL['budget for rounds']}")
    return found


@pytest.fixture
def site(owner: Owner) -> Iterator[None]:
    """Let Roost run there."""
    with up(StateDir.at(owner.home / ".roost"), "--proplets", 1, "--port", free_port()):
        yield


@pytest.mark.usefixtures("site")
def test_spent_budget_survives_a_kill_and_blocks_the_third_task(owner: Owner) -> None:
    """BUDGET-012, BUDGET-023."""
    owner.run(SHELL["spend"])
    owner.kill()
    owner.run(SHELL["spend"])
    code, printed = owner.try_run(SHELL["spend"])
    assert code == 1, printed
    GUIDE.check("spend", printed)
    GUIDE.check("spent", owner.run(SHELL["spent"].strip() + " --dataset patients"))
    assert re.fullmatch(r"2\.48\d+ False\n", owner.try_run(LEFT, (sys.executable,))[1])
    assert "patients: epsilon 2.49 of 3 is spent" in owner.run("roost device list")


@pytest.mark.usefixtures("site")
def test_round_that_exceeds_the_cumulative_budget_is_rejected(owner: Owner) -> None:
    """BUDGET-012."""
    owner.run("roost model init --arch mlp --layers 64,10")
    noise = {"noise": 2.905, "rate": 1, "steps": 1, "clip": 1, "count_noise": 1000,
             "input": "private_model", "delta": 1e-5}  # fmt: skip
    order = f"--hyperparams '{json.dumps({'dp_sgd': noise})}'"
    assert "requires differential privacy; add --epsilon" in owner.try_run("roost round start")[1]
    owner.run(f"roost round start {order}")
    code, printed = owner.try_run(f"roost experiment start --fresh --rounds 5 {order}")
    assert (code, "2 of 5 rounds" in printed) == (1, True), printed
    assert "2.64 is spent, and this task would make it 3.1." in printed


@pytest.mark.thorough
@pytest.mark.usefixtures("site")
def test_budget_is_enforced_for_the_documented_script(owner: Owner) -> None:
    """BUDGET-010."""
    pytest.importorskip("opacus", reason="SKIPPED LOUDLY: `make torch` installs Opacus")
    (owner.home / "train.py").write_text(printed_script())
    zeros = {"0.weight": np.zeros((2, 20), np.float32), "0.bias": np.zeros(2, np.float32)}
    write_model(owner.home / "first", zeros)
    owner.run(
        "roost program allow own --stay -- python -m roost.train train.py\n"
        "roost data allow --on proplet-1 --dataset train --image program:own\n"
        "roost model push first --model own"
    )
    wait_until(lambda: "own" in owner.run("roost device list"), deadline_s=2 * DEADLINE_S)
    start = "roost experiment start --program own --rounds 2"
    # The proplet polls its programs and its policies separately.
    wait_until(lambda: "policy does not allow" not in owner.try_run(f"{start} --dry-run")[1])
    assert "requires differential privacy; add --epsilon" in owner.try_run(start)[1]
    assert "2 of 2 rounds, epsilon 2\n" in owner.run(f"{start} --epsilon 2")
    assert json.loads(owner.run("roost data budget --dataset train --json"))["spent"] == 2
    assert "The largest epsilon that fits is" in owner.try_run(f"{start} --epsilon 3 --fresh")[1]


@pytest.mark.thorough
@pytest.mark.usefixtures("site")
def test_killed_runs_are_charged_until_the_budget_stops_retries(owner: Owner) -> None:
    """BUDGET-013."""
    reads = "    os.system('printf x >> ~/reads; sleep 600')\n"
    (owner.home / "count.py").write_text(COUNT + reads)
    ended: list[tuple[int, str]] = []
    order = threading.Thread(target=lambda: ended.append(owner.try_run(SHELL["spend"])))
    order.start()

    def read() -> int:
        return sum(each.stat().st_size for each in owner.state.glob("programs/homes/*/*/reads"))

    for runs in (1, 2):
        wait_until(lambda runs=runs: read() == runs, deadline_s=2 * DEADLINE_S)
        owner.kill()
        assert len(PrivacyLedgerStore(owner.state).read_without_lock("patients").entries) == runs
    order.join()
    assert read() == 2, ended
    GUIDE.check("spend", ended[0][1])
