"""Programs written for the last two releases give their recorded results on today's code.

``python -m tests.upgrade.test_replay COMMIT`` runs `replay/cases.py` with that commit's code, and
records the results. Where the releases differ, the later result holds, unless it is a refusal.
"""

import json
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.support.releases import RELEASES, activated, install_release

from .replay.cases import CASES, REFUSED
from .test_bindings import ROUNDS, released

FOLDER = Path(__file__).with_name("replay")
*_, EARLIER, LATER = RELEASES

CHANGED = {
    "commented_header": "a `# name` header loses its mark",
    "lone_t": "a column of only `t` or only `f` is a category",
    "model_for_a_device_with_a_lone_t": "the column types disagree, so one device is left out",
    "months": "months are dates",
    "partly_marked_amounts": "amounts are numbers even if only some have a currency",
    "per_client_hyperparameters": "the earlier release ignored the field",
    "seeded_sampling": "the seed selects the clients, instead of the experiment's id",
    "seeded_shards": "simulated devices that use `fl.shard` share their initial seed",
    "series_with_a_gap": "windows do not span gaps in year, month, day and hour columns",
    "survival": "the log-rank test is exact and stratified by device",
}
"""Cases that both releases ran, with different results."""
RESTORED = {"keep_for_another_architecture": "an unmatched pattern only warns"}
"""Cases that only the later release refused, and that run again."""
STILL_REFUSED = {
    "deeply_nested_hyperparameters": "messages that quote them would exceed the limit of 64 levels",
    "line_of_17_mib": "oversized input is refused before it takes much time and memory",
    "misspelled_keep": "the tensor that was meant to stay on the device would be sent",
}


def run_cases(folder: Path, python: str = sys.executable) -> dict:
    folder.chmod(0o755)  # Under root, programs run as another user.
    environment = activated(python) | {"ROOST_KEPT": str(folder / "kept")}
    subprocess.run([python, FOLDER / "cases.py"], cwd=folder, env=environment, check=True)
    return json.loads((folder / "results.json").read_text())


def recorded(release: str) -> dict:
    return json.loads((FOLDER / f"{release}.json").read_text())


def matches(actual, expected) -> bool:
    """Compare results, allowing for rounding and for new fields."""
    if isinstance(expected, dict) and isinstance(actual, dict):
        return all(key in actual and matches(actual[key], expected[key]) for key in expected)
    if isinstance(expected, list) and isinstance(actual, list):
        return len(actual) == len(expected) and all(map(matches, actual, expected))
    is_float = isinstance(expected, float)
    return actual == (pytest.approx(expected, rel=1e-5, abs=1e-7) if is_float else expected)


def test_every_difference_between_the_releases_is_listed():
    earlier, later = recorded(EARLIER), recorded(LATER)
    assert set(earlier) == set(later) == set(CASES)
    refused = {name for name in CASES if later[name] == REFUSED}
    assert refused == {*RESTORED, *STILL_REFUSED}
    assert {name for name in CASES if not matches(later[name], earlier[name])} == {
        *CHANGED,
        *refused,
    }


@pytest.mark.system
@pytest.mark.slow
def test_programs_give_their_recorded_results(tmp_path):
    """The site still has a copy of the earlier release's binding, which must not matter."""
    (tmp_path / "workloads").mkdir()
    (tmp_path / "workloads" / ROUNDS).write_text(released(EARLIER)[ROUNDS])
    actual = run_cases(tmp_path)
    expected = recorded(LATER) | {name: recorded(EARLIER)[name] for name in RESTORED}
    wrong = [name for name in CASES if not matches(actual[name], expected[name])]
    assert {name: actual[name] for name in wrong} == {name: expected[name] for name in wrong}


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as code, tempfile.TemporaryDirectory() as scratch:
        results = run_cases(Path(scratch), install_release(Path(code), sys.argv[1]))
    lines = (f" {json.dumps(name)}: {json.dumps(result)}" for name, result in results.items())
    (FOLDER / f"{sys.argv[1]}.json").write_text("{\n" + ",\n".join(lines) + "\n}\n")
