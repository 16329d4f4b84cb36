"""All services together in virtual time, under everything that a seed can do to them."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from roost.protocol.round.messages import RoundStatus

from tests.support.parts import sample_for_ci
from tests.support.waiting import DEADLINE_S

from .bugs import BUGS, planted
from .faults import KINDS
from .replay import REPLAY, failure_trace, run
from .world import World

ROOT = Path(__file__).parents[3]
QUICK = range(24)
SEEDS = 200
LEAST = 0.2


def simulate(*argv: str, hash_seed: str = "0") -> subprocess.CompletedProcess[str]:
    """Run the command that people run."""
    return subprocess.run(
        [sys.executable, "-m", "tests.system.simulation", *argv],
        cwd=ROOT,
        env={**os.environ, "PYTHONHASHSEED": hash_seed},
        capture_output=True,
        text=True,
        timeout=4 * DEADLINE_S,
        check=False,
    )


def test_an_undisturbed_run_completes_every_round() -> None:
    """ROUND-011, ROUND-020."""
    seed = next(seed for seed in range(200) if not World(seed).faults.kinds)
    world = World(seed)
    world.run()
    assert {each.round_id for each in world.scenario.rounds} == set(world.operator.outcomes)
    for outcome in world.operator.outcomes.values():
        assert outcome.outcome is RoundStatus.COMPLETED
        assert outcome.updates >= 2


@pytest.mark.parametrize("seed", QUICK)
def test_invariants_hold_for_the_quick_seeds(seed: int) -> None:
    """WIRE-016, TASK-036, ROUND-011, ROUND-014, MODEL-012."""
    found = run(seed)
    if found.problem is not None:
        pytest.fail(failure_trace(seed), pytrace=False)


def test_scheduled_experiment_uses_its_reserve_device_under_faults() -> None:
    """RULE-007, RULE-011."""

    def fits(world: World) -> bool:
        wished = world.scenario
        has_all = wished.uses_readiness_rule and wished.scheduled and wished.experiment_k == 3
        return has_all and bool(world.faults.kinds)

    world = next(filter(fits, map(World, range(1000))))
    world.run()
    outcomes = [world.operator.outcomes[f"e:000{number}"] for number in (1, 2)]
    assert [(list(e.reserve or ()), e.updates) for e in outcomes] == [(["p3"], 3)] * 2


@pytest.mark.thorough
@pytest.mark.slow
def test_200_seeds_pass_and_each_fault_occurs_in_a_fifth_of_runs() -> None:
    done = simulate("--seeds", str(SEEDS), "--jobs", "2")
    assert done.returncode == 0, done.stdout + done.stderr
    shares = {kind: float(share) for share, kind in re.findall(r"([\d.]+)%  (.+)", done.stdout)}
    assert shares.keys() == set(KINDS)
    assert {kind: share for kind, share in shares.items() if share < 100 * LEAST} == {}


@pytest.mark.slow
@pytest.mark.parametrize("name", sample_for_ci(list(BUGS), 5))
def test_planted_bug_is_detected_within_200_seeds(name: str) -> None:
    """A seed that is known to detect the bug is tried first."""
    bug = BUGS[name]
    with planted(bug):
        found = next((seed for seed in (bug.first, *range(SEEDS)) if run(seed).problem), None)
    assert found is not None, f"nobody notices that {bug.about}"


@pytest.mark.parametrize("name", BUGS)
def test_bug_replaces_names_that_exist(name: str) -> None:
    """CI runs only a sample of the bugs, and would otherwise miss a renamed function."""
    for owner, key, _ in BUGS[name].changes():
        assert key in (owner if isinstance(owner, dict) else dir(owner))


def test_failing_seed_prints_its_trace_and_replay_command() -> None:
    bug = BUGS["complete"]
    with planted(bug):
        story = failure_trace(bug.first, last=800)
    assert REPLAY.format(seed=bug.first) in story
    assert "is complete before an index listed its version" in story
    for piece in ("starts", "commits", "-> fl/rounds/start", "<- fl/rounds/start"):
        assert piece in story


@pytest.mark.slow
def test_replay_is_identical_across_hash_seeds() -> None:
    first, second = (simulate("--seed", "8", hash_seed=each) for each in ("1", "2"))
    assert first.returncode == second.returncode == 0
    assert len(first.stdout.splitlines()) > 100
    assert first.stdout == second.stdout


@pytest.mark.slow
def test_replay_of_a_planted_bug_exits_with_code_1() -> None:
    bug = BUGS["complete"]
    done = simulate("--seed", str(bug.first), "--plant", "complete")
    assert done.returncode == 1
    assert "is complete before an index listed its version" in done.stdout
