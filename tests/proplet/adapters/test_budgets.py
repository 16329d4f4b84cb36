"""What has a budget leaves the device only as far as it is counted."""

import json
import threading
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from roost.agent.effects import SendOutputs
from roost.agent.task import DataAccess
from roost.proplet.adapters.data import budget_enforcement
from roost.proplet.adapters.data.privacy_budget_watcher import PrivacyBudgetWatcher
from roost.proplet.adapters.data.privacy_ledgers import PrivacyLedgerStore
from roost.proplet.core.data_grants import (
    DataAccessGrant,
    InvalidRulesError,
    PrivacyBudgetLimit,
    read_grants,
)
from roost.proplet.core.events import PrivacyBudgetsReported
from roost.proplet.core.mount_rules import MountRules
from roost.proplet.core.states import ConnectionState
from roost.proplet.file_names import RULES_FILE_NAME
from roost.proplet.guest import ModuleCache, Stopper
from roost.proplet.runtimes.program.runtime import Program
from roost.proplet.runtimes.program.sandbox import find_bubblewrap
from roost.protocol.task.accounting import gaussian
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.report import FailureReason
from roost.protocol.task.services.health import HealthCheck

from tests.proplet import guests, programs

from .test_executor import NOW
from .test_sum_only_data import NUMBERS, REFUSED, SECRET, SHORT, Device, observable_output

BUDGET = "[[budget]]\nmount = 'attic'\nepsilon = 3\ndelta = 1e-5\n"
ANSWER = {"file": "answer", "topic": "out"}
PROGRAM = """
import json, os, sys
DATA, OUT = os.environ['ROOST_DATA'], os.environ['ROOST_OUT']
def write(name, text): open(OUT + '/' + name, 'w').write(text)
def cost(steps=1):
    write('cost', json.dumps(dict(gaussian=[dict(noise=2.905, rate=1, steps=steps)])))
if json.load(open(os.environ['ROOST_TASK']))['env']['ROOST_COST'] == 'ask':
    {asked}
    sys.exit()
found = open(DATA + '/attic/x').read()
{script}
"""
WORKS = "cost(); write('answer', 'noise')"


class BudgetedDevice(Device):
    """A device whose attic has a budget of three such tasks."""

    def __init__(self, folder: Path, modules: ModuleCache) -> None:
        super().__init__(folder, modules)
        self.rule(f"reports = true\n{BUDGET}")
        self.ledgers = PrivacyLedgerStore(folder / "state")
        mounts = replace(self.executor.mounts, ledgers=self.ledgers)
        self.executor = replace(self.executor, mounts=mounts)

    def run(self, script: str = WORKS, *, allowed: Any = None, **spec: Any) -> AttemptOutcome:
        """Let the allowed program do something; ``asked`` is what it does without data."""
        text = PROGRAM.format(asked=spec.pop("asked", "cost()"), script=script)
        entry = programs.entry(self.folder, [*programs.PYTHON, text], **(allowed or {}))
        programs.allow(self.folder, x=entry)
        return self.launch("program:x", **{"outputs": [ANSWER], **spec})

    @property
    def steps(self) -> list[int]:
        """What is counted for each run."""
        entries = self.ledgers.read_without_lock("attic").entries.values()
        return [sum(part.steps for part in each.cost.gaussian) for each in entries]


@pytest.fixture
def device(tmp_path: Path, modules: ModuleCache) -> BudgetedDevice:
    """Return such a device."""
    return BudgetedDevice(tmp_path, modules)


