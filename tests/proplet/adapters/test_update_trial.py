"""A release on trial must run the services and programs that ran before (RELEASE-010)."""

import itertools
import threading
from contextlib import closing
from dataclasses import replace

import pytest
from roost.agent.task import HeldTask, Phase
from roost.chassis.storage.store import Store
from roost.proplet.adapters.update_program_check import ProgramRegressionCheck
from roost.proplet.adapters.update_service_check import (
    STARTING_S,
    STEADY_S,
    ServiceRegressionCheck,
    ServiceSnapshot,
    read_services,
)
from roost.proplet.adapters.update_trial import PostUpdateHealthCheck
from roost.proplet.core.migrations import TASK
from roost.proplet.runtimes.program.config import ProgramEntry
from roost.proplet.runtimes.program.permission_hints import permission_hint
from roost.proplet.runtimes.program.runtime import Program
from roost.protocol.task.services.health import ServiceStatus
from roost.updater.record import UpdateRecord
from roost.updater.release_store import ReleaseStore

from tests.proplet.programs import allow, entry, runtime
from tests.support.waiting import DEADLINE_S

RUNNING = ServiceSnapshot(attempt=1, is_running=True)
HEALTHY = replace(RUNNING, health="healthy")
BROKEN = ServiceSnapshot(attempt=1, is_running=False, restarts=3, reason="internal: no")


def verdict(before, *observations):
    """Observe a service every STEADY_S seconds; None stands for one that was cancelled."""
    check = ServiceRegressionCheck({"s": before})
    for n, service in enumerate(observations):
        check.observe({} if service is None else {"s": service}, n * STEADY_S)
    return "failed" if check.failure else "waiting" if check.waiting_for else "passed"


STARTING = replace(RUNNING, health="starting")


@pytest.mark.parametrize(
    ("before", "observations", "expected"),
    [
        (RUNNING, [RUNNING], "waiting"),
        (RUNNING, [RUNNING, RUNNING], "passed"),
        (RUNNING, [RUNNING, replace(RUNNING, restarts=1)], "waiting"),
        (RUNNING, [replace(RUNNING, restarts=1)] * 2, "passed"),
        (RUNNING, [BROKEN], "failed"),
        (RUNNING, [None], "passed"),
        (RUNNING, [replace(BROKEN, attempt=2)], "passed"),
        (HEALTHY, [replace(RUNNING, health="unhealthy")] * 3, "waiting"),
        (HEALTHY, [STARTING] * 3, "waiting"),
        (HEALTHY, [STARTING] * int(STARTING_S / STEADY_S + 1), "passed"),
        (HEALTHY, [STARTING, HEALTHY], "passed"),
        (replace(RUNNING, is_running=False), [BROKEN], "passed"),
        (replace(RUNNING, health="unhealthy"), [BROKEN], "passed"),
        (replace(RUNNING, quick_exits=4, reason=BROKEN.reason), [BROKEN], "passed"),
        (replace(RUNNING, quick_exits=4, reason="exit_code: 3"), [BROKEN], "failed"),
    ],
)
def test_only_services_that_worked_must_work_again(before, observations, expected):
    assert verdict(before, *observations) == expected


def store(updates, **tasks):
    with closing(Store(updates.state, {TASK: HeldTask}, ())) as state, state:
        for name, restarts in tasks.items():
            service = ServiceStatus(restarts=restarts)
            message = f"started again 4 s after its last end: {name} is broken"
            held = HeldTask(name, 1, Phase.RUNNING, 0.0, service=service, said=message)
            state.put((TASK, name), held)


@pytest.mark.parametrize("restarts", [0, 3])
def test_the_trial_compares_with_the_state_that_the_previous_release_left(tmp_path, restarts):
    updates, restarted = (
        ReleaseStore(tmp_path / "updates", tmp_path / "state.sqlite"),
        threading.Event(),
    )
    updates.write(UpdateRecord().with_switch("new", "u:1").with_switch_applied(0.0, "boot"))
    store(updates, camera=0)
    updates.save_state(None)
    store(updates, camera=restarts, added=9)
    trial = PostUpdateHealthCheck(
        updates, lambda: True, None, restarted.set, joined_s=0.0, poll_s=0.0,
        clock=itertools.count().__next__,
    )  # fmt: skip
    trial.start()
    trial.thread.join(DEADLINE_S)
    record = updates.read()
    assert (record.trial, restarted.is_set()) == (None, restarts > 0)
    if restarts:
        assert record.switch.to is None
        assert (
            record.failure.why == "new broke the service camera, which ran before: camera is broken"
        )


@pytest.fixture
def check(tmp_path):
    """A device with a program that works and one whose folder is gone."""
    works = entry(tmp_path, ["/bin/sh", "-c", "exit 1"])
    allow(tmp_path, gone=works.model_copy(update={"folder": "/no/such/folder"}), works=works)
    return ProgramRegressionCheck(runtime(tmp_path), tmp_path / "baseline.json")


@pytest.mark.system
@pytest.mark.parametrize(
    ("has_baseline", "error", "fails"),
    [
        (True, None, False),
        (False, None, False),
        (True, AttributeError, True),
        (False, AttributeError, True),
        (True, OSError, True),
        (False, OSError, False),
    ],
)
def test_programs_that_started_must_start_again(check, monkeypatch, has_baseline, error, fails):
    check.record_baseline("u:1" if has_baseline else "u:0")

    def broken(*_args):
        raise error

    if error is not None:
        monkeypatch.setattr(Program, "command", broken)
    assert (check.failure("u:1") is not None) == fails


@pytest.mark.parametrize(
    ("stored", "error_line", "own_user"),
    [
        ("it may change only what `roost program allow` names with --write", "Read-only", False),
        (
            (
                "it may change files only if `roost program allow` names their owner with --user, "
                "and them with --write"
            ),
            "Read-only",
            True,
        ),
        ("it reaches the network only if `roost program allow` has --network", "Network", False),
        (
            (
                "if it is there: a program sees its folder, and what `roost program allow` names "
                "with --read"
            ),
            "No such",
            False,
        ),
    ],
)
def test_an_exit_reason_of_an_earlier_release_is_read_in_the_current_wording(
    tmp_path, stored, error_line, own_user
):
    """Otherwise a service that was already failing would cause a rollback."""
    errors = ("Read-only file system", "Network is unreachable", "No such file or directory")
    error = next(text for text in errors if text.startswith(error_line))
    program = ProgramEntry(command=("/bin/true",), folder=str(tmp_path))
    hint = permission_hint(error, program, sandboxed=True, own_user=own_user)
    file, message = tmp_path / "state.sqlite", f"exit_code: {error} ({stored})"
    with closing(Store(file, {TASK: HeldTask}, ())) as state, state:
        held = HeldTask("s", 1, Phase.RUNNING, 0.0, service=ServiceStatus(), said=message)
        state.put((TASK, "s"), held)
    assert read_services(file)["s"].reason == f"exit_code: {error} ({hint})"
