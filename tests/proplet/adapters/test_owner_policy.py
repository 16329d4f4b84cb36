"""An owner's settings and named partners, from the rules file to the program and the sum."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from roost.agent.effects import SendOutputs
from roost.proplet.adapters.data.program_policy import compute_task_digest
from roost.proplet.adapters.executor import Executor, _permitted_progress
from roost.proplet.core.data_grants import DataAccessGrant
from roost.proplet.core.data_guard import DataGuard
from roost.proplet.guest import ModuleCache
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskSpec
from roost.protocol.task.secure_sum.sums import PartHead
from roost.sums.partners import format_partner

from tests.proplet import guests, programs

from .test_budgets import BUDGET, BudgetedDevice
from .test_sum_only_data import NUMBERS, REFUSED, SECRET, Device, observable_output

SETTINGS = "settings = { least = 5, names = ['a'] }"
POLICY = [{"least": 5, "names": ["a"]}]
PLAIN = [{"file": "answer", "topic": "out"}]
FORGED = {"ROOST_POLICY": "[]", "ROOST_COST": "tell", "PROPLET_ID": "other"}
PRINT_ENV = (
    "import json; env = json.load(open(os.environ['ROOST_TASK']))['env']\n"
    "print(json.dumps([env, os.environ.get('ROOST_POLICY')]))"
)


@pytest.fixture
def device(tmp_path: Path, modules: ModuleCache) -> Device:
    made = Device(tmp_path, modules)
    made.executor = replace(
        made.executor,
        record_egress=made.noted.append,
        check_partners=made.sums["p1"].reject_missing_partners,
    )
    return made


def received(device: Device) -> tuple[dict[str, str], str | None]:
    """Return the task's environment as the program sees it, and its own `ROOST_POLICY`."""
    assert device.run(PRINT_ENV, outputs=PLAIN, env=FORGED).reason is None
    return tuple(json.loads(device.transport.sent[-1].payload))


def test_a_request_cannot_set_or_replace_the_settings(device: Device) -> None:
    """GUEST-051, GUEST-052, GUEST-055."""
    device.rule("")
    guarded = {"ROOST_REPORTS": "0", "ROOST_GUARDED": "1"}
    assert received(device) == ({"PROPLET_ID": "other", **guarded}, None)
    second = "[[allow]]\nmount = 'attic'\nimages = ['*']\ntopics = []\nsettings = { b = true }"
    device.rule(f"{SETTINGS}\n{second}")
    env, variable = received(device)
    assert env == {"ROOST_POLICY": variable, "PROPLET_ID": "p", **guarded}
    assert json.loads(variable) == [*POLICY, {"b": True}]


def test_settings_apply_under_an_alias(device: Device) -> None:
    """GUEST-051, GUEST-054."""
    (device.data / "loft").symlink_to("attic")
    (device.data / "cellar").mkdir()
    device.rule(SETTINGS)
    command = [*programs.PYTHON, "import os; print(os.environ['ROOST_POLICY'])"]
    programs.allow(device.folder, x=programs.entry(device.folder, command))
    assert device.launch("program:x", mounts=["loft"], outputs=PLAIN).reason is None
    assert json.loads(device.transport.sent[-1].payload) == POLICY
    mounts = device.executor.mounts
    announced = mounts.announce(mounts.find()).policies
    assert {name: [policy.settings for policy in found] for name, found in announced.items()} == {
        "attic": POLICY,
        "loft": POLICY,
    }


def test_unisolated_program_receives_settings_without_requesting_the_mount(device: Device) -> None:
    """The program could reach the data anyway (GUEST-051)."""
    device.rule(SETTINGS)
    command = [*programs.PYTHON, "import os; print(os.environ['ROOST_POLICY'])"]
    programs.allow(device.folder, x=programs.entry(device.folder, command, network=True))
    assert device.launch("program:x", mounts=[], outputs=PLAIN).reason is None
    assert json.loads(device.transport.sent[-1].payload) == POLICY


