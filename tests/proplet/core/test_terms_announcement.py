"""A presence lets clients predict what the terms of a dataset allow (GUEST-116)."""

import pytest
from roost.proplet.core.data_grants import ANY
from roost.proplet.core.events import DataMountsReported
from roost.proplet.core.states import ConnectionState
from roost.proplet.core.terms_announcement import announce_terms
from roost.proplet.errors import DataRefusedError
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.wire.purposes import DEFAULTS_IMAGE

from tests.proplet.purposes import (
    BINS,
    CATALOG,
    COUNT,
    COUNTER,
    COUNTER_2,
    FIT,
    FITTER,
    FITTER_2,
    FOREIGN,
    MARKER,
    entry,
    rules,
)

CARD = Presence(proplet_id="p", status=PresenceStatus.ONLINE, boot_id="b")


def presence_of(current, mounts=("d",), binding=None):
    terms = announce_terms(current, binding or {name: [name] for name in mounts})
    state = ConnectionState().updated_with(DataMountsReported(0.0, tuple(mounts), terms))
    return Presence.decode(state.fill_presence(CARD).encode())


@pytest.mark.parametrize(
    "entries",
    [
        (),
        (MARKER, entry(FOREIGN)),
        (MARKER, entry(BINS, settings={"analyses": ["bins"]})),
        (MARKER, entry(BINS, sum_of=4), entry(COUNT, sum_of=6, settings={"min_count": 1})),
        (entry(FITTER_2, sum_of=4), entry(COUNTER_2, settings={"min_cell": 3})),
    ],
)
def test_a_presence_agrees_with_the_device(entries):
    """GUEST-116."""
    current = rules(*entries)
    presence = presence_of(current)
    assert presence.purposes_of("d") == current.terms("d").purposes
    for purpose in CATALOG:
        assert presence.allows_purpose("d", purpose.name) is (
            purpose.name in current.terms("d").purposes
        )
    cases = [(image, None) for image in (FITTER, FITTER_2, COUNTER, COUNTER_2, FOREIGN)]
    cases += [(COUNTER, "bins")] if presence.allows_purpose("d", "bins") else []
    for image, purpose in cases:
        reference = f"blob:o/{image}"
        try:
            guard = current.guard(["d"]).admit(image, purpose=purpose)
        except DataRefusedError:
            assert presence.may_read("d", reference) is False
            continue
        assert presence.may_read("d", reference)
        assert presence.min_sum_size("d", reference, purpose) == guard.sum_of
        settings = [policy.settings for policy in presence.policies_for("d", reference, purpose)]
        assert settings == [grant.settings for grant in guard.grants if grant.settings]


def test_the_default_terms_admit_projects_and_do_not_require_sums():
    presence = presence_of(rules(entry(FIT, mount="own")), ("d", "own"))
    assert presence.may_read("d", f"program:{FOREIGN}")
    assert not presence.may_read("own", f"program:{FOREIGN}")
    assert (presence.has_own_terms("d"), presence.has_own_terms("own")) == (False, True)
    assert presence.sums_of == {}


def test_trust_leaves_only_own_terms_in_the_presence():
    presence = presence_of(rules(entry(ANY, mount="own"), trusts_site=True), ("d", "own"))
    assert (presence.guarded, presence.trusts_site) == (("own",), True)
    assert presence.allows_purpose("d", "bins") is True
    assert presence.allows_purpose("own", "bins") is None


def test_the_default_terms_of_hundreds_of_datasets_fit_in_a_last_will():
    names = [f"a-dataset-with-a-long-name-{n}" for n in range(500)]
    presence = presence_of(rules(), names)
    assert len(presence.encode()) < 65_535
    assert presence.min_sum_size(names[-1], f"blob:o/{COUNTER}") == 3


def test_terms_that_do_not_fit_or_belong_to_an_alias_are_unknown():
    """A client then leaves the decision to the device, instead of refusing an honest request."""
    large = entry(BINS, settings={"columns": ["x" * 20_000]})
    current = rules(MARKER, large, entry(FOREIGN, mount="own"), entry(DEFAULTS_IMAGE, mount="gone"))
    binding = {"d": ["d"], "alias": ["own"], "own": ["own"]}
    presence = presence_of(current, tuple(binding), binding)
    assert presence.guarded == ("alias", "d", "own")
    for name in ("d", "alias"):
        assert presence.may_read(name, f"blob:o/{FITTER}") is None
        assert presence.allows_purpose(name, "fit") is None