def test_budget_applies_to_all_grants_of_a_mount_and_drops_wildcard_and_reports() -> None:
    """A budget without an allow entry grants no access (BUDGET-001, BUDGET-002)."""
    entry = "[[allow]]\nmount = '{}'\nimages = ['*', 'program:x']\ntopics = []\nreports = true\n"
    limit, named = PrivacyBudgetLimit(3, 1e-5), frozenset({"program:x"})
    grants = read_grants("m", (entry.format("attic") + BUDGET + entry.format("b")).encode())
    assert grants == (
        DataAccessGrant("attic", named, (), budget=limit),
        DataAccessGrant("b", named | {"*"}, (), reports=True),
    )  # fmt: skip
    assert MountRules(grants).restricted_mounts_for("program:x") == {"attic"}
    assert read_grants("m", BUDGET.encode()) == (
        DataAccessGrant("attic", frozenset(), (), budget=limit),
    )


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (BUDGET * 2, "m:5: dataset 'attic' already has a budget"),
        (BUDGET.replace("= 3", "= nan"), "m:3: 'epsilon' must be a number from 0.01 to 100"),
        (BUDGET.replace("= 3", "= '3'"), "m:3: 'epsilon' must be"),
        (BUDGET.replace("= 3", "= true"), "m:3: 'epsilon' must be"),
        (BUDGET.replace("1e-5", "1"), "m:4: 'delta' must be a number from 1e-15 to 0.01"),
        (BUDGET.replace("delta", "gamma"), "unknown key 'gamma'.*'delta' must be"),
        (BUDGET.replace("[[budget]]", "[budget]"), r"m:1: 'budget' must be .* \[\[budget\]\]"),
    ],
)
def test_invalid_budget_is_rejected_with_its_line(text: str, why: str) -> None:
    """BUDGET-001."""
    with pytest.raises(InvalidRulesError, match=why):
        read_grants("m", text.encode())


def test_budgeted_run_has_no_checkpoint(device: BudgetedDevice) -> None:
    """Each run is charged only for its own work, so it must not inherit state (GUEST-072)."""
    assert device.run(f"assert not os.environ['ROOST_CHECKPOINT']; {WORKS}").reason is None


def test_task_exceeding_the_budget_is_rejected_before_reading_data(device: BudgetedDevice) -> None:
    """Changing the data does not reset the budget (BUDGET-012, BUDGET-020)."""
    for rows in "abc":
        (device.data / "attic/x").write_text(rows)
        assert device.run(inputs=[{"name": "i", "text": "both runs get it"}]).reason is None
    refused = device.run("open(os.environ['HOME'] + '/ran', 'w')")
    assert refused.reason is REFUSED
    assert refused.report(1, "b1").message_code == "budget_exceeded"
    assert "2.64 is spent, and this task would make it 3.1" in refused.message
    assert not list(device.folder.rglob("ran"))
    assert [each.payload for each in device.transport.sent] == [b"noise"] * 3


def test_cost_query_gets_inputs_but_no_data(device: BudgetedDevice) -> None:
    """The request cannot override `ROOST_COST` (BUDGET-010)."""
    has_input = "assert open(os.environ['ROOST_IN'] + '/i').read() == 'x'"
    outcome = device.run(
        f"{has_input}; {WORKS}",
        asked=f"{has_input}; assert not os.path.exists(DATA + '/attic'); cost()",
        inputs=[{"name": "i", "text": "x"}],
        env={"ROOST_COST": "tell"},
    )
    assert outcome.reason is None


@pytest.mark.parametrize(
    ("asked", "why"),
    [
        ("pass", "it wrote no output 'cost'"),
        ("cost(); sys.exit('error: this order adds no noise')", "cost: this order adds no noise"),
        ("write('cost', '{}')", "field 'gaussian' is missing"),
        ("os.symlink('/etc/hostname', OUT + '/cost')", "it wrote no output 'cost'"),
    ],
)
def test_program_that_declares_no_cost_is_denied_data(
    device: BudgetedDevice, asked: str, why: str
) -> None:
    """BUDGET-010, BUDGET-011."""
    refused = device.run(asked=asked)
    assert (refused.reason, device.steps) == (REFUSED, [])
    # Without a sandbox it could have kept something of the data, to say it now.
    assert (why in refused.message) == (find_bubblewrap() is not None)