def test_a_warm_process_does_not_keep_earlier_settings(device: Device) -> None:
    """GUEST-051."""
    script = """
import socket
control = socket.socket(fileno=int(os.environ['ROOST_CONTROL']))
lines = control.makefile()
while True:
    print(os.getpid(), os.environ['ROOST_POLICY'], flush=True)
    control.sendall(b'{"done": true}\\n')
    if not lines.readline():
        break
"""
    try:
        for least in (1, 1, 2):
            device.rule(f"settings = {{ least = {least} }}")
            assert device.run(script, allowed={"stay": True}, outputs=PLAIN).reason is None
    finally:
        device.executor.runtimes.program.warm_pool.evict_stale({})
    first, again, changed = (message.payload for message in device.transport.sent)
    assert (again, changed.split()[1]) == (first, b'[{"least":2}]')


def test_outputs_are_withheld_if_settings_changed_during_the_run(
    device: Device, monkeypatch: pytest.MonkeyPatch
) -> None:
    """GUEST-052."""
    execute = device.executor.execute

    def then_tighten(_self: Executor, effect: Any) -> Any:
        events = list(execute(effect))
        device.rule(f"sum_of = 3\n{SETTINGS}")
        return events

    monkeypatch.setattr(Executor, "execute", then_tighten)
    assert "changed after this task started" in device.run("print(1)").message
    assert device.transport.sent == []


def test_the_reason_for_a_refusal_reaches_only_the_owner(device: Device) -> None:
    """GUEST-053, SUM-034."""
    script = "print('error: only', found, 'rows', file=sys.stderr); sys.exit(77)"
    outcome, seen = observable_output(device, script, requested_by="alice")
    assert outcome.reason is REFUSED
    assert "`roost data sent`" in outcome.message
    assert not [place for place, text in seen.items() if SECRET in text]
    [entry] = device.noted
    assert (entry.what, entry.program, entry.requested_by) == ("refusal", "program:x", "alice")
    assert entry.reason == f"only {SECRET} rows"


def test_exit_code_77_is_a_refusal_only_on_guarded_data(device: Device) -> None:
    """GUEST-053."""
    digest = device.transport.offer("ops", guests.build(guests.exits(77)))
    device.rule("", images=(f"sha256:{digest}",))
    assert device.launch(f"blob:ops/{digest}", outputs=[]).reason is REFUSED
    unguarded = device.launch(f"blob:ops/{digest}", mounts=[], outputs=[])
    assert (unguarded.reason, unguarded.exit_code) == (FailureReason.EXIT_CODE, 77)


def test_cost_query_receives_settings_and_refusal_charges_no_budget(
    tmp_path: Path, modules: ModuleCache
) -> None:
    """GUEST-051, GUEST-053."""
    device = BudgetedDevice(tmp_path, modules)
    device.executor = replace(device.executor, record_egress=device.noted.append)
    device.rule(f"{SETTINGS}\n{BUDGET}")
    refuse = "print(os.environ['ROOST_POLICY'], file=sys.stderr); sys.exit(77)"
    outcome = device.run(asked=refuse)
    assert "refused the task" in outcome.message
    assert json.loads(device.noted[-1].reason) == POLICY
    assert device.steps == []


def name_partners(device: Device, *partners: str) -> None:
    device.rule(f"sum_of = 3\npartners = {list(partners)}")


def partner(device: Device, name: str) -> str:
    return format_partner(name, device.sums[name].keys.public.sign)


def test_a_masked_input_is_bound_to_the_partners(device: Device) -> None:
    """SUM-034, SUM-070, SUM-073."""
    name_partners(device, partner(device, "p1"), partner(device, "p2"))
    assert device.run("print(1)", requested_by="alice").reason is None
    [part] = device.transport.sent
    assert PartHead.decode(part.payload.partition(b"\n")[0]).partners.keys() == {"p2"}
    [entry] = device.noted
    assert (entry.others, entry.partners, entry.requested_by) == (["p2", "p3"], ["p2"], "alice")


