"""Programs written for the last release give its recorded results on today's code.

``python -m tests.upgrade.test_replay COMMIT`` runs `replay/cases.py` with that commit's code, and
records the results in place of those of the release before.
"""

import json
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from roost.site.broker_config.mosquitto import find_mosquitto

from tests.support.ports import free_port
from tests.support.releases import LAST_RELEASE, activated, install_release

from .replay.cases import CASES, REFUSED
from .test_bindings import ROUNDS, released

FOLDER = Path(__file__).with_name("replay")
REFUSALS = {
    "deeply_nested_hyperparameters": "messages that quote them would exceed the limit of 64 levels",
    "line_of_17_mib": "oversized input is refused before it takes much time and memory",
    "misspelled_keep": "the tensor that was meant to stay on the device would be sent",
}
SECRET = "enrolled_device"
"""The case whose random numbers are secret, so that they differ in every run."""
PUBLIC_DRAWS = [0.4558442775440279, 0.7313916444489477]
"""The result of that case on a device whose seeds the server can derive."""
CORRECTED = {}
"""Results that have changed on purpose since the last release, each with its reason."""


def run_cases(folder: Path, python: str = sys.executable) -> dict:
    folder.chmod(0o755)  # Under root, programs run as another user.
    environment = activated(python) | {"ROOST_KEPT": str(folder / "kept")}
    environment["SITE_PORT"] = str(free_port(others=2))
    subprocess.run([python, FOLDER / "cases.py"], cwd=folder, env=environment, check=True)
    return json.loads((folder / "results.json").read_text())


def recorded() -> dict:
    return json.loads((FOLDER / f"{LAST_RELEASE}.json").read_text())


def matches(actual, expected) -> bool:
    """Compare results, allowing for rounding and for new fields."""
    if isinstance(expected, dict) and isinstance(actual, dict):
        return all(key in actual and matches(actual[key], expected[key]) for key in expected)
    if isinstance(expected, list) and isinstance(actual, list):
        return len(actual) == len(expected) and all(map(matches, actual, expected))
    is_float = isinstance(expected, float)
    return actual == (pytest.approx(expected, rel=1e-5, abs=1e-7) if is_float else expected)


def test_the_last_release_has_a_result_for_every_case():
    results = recorded()
    assert set(results) == set(CASES)
    assert {name for name in CASES if results[name] == REFUSED} == set(REFUSALS)


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.skipif(find_mosquitto() is None, reason="SKIPPED LOUDLY: mosquitto is not installed")
def test_programs_give_their_recorded_results(tmp_path):
    """The site still has a copy of an earlier release's binding, which must not matter."""
    (tmp_path / "workloads").mkdir()
    (tmp_path / "workloads" / ROUNDS).write_text(released("74215343")[ROUNDS])
    actual = run_cases(tmp_path)
    expected = recorded() | CORRECTED
    for known in (PUBLIC_DRAWS, expected[SECRET]):
        assert not any(map(matches, actual[SECRET], known))
    assert len(actual[SECRET]) == len(expected[SECRET])
    wrong = [n for n in CASES if n != SECRET and not matches(actual[n], expected[n])]
    assert {name: actual[name] for name in wrong} == {name: expected[name] for name in wrong}


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as code, tempfile.TemporaryDirectory() as scratch:
        results = run_cases(Path(scratch), install_release(Path(code), sys.argv[1]))
    for earlier in FOLDER.glob("*.json"):
        earlier.unlink()
    lines = (f" {json.dumps(name)}: {json.dumps(result)}" for name, result in results.items())
    (FOLDER / f"{sys.argv[1]}.json").write_text("{\n" + ",\n".join(lines) + "\n}\n")