def test_wasm_guest_must_also_declare_its_cost(device: BudgetedDevice) -> None:
    """BUDGET-010."""
    said = json.dumps({"gaussian": [{"noise": 5, "rate": 1, "steps": 2}]})
    name = "(i32.const 1024) (i32.const 4)"
    opened = f"(call $open (i32.const 3) {name} {guests.CREATE} {guests.WRITE})"
    tells = guests.build(
        f"(drop (call $write {opened} (i32.const 1028) (i32.const {len(said)})))", f"cost{said}"
    )
    digests = [device.transport.offer("ops", each) for each in (tells, guests.prints("hi"))]
    device.rule(BUDGET, images=tuple(f"sha256:{each}" for each in digests))
    outputs = [{"file": "cost", "topic": "out"}]
    ended = [device.launch(f"blob:ops/{each}", outputs=outputs).reason for each in digests]
    assert (ended, device.steps) == ([None, REFUSED], [2])


@pytest.mark.parametrize(
    ("script", "reason", "steps"),
    [
        (WORKS, None, 1),
        ("cost(0); sys.exit(1)", FailureReason.EXIT_CODE, 0),
        ("sys.exit(1)", FailureReason.EXIT_CODE, 2),
        ("cost(0); os.kill(os.getpid(), 9)", FailureReason.EXIT_CODE, 2),
        ("cost(0); print('x' * 2**21)", FailureReason.STDOUT_LIMIT, 2),
        ("cost(3); write('answer', found)", REFUSED, 2),
        ("write('answer', found)", REFUSED, 2),
        ("write('cost', json.dumps({found: 1})); write('answer', found)", REFUSED, 2),
    ],
)
def test_lower_actual_cost_is_charged_and_higher_cost_blocks_outputs(
    device: BudgetedDevice, script: str, reason: Any, steps: int
) -> None:
    """BUDGET-013."""
    outcome = device.run(script, asked="cost(2)", limits={"stdout_mb": 1})
    assert (outcome.reason, device.steps) == (reason, [steps])
    assert len(device.transport.sent) == (reason is None)
    assert SECRET not in repr(outcome)


WAYS = {
    "standard output for a missing file": "cost(); print(found)",
    "standard error": f"{WORKS}; sys.stderr.write(found)",
    "progress": f"{WORKS}; print(json.dumps(dict(step=found, warnings=[found])))",
    "an error's text": "raise ValueError(found)",
    "an exit code": "sys.exit(int(found) % 256)",
    "a size": f"{WORKS}; write('big', 'x' * int(found))",
    "a link for its outputs": "os.rmdir(OUT); os.symlink(found, OUT)",
}


@pytest.mark.parametrize("way", WAYS)
def test_only_outputs_leave_the_device_even_if_reports_are_allowed(
    device: BudgetedDevice, way: str
) -> None:
    """BUDGET-003."""
    outcome, seen = observable_output(device, WAYS[way])
    assert device.steps == [1]
    assert not [place for place, text in seen.items() if SHORT in text]
    assert outcome.exit_code in (0, None)


@pytest.mark.parametrize(
    "spec",
    [{"outputs": []}, {"outputs": [], "restart": "always"},
     {"stream": {"topics": ["a"], "to": "b"}}],
)  # fmt: skip
def test_streams_services_and_health_checks_are_denied_budgeted_mounts(
    device: BudgetedDevice, spec: Any
) -> None:
    """BUDGET-003."""
    assert "streams and services are not allowed" in device.run(**spec).message
    device.run(allowed={"mounts": ["attic"]})
    check = HealthCheck(interval_s=5, program="program:x")
    error = device.executor._run_health_check(
        check, Mock(), programs.run_request(device.folder), Stopper()
    )
    assert "has a privacy budget" in (error or "")


def test_outputs_created_before_the_budget_are_not_resent(device: BudgetedDevice) -> None:
    """BUDGET-003."""
    device.run()
    spec = device.run_effect(b"", mounts=["attic"], outputs=[ANSWER]).spec
    wish = SendOutputs("t:1", 2, spec, NOW + 60, DataAccess(("attic",), "program:x"))
    [sent] = device.outputs.send(wish)
    assert "budget after this task started" in sent.refused.message
    assert len(device.transport.sent) == 1


