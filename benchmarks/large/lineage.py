"""A check that every round of an experiment trained the previous round's result.

A falling loss does not prove this: if one of two devices always trains version 0, the model still
improves, but only by two rounds' progress. Each device therefore logs `base_checksum`, the checksum
of the parameters in its memory before it trains.
"""

from collections.abc import Sequence

from benchmarks.large.deployment import Event


def check_lineage(outcomes: Sequence[Event], checksums: Sequence[int], latest: int) -> None:
    """Assert that in round N, all devices trained version N - 1, and the result is version N.

    Args:
        outcomes: The outcome of each round.
        checksums: The checksum of each downloaded version, starting with version 0.
        latest: The checksum of the model that was downloaded as `latest`.
    """
    for base, (outcome, expected) in enumerate(zip(outcomes, checksums[:-1], strict=True)):
        version, parent = outcome["model_version"], outcome["base_model"]
        name = f"round {base + 1}"
        assert version == base + 1, f"{name} produced version {version}"
        assert parent.endswith(f"_v{base}"), f"{name} started from {parent}"
        loaded = outcome["metrics"]["base_checksum"]
        assert loaded == expected, (
            f"{name}: a device did not train version {base}: the devices' mean checksum is "
            f"{loaded}, expected {expected}"
        )
        assert checksums[version] != expected, f"{name} did not change the model"
    assert latest == checksums[-1], f"the latest model is not version {len(outcomes)}"
