"""The manager acts on the services and devices that a release stored.

``python -m tests.upgrade.test_manager_state COMMIT`` records each situation with that commit's
code. Never change a recording.
"""

import json
import sys
from pathlib import Path

import pytest

from tests.manager.core.test_input_faults import (
    BROKER_DOWN,
    RUNTIMES,
    STREAM,
    exit_with,
    outcome,
    run,
)
from tests.manager.core.test_late_rollbacks import crash, handle_message
from tests.manager.core.test_problems import start_site
from tests.manager.core.test_service_membership import declare, members, report
from tests.support.releases import call_in_release

from .test_waiting_states import dump, load

FOLDER = Path(__file__).with_name("manager_state")
LIMITATIONS = {"sandbox": "programs run without a sandbox; install bubblewrap"}


def start_service():
    """Return a manager whose stream service runs in version 1 on the devices a, b and c."""
    site = start_site()
    site.add("abc", runtimes=RUNTIMES)
    site.wait(3)
    declare(site, stream=STREAM)
    run(site, 10)
    return site


def complete_update():
    """Update to version 2, which handles a message only on device b."""
    site = start_service()
    declare(site, "2", stream=STREAM)
    run(site, 120)
    handle_message(site, "b")
    return site


def lose_broker_during_update():
    """Start version 2 on the first device, whose local broker then goes down."""
    site = start_service()
    declare(site, "2", stream=STREAM)
    run(site, 5)
    run(site, 5, a=[BROKER_DOWN])
    exit_with(site, "a")
    return site


def report_faults():
    """Let a's answers lack an input, and let b's collection lack one too."""
    site = start_service()
    report(site, "a", progress={"printed": 10, "incomplete_lines": 10})
    fault = {"code": "input_missing", "dataset": "pump", "inputs": ["flow"]}
    site.receive("proplets/b/telemetry", {"input_faults": [fault]})
    return site


def add_limited_device():
    """Add a device that has no sandbox."""
    site = start_site()
    machine = {"sandbox": False, "overlays": True, "file_modes": True, "limitations": LIMITATIONS}
    site.add("a", runtimes=RUNTIMES, machine=machine)
    site.wait(3)
    return site


def write_recording(release):
    situations = {}
    for play in (complete_update, lose_broker_during_update, report_faults, add_limited_device):
        site = play()
        timers = {key: at for key, at in site.timers.items() if key not in site.passing}
        situations[play.__name__] = {
            "at": site.at,
            "timers": timers,
            "states": dump(site.core, site),
        }
    FOLDER.mkdir(exist_ok=True)
    with (FOLDER / f"{release}.json").open("x") as file:
        print(json.dumps(situations), file=file)


@pytest.fixture(params=sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def resume(request):
    """Return a function that starts a manager on the state that a situation left."""

    def start_manager(situation, online=""):
        recorded, site = json.loads(request.param.read_text())[situation.__name__], start_site()
        site.at, site.timers = recorded["at"], recorded["timers"]
        for kind, id_, state in load(site.core, recorded["states"]):
            site.states.setdefault(kind, {})[id_] = state
        site.restart()
        site.connect()
        site.add(online, runtimes=RUNTIMES)
        return site

    return start_manager


def test_a_crashing_device_alone_returns_to_the_stored_fallback(resume):
    """TASK-208. The other devices keep the version, because it has handled a message on one."""
    site = resume(complete_update, "abc")
    site.wait(3)
    crash(site, "a")
    assert members(site) == {"a": "1", "b": "2", "c": "2"}


def test_a_version_that_had_started_when_the_broker_went_down_is_rolled_back(resume):
    """TASK-209."""
    site = resume(lose_broker_during_update, "abc")
    run(site, 30, a=[BROKER_DOWN])
    assert members(site) == {"a": "2", "b": "1", "c": "1"}
    run(site, 90, a=[BROKER_DOWN])
    assert outcome(site) == ("rolled_back", 0)
    assert "a: its local broker went down after" in site.state("s")["update"]["message"]


def test_a_stored_input_fault_is_a_problem_before_the_next_heartbeat(resume):
    """STREAM-042."""
    site = resume(report_faults, "abc")
    site.wait(6)
    assert [(problem.title, problem.text) for problem in site.problems] == [
        ("collection pump on b", "receives no value for flow")
    ]


def test_stored_incomplete_answers_become_a_problem_without_another_report(resume):
    """STREAM-008."""
    site = resume(report_faults, "abc")
    run(site, 610)
    assert site.listed == ["service_input_missing s: answers without some of its inputs on a"]


def test_an_offline_device_is_published_with_its_machines_limitations(resume):
    site = resume(add_limited_device)
    site.wait(120)
    assert site.health("a")["card"]["machine"]["limitations"] == LIMITATIONS


if __name__ == "__main__":
    call_in_release(sys.argv[1], __spec__.name, "write_recording")
