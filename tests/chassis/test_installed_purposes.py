"""The catalog of purposes that this release ships."""

from roost.chassis.installed_purposes import load_purposes
from roost.client_wasm import (
    AUC,
    STATISTICS,
    TRAINING,
    TREES_PURPOSE,
    guest_digest,
    stats_guest_digest,
)


def test_the_catalog_names_the_installed_guests():
    """GUEST-110."""
    assert {purpose.name: purpose.guest for purpose in load_purposes()} == {
        TRAINING: guest_digest(),
        AUC: guest_digest(),
        STATISTICS: stats_guest_digest(),
        TREES_PURPOSE: stats_guest_digest(),
    }
    for purpose in load_purposes():
        assert max(purpose.released.values()) <= purpose.level
        assert set(purpose.peers) <= purpose.released.keys()


def test_the_default_terms_release_statistics_only_in_sums_about_five_people():
    """GUEST-111."""
    defaults = {purpose.name: purpose for purpose in load_purposes() if purpose.is_default}
    assert defaults.keys() == {TRAINING, STATISTICS}
    assert not defaults[TRAINING].admits_peers
    assert defaults[STATISTICS].sum_of == 3
    assert defaults[STATISTICS].settings == {"min_count": 5, "min_subset": 5}
