"""The warning about an upgraded site that retains all model versions in the broker."""

import pytest
from roost.doctor.models_and_backups import check_broker_retention
from roost.protocol.round.messages import ModelIndex, ModelLine

from tests.coordinator.world import version


@pytest.mark.parametrize(
    ("retains_all", "size_mb", "warns"),
    [(True, 60, True), (None, 60, False), (True, 40, False), (True, 300, False)],
)
def test_doctor_suggests_disabling_retain_all_when_it_would_free_memory(
    *, retains_all: bool | None, size_mb: int, warns: bool
) -> None:
    """Versions above 64 MiB are served on demand in either mode (MODEL-064)."""
    versions = tuple(version(n).model_copy(update={"size": size_mb * 10**6}) for n in range(2))
    index = ModelIndex(
        models={"m": ModelLine(latest=1, versions=versions)}, retains_all=retains_all
    )
    findings = [finding.found for finding in check_broker_retention(index)]
    assert ["ROOST_RETAIN_ALL_VERSIONS=false" in text for text in findings] == [True] * warns