@pytest.mark.parametrize(
    ("name", "message"), [("p4", "requires the partner p4"), ("p2", "p2 does not have the key")]
)
def test_a_missing_partner_is_refused_before_the_program_runs(
    device: Device, name: str, message: str
) -> None:
    """SUM-071."""
    name_partners(device, f"{name}:{'0' * 32}")
    outcome = device.run("print(1)")
    assert (outcome.reason, device.posted, device.transport.sent) == (REFUSED, [], [])
    assert message in outcome.message
    assert message in device.noted[-1].reason


def test_partners_are_checked_again_if_the_plan_was_late(device: Device) -> None:
    """SUM-071."""
    name_partners(device, f"p4:{'0' * 32}")
    plan = device.transport.topics.pop("tasks/sums/s/plan")
    device.on_post = lambda _event: device.transport.topics.update({"tasks/sums/s/plan": plan})
    assert "requires the partner p4" in device.run("print(1)").message
    assert (bool(device.posted), device.transport.sent) == (True, [])


def test_partner_checks_depend_on_the_task_digest(device: Device) -> None:
    """SUM-072."""
    digest = device.transport.offer("ops", guests.prints("1"))
    text = f"sum_of = 3\npartners = ['{partner(device, 'p2')}']"
    device.rule(text, images=(f"sha256:{digest}",))
    effect = device.run_effect(guests.prints("1"), mounts=["attic"], outputs=[NUMBERS])
    [ended] = device.executor.execute(effect)
    assert ended.access.task_digest == compute_task_digest(effect.spec, digest, device.folder, "p")
    checks = []
    for access in (ended.access, replace(ended.access, task_digest="other")):
        device.executor.execute(effect)
        (device.folders.attempt("t:1", 2).root / "sum/part").unlink(missing_ok=True)
        (device.folder / "p1/used").unlink(missing_ok=True)
        device.outputs.send(SendOutputs("t:1", 2, effect.spec, effect.until, access))
        checks.append(
            PartHead.decode(device.transport.sent[-1].payload.partition(b"\n")[0]).partners
        )
    assert checks[0] != checks[1]


def test_the_task_digest_covers_all_but_the_device_id(tmp_path: Path) -> None:
    """SUM-072."""

    def digest(device: str = "a", program: str = "g", content: str = "q", **changes: Any) -> str:
        (tmp_path / "query").write_text(content)
        fields = {
            "image": "file:g",
            "inputs": [{"name": "query", "topic": "t"}],
            "env": {"PROPLET_ID": device, "N": "a"},
            "outputs": [NUMBERS],
            **changes,
        }
        spec = TaskSpec.model_validate_json(json.dumps(fields))
        return compute_task_digest(spec, program, tmp_path, device)

    assert digest("a") == digest("b")
    different = [
        digest(),
        digest(program="h"),
        digest(content="r"),
        digest(args=["x"]),
        digest(env={"PROPLET_ID": "b", "N": "a"}),
        digest(mounts=["m"]),
        digest(outputs=[{**NUMBERS, "file": "f"}]),
    ]
    assert len(set(different)) == len(different)


def test_only_the_provenance_of_an_allowed_program_leaves_a_secure_sum() -> None:
    """CODE-003, CODE-004."""
    sent, project = [], f"program:{'a' * 64}"
    send = _permitted_progress(project, DataGuard(summed=True), sent.append)
    for progress in ({"loss": 1}, {"loss": 1, "provenance": {}}, {"provenance": {}}):
        send(progress)
    assert sent == [{"provenance": {}}]
    guarded = DataGuard({"attic": (DataAccessGrant("attic", frozenset("*"), ()),)}, summed=True)
    assert _permitted_progress(project, guarded, sent.append) is None
    assert _permitted_progress("file:guest.wasm", DataGuard(summed=True), sent.append) is None
