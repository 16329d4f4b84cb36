"""The fine-tuning benchmark's check of every version, on ten rounds of a three-parameter model."""

import numpy as np
import pytest

from benchmarks.large.deployment import Event
from benchmarks.large.lineage import check_lineage
from benchmarks.large.scripts.checksum import checksum

ROUNDS = 10


def train(stale: dict[int, int], step: float = 1) -> tuple[list[Event], list[int]]:
    """Run FedAvg on two devices. `stale` maps a round to the version that one of them loads."""
    versions, outcomes = [np.zeros(3)], []
    for number in range(1, ROUNDS + 1):
        loaded = [versions[-1], versions[stale.get(number, -1)]]
        versions.append(np.mean(loaded, axis=0) + step)
        metrics = {"base_checksum": np.mean([checksum([base]) for base in loaded])}
        parent = f"fl/models/large_v{number - 1}"
        outcomes.append({"model_version": number, "base_model": parent, "metrics": metrics})
    return outcomes, [checksum([version]) for version in versions]


def test_correct_run_passes_only_if_latest_is_the_last_version() -> None:
    outcomes, checksums = train({})
    check_lineage(outcomes, checksums, checksums[-1])
    with pytest.raises(AssertionError, match="latest model is not version 10"):
        check_lineage(outcomes, checksums, checksums[2])


@pytest.mark.parametrize(
    ("stale", "message"),
    [
        (dict.fromkeys(range(1, ROUNDS + 1), 0), "round 2: a device did not train version 1"),
        ({10: 8}, "round 10: a device did not train version 9"),
    ],
    ids=["stuck on version 0", "stale in the last round"],
)
def test_device_that_trains_an_old_version_fails(stale: dict[int, int], message: str) -> None:
    outcomes, checksums = train(stale)
    with pytest.raises(AssertionError, match=message):
        check_lineage(outcomes, checksums, checksums[-1])


@pytest.mark.parametrize("change", [{"model_version": 6}, {"base_model": "fl/models/large_v0"}])
def test_round_with_wrong_version_or_parent_fails(change: Event) -> None:
    outcomes, checksums = train({})
    outcomes[4] |= change
    with pytest.raises(AssertionError, match="round 5 "):
        check_lineage(outcomes, checksums, checksums[-1])


def test_round_that_leaves_the_model_unchanged_fails() -> None:
    outcomes, checksums = train({}, step=0)
    with pytest.raises(AssertionError, match="round 1 did not change"):
        check_lineage(outcomes, checksums, checksums[-1])