def test_secure_sum_contribution_is_charged_to_the_budget(device: BudgetedDevice) -> None:
    device.rule(f"sum_of = 3\n{BUDGET}")
    assert device.run().reason is REFUSED
    assert device.run("cost(); write('numbers', '7')", outputs=[NUMBERS]).reason is None
    assert device.steps == [1]


def test_wildcard_images_and_task_supplied_scripts_are_denied(device: BudgetedDevice) -> None:
    """BUDGET-002."""
    assert "task-supplied scripts" in device.run(allowed={"script": True}).message
    device.rule(BUDGET, images=("*",))
    assert "may not be read by program:x" in device.run().message
    assert device.steps == []


@pytest.mark.parametrize("place", ["attic", "attic/inner", "."])
def test_symlinked_mount_overlapping_a_budgeted_folder_is_charged(
    device: BudgetedDevice, place: str
) -> None:
    """BUDGET-004."""
    (device.data / "attic/inner").mkdir()
    (device.data / "other").symlink_to(device.data / place)
    device.run(mounts=["other"])
    assert device.steps == [1]


def test_unsandboxed_program_is_subject_to_the_budget_without_mounts(
    device: BudgetedDevice,
) -> None:
    """Its error text is withheld because it may have stored private data (BUDGET-004)."""
    refused = device.run(asked=f"sys.exit('{SECRET}')", mounts=[], allowed={"network": True})
    assert refused.reason is REFUSED
    assert SECRET not in refused.message


def test_concurrent_tasks_cannot_overspend_the_budget(device: BudgetedDevice) -> None:
    """Either task would fit on its own (BUDGET-012)."""
    device.run(WORKS.replace("cost()", "cost(2)"), asked="cost(2)")
    device.ledgers.reset("attic")
    executor = replace(device.executor, slots=threading.Semaphore(2))
    order = device.run_effect(b"", mounts=["attic"], outputs=[ANSWER])
    order = replace(order, spec=order.spec.model_copy(update={"image": "program:x"}))
    ended: list[Any] = []
    both = [
        threading.Thread(target=lambda o: ended.extend(executor.execute(o)), args=(each,))
        for each in (replace(order, task_id="a"), replace(order, task_id="b"))
    ]
    for each in both:
        each.start()
    for each in both:
        each.join()
    assert ({each.outcome.reason for each in ended}, device.steps) == ({None, REFUSED}, [2])


def test_presence_reports_the_spent_budget_after_a_charge(device: BudgetedDevice) -> None:
    """BUDGET-023."""
    news: list[PrivacyBudgetsReported] = []
    PrivacyBudgetWatcher(device.executor.mounts, 3600, lambda: NOW, news.append).poll()
    device.run(WORKS.replace("cost()", "cost(2)"), asked="cost(2)")
    card = Presence(proplet_id="p", status=PresenceStatus.ONLINE, boot_id="b")
    before, after = (
        Presence.decode(ConnectionState().updated_with(each).fill_presence(card).encode()).budgets[
            "attic"
        ]
        for each in news
    )
    assert (before.epsilon, before.spent, round(after.spent, 1)) == (3, 0, 2.1)
    assert [after.allows(gaussian(2.905, 1, steps)) for steps in (1, 2)] == [True, False]
    (device.data / RULES_FILE_NAME).write_text("")
    assert device.executor.mounts.budgets() == {}


def test_time_for_the_estimate_counts_toward_the_deadline(device, monkeypatch) -> None:
    """PROJ-083: under a wrapper, that time includes a queue."""
    clock = Mock(monotonic=Mock(side_effect=[0.0, 25.0]), time=lambda: NOW)
    monkeypatch.setattr(budget_enforcement, "time", clock)
    left_s, run = [], Program.run

    def record(program, request, *args):
        left_s.append(request.left_s)
        return run(program, request, *args)

    monkeypatch.setattr(Program, "run", record)
    assert device.run().reason is None
    assert left_s[0] - left_s[1] == 25
