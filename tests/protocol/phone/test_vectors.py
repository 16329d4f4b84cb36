"""The shared vectors: Python runs all of them, JavaScript those that are a phone's own."""

import json
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
from roost.protocol.phone import messages
from roost.protocol.phone.readiness_policy import Readiness, SensorState, decide_readiness
from roost.protocol.phone.topics import TOPICS
from roost.wire.message import Message
from roost.wire.refusal import RejectedError

from tests.support.waiting import DEADLINE_S

ROOT = Path(__file__).parents[3]
VECTORS = ROOT / "specs" / "vectors" / "phone"
WEB = ROOT / "web" / "phone"
POLICY = json.loads((VECTORS / "policy.json").read_text())["cases"]
SHOWN = json.loads((VECTORS / "policy.json").read_text())["shown"]
MESSAGES = json.loads((VECTORS / "messages.json").read_text())


def named(cases: list[dict[str, Any]]) -> list[Any]:
    """Return cases as parameters with readable names."""
    return [
        pytest.param(each, id=f"{each.get('message', 'policy')}: {each['name']}") for each in cases
    ]


def kind_of(case: dict[str, Any]) -> type[Message]:
    """Return the message that a case is about."""
    kind: type[Message] = getattr(messages, case["message"])
    return kind


@pytest.mark.parametrize("case", named(POLICY))
def test_readiness_policy_matches_the_vectors(case: dict[str, Any]) -> None:
    """PHONE-002, PHONE-020, PHONE-022, PHONE-023, PHONE-024, PHONE-025, PHONE-027, PHONE-109."""
    senses, verdict = SensorState(), decide_readiness(SensorState(), 0, low=False)
    for step in case["steps"]:
        at = step["at_ms"] / 1000
        reading = messages.Reading.model_validate(step.get("reading", {}))
        senses = senses.with_reading(reading, at)
        verdict = decide_readiness(senses, at, low=verdict.low)
        assert (verdict.readiness.value, verdict.why.value) == (step["readiness"], step["why"])
        paused = verdict.readiness is Readiness.PAUSED
        assert verdict.pause == (verdict.why.value if paused else None)


@pytest.mark.parametrize("case", named(MESSAGES["taken"]))
def test_valid_message_vectors_round_trip(case: dict[str, Any]) -> None:
    """PHONE-001, PHONE-002."""
    kind = kind_of(case)
    message = kind.decode(json.dumps(case["value"]).encode())
    again = kind.decode(message.encode())
    assert again == message
    known = {name for name in case["value"] if name in kind.model_fields}
    said = json.loads(message.encode())
    for name in known:
        value = case["value"][name]
        assert said.get(name) == value or contains(said[name], value)


def contains(said: Any, given: Any) -> bool:
    """Tell whether all that was given is said; defaults may be said besides."""
    if isinstance(given, dict):
        return all(contains(said[name], value) for name, value in given.items())
    if isinstance(given, list):
        return all(contains(one, other) for one, other in zip(said, given, strict=True))
    return bool(said == given)


@pytest.mark.parametrize("case", named(MESSAGES["refused"]))
def test_invalid_message_vectors_are_rejected_with_the_expected_reason(
    case: dict[str, Any],
) -> None:
    """PHONE-001, PHONE-002."""
    with pytest.raises(RejectedError) as refused:
        kind_of(case).decode(case["text"].encode())
    assert refused.value.refusal.name == case["refusal"]


def test_every_message_and_verdict_has_a_case() -> None:
    """PHONE-002."""
    wanted = {topic.payload.__name__ for topic in TOPICS if topic.payload is not None}
    assert {case["message"] for case in MESSAGES["taken"]} >= wanted
    steps = [step for case in POLICY for step in case["steps"]]
    assert {step["readiness"] for step in steps} == set(Readiness)
    assert {step["why"] for step in steps} == {
        "heat", "low_power", "low_battery", "charging_at_night", "charging", "good_battery",
        "not_charging", "metered",
    }  # fmt: skip


def test_only_preferred_and_eligible_allow_new_work() -> None:
    """PHONE-021."""
    assert [each for each in Readiness if each.allows_new_work] == ["preferred", "eligible"]


def test_javascript_passes_the_same_vectors() -> None:
    """PHONE-002, PHONE-028, PHONE-105."""
    node = shutil.which("node")
    if node is None:
        pytest.skip("SKIPPED LOUDLY: node is not installed, the page's vectors were not run")
    # By name: what Node makes of a folder depends on its version. Without any npm package.
    files = sorted(path.relative_to(WEB) for path in WEB.glob("src/**/*.test.js"))
    ended = subprocess.run(
        [node, "--test", "--test-reporter=tap", *files],
        cwd=WEB,
        capture_output=True,
        text=True,
        check=False,
        timeout=2 * DEADLINE_S,
    )
    assert ended.returncode == 0, ended.stdout
    ran = int(ended.stdout.split("# pass ")[1].split()[0])
    orders = [
        case
        for case in (*MESSAGES["taken"], *MESSAGES["refused"])
        if case["message"] == "PhoneOrder"
    ]
    assert ran >= len(POLICY) + len(SHOWN) + len(orders)


def test_every_vector_file_is_used_by_python_and_javascript() -> None:
    """PHONE-002."""
    files = {path.name for path in VECTORS.iterdir()}
    bridge = ROOT / "tests" / "ios_bridge"
    here = [Path(__file__), bridge / "test_traces.py", bridge / "test_http_vectors.py"]
    for readers in (here, [WEB / "src" / "vectors.test.js"]):
        source = "".join(reader.read_text() for reader in readers)
        assert {name for name in files if f'"{name}"' in source} == files
