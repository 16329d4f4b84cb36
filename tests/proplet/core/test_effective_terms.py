"""The grants that follow from an owner's entries, the release's purposes and trust."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.proplet.core.data_grants import ANY, GrantOrigin, PrivacyBudgetLimit
from roost.proplet.core.effective_terms import TermsKind, effective_terms
from roost.wire.purposes import is_reserved_image, purpose_image
from roost.wire.topic import matches

from tests.proplet.purposes import (
    BINS,
    CATALOG,
    COUNT,
    COUNTER,
    COUNTER_1,
    COUNTER_2,
    FIT,
    FITTER,
    FITTER_1,
    FITTER_2,
    FOREIGN,
    MARKER,
    RANKS,
    entry,
)
from tests.support.hypothesis_settings import examples

BUDGET = PrivacyBudgetLimit(1.0, 1e-6)
GUESTS = (FITTER, FITTER_2, FITTER_1, COUNTER, COUNTER_2, COUNTER_1, FOREIGN)


def terms(*entries, trusts_site=False):
    return effective_terms(entries, "d", CATALOG, trusts_site=trusts_site)


def admitted(*entries):
    return {guest for guest in GUESTS if any(g.admits(guest) for g in terms(*entries).grants)}


def test_a_dataset_without_entries_admits_the_default_purposes_and_allowed_programs():
    """GUEST-111."""
    found = terms(entry(FOREIGN, mount="other"))
    assert (found.kind, found.purposes) == (TermsKind.DEFAULT, {"fit": 3, "count": 2})
    assert admitted() == {FITTER, COUNTER, COUNTER_2}
    assert any(grant.admits("program:x") for grant in found.grants)
    assert any(grant.admits(FOREIGN, is_program=True) for grant in found.grants)


def test_an_approval_replaces_only_the_default_of_its_own_purpose():
    """GUEST-111."""
    found = terms(MARKER, entry(COUNT, sum_of=3, settings={"min_count": 1}), entry(RANKS))
    assert found.purposes == {"fit": 3, "count": 2, "ranks": 1}
    assert [grant.min_count for grant in found.grants if grant.serves("count")] == [1]


def test_a_budget_ends_the_default_terms_and_binds_a_trusted_site():
    """GUEST-111."""
    found = terms(MARKER.with_budget(BUDGET), trusts_site=True)
    assert found.kind is TermsKind.OWN
    assert [(grant.images, grant.budget) for grant in found.grants] == [(frozenset(), BUDGET)]


def test_trust_allows_everything_on_a_dataset_without_own_terms():
    """GUEST-111."""
    found = terms(MARKER, entry(BINS, sum_of=3), trusts_site=True)
    [grant] = found.grants
    assert (found.kind, grant.images, grant.sum_of) == (TermsKind.TRUSTED, {ANY}, None)
    assert found.purposes.keys() == {purpose.name for purpose in CATALOG}


@pytest.mark.parametrize(
    ("image", "settings", "purposes", "guests"),
    [
        (FITTER_1, None, {"fit": 1}, {FITTER}),
        (FITTER_2, None, {"fit": 2, "ranks": 1}, {FITTER, FITTER_2}),
        (FITTER, None, {"fit": 3, "ranks": 1}, {FITTER}),
        (FIT, None, {"fit": 3}, {FITTER}),
        (purpose_image("fit", 9), None, {"fit": 3}, {FITTER}),
        (purpose_image("future", 1), None, {}, set()),
        (COUNTER_1, {"analyses": ["bins"]}, {"count": 1}, {COUNTER}),
        (COUNTER_2, {"analyses": "bins"}, {"count": 2}, {COUNTER, COUNTER_2}),
        (COUNTER_2, {"analyses": ["bins"]}, {"bins": 1}, {COUNTER, COUNTER_2}),
        (COUNTER_2, {"analyses": ["sum", "bins"]}, {"count": 2, "bins": 1}, {COUNTER, COUNTER_2}),
        (FOREIGN, None, {}, {FOREIGN}),
    ],
)
def test_an_image_stands_for_what_its_release_could_send(image, settings, purposes, guests):
    """GUEST-110."""
    listed = entry(image, settings=settings)
    assert (terms(listed).purposes, admitted(listed)) == (purposes, guests)


def test_an_entry_of_a_lower_level_adds_no_topics_or_reports():
    """GUEST-110."""
    old = entry(FITTER_1, topics=("public", "fits/1"), reports=True)
    limited, _ = terms(old, entry(FITTER_2, topics=("fits/#",))).grants
    assert (limited.topics, limited.reports) == (("fits/1",), False)


def test_the_catalog_reserves_its_images_and_names_its_purposes():
    """GUEST-110."""
    assert all(map(is_reserved_image, (FIT, *MARKER.images)))
    assert not is_reserved_image("program:roost-fit")
    assert CATALOG["fit"].image == "program:roost-fit.3"
    with pytest.raises(KeyError):
        CATALOG["future"]


ENTRIES = st.lists(
    st.builds(
        lambda images, **conditions: entry(*images, **conditions),
        st.frozensets(st.sampled_from([*GUESTS, "program:x"]), max_size=3),
        topics=st.lists(st.sampled_from(["a/#", "a/1", "b"]), max_size=2).map(tuple),
        reports=st.booleans(),
        sum_of=st.sampled_from([None, 3, 5]),
        settings=st.sampled_from([None, {"analyses": ["bins"]}, {"min_cell": 9}]),
        requesters=st.sampled_from([None, ("ada",)]),
    ),
    min_size=1,
    max_size=4,
)
"""The entries that a release without purposes could write for one dataset."""


@examples(150)
@given(ENTRIES, st.booleans())
def test_own_terms_inherit_neither_defaults_nor_trust(entries, trusts_site):
    """GUEST-111."""
    found = terms(*entries, trusts_site=trusts_site)
    named = {image for listed in entries for image in listed.images}
    assert found == terms(*entries)
    assert {grant.origin for grant in found.grants} == {GrantOrigin.OWNER}
    assert not any(grant.admits("program:other") for grant in found.grants)
    assert (FOREIGN in admitted(*entries)) == (FOREIGN in named)
    assert all(named & {CATALOG[n].guest, *CATALOG[n].released} for n in found.purposes)


@examples(300)
@given(ENTRIES)
def test_an_upgrade_never_widens_an_entry(entries):
    """What a purpose may do at a level, a named guest of at least that level could (GUEST-110)."""
    found = terms(*entries)
    for name, level in found.purposes.items():
        purpose = CATALOG[name]
        before = [e for e in entries if any((purpose.level_of(i) or 0) >= level for i in e.images)]
        grants = [grant for grant in found.grants if grant.serves(name)]
        assert before
        for topic in ("a/1", "a/2", "b"):
            if any(matches(pattern, topic) for grant in grants for pattern in grant.topics):
                assert any(matches(pattern, topic) for e in before for pattern in e.topics)
        assert any(e.reports for e in before) or not any(grant.reports for grant in grants)


@examples(150)
@given(ENTRIES)
def test_every_grant_keeps_the_conditions_of_an_entry(entries):
    """GUEST-110."""

    def conditions(grant):
        derived = {"purposes": (), "peers": frozenset(), "min_count": None}
        return replace(grant, images=frozenset(), topics=(), reports=False, **derived)

    assert {*map(conditions, terms(*entries).grants)} == {*map(conditions, entries)}
