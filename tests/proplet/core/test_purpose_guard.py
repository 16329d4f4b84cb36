"""The effect of purposes, default terms and pooled thresholds on one task."""

import pytest
from roost.proplet.core.data_grants import ANY, PrivacyBudgetLimit
from roost.proplet.errors import DataRefusedError, MissingConsentError
from roost.protocol.task.owner_policy import find_needed_purpose
from roost.protocol.task.request import TaskSpec

from tests.proplet.purposes import (
    BINS,
    COUNT,
    COUNTER,
    COUNTER_2,
    FIT,
    FITTER,
    FITTER_1,
    FITTER_2,
    FOREIGN,
    MARKER,
    RANKS,
    entry,
    rules,
)

COUNTING = entry(COUNT, sum_of=3, settings={"min_count": 5})
BINNING = {"analyses": ["bins"]}


def task(min_count=None, *, purpose=None, is_summed=True, **more):
    thresholds = min_count and {"min_count": min_count, "ranges": []}
    masked = {"sum": {"at_least": 3, "thresholds": thresholds}} if is_summed else {}
    env = {"ROOST_PURPOSE": purpose} if purpose else {}
    outputs = [{"file": "n", "topic": "counts/1", **masked}]
    fields = {"image": "file:/guest.wasm", "env": env, "outputs": outputs, **more}
    return TaskSpec.model_validate(fields, strict=False)


def bind(current, image, spec, mounts=("d",)):
    return current.guard(mounts).admit_task(image, spec).bind(spec)


def missing(*arguments):
    with pytest.raises(MissingConsentError) as raised:
        bind(*arguments)
    return raised.value


def test_a_refusal_names_what_each_dataset_lacks():
    """GUEST-112."""
    pinned = rules(entry(FOREIGN))
    assert missing(rules(), FOREIGN, task(), "de").subjects == dict.fromkeys(
        "de", f"sha256:{FOREIGN}"
    )
    assert missing(pinned, FITTER, task(), "de").subjects == {"d": "fit"}
    assert missing(pinned, COUNTER, task(purpose="bins")).subjects == {"d": "bins"}


def test_an_earlier_release_s_guest_is_refused_without_a_request_that_nobody_could_approve():
    """GUEST-112."""
    with pytest.raises(DataRefusedError, match="Name this release's guest") as raised:
        bind(rules(), FITTER_2, task())
    assert not isinstance(raised.value, MissingConsentError)


def test_the_guest_gets_the_weakest_purposes_and_no_request_can_set_them():
    """GUEST-114."""
    current = rules(entry(FIT, RANKS), entry(FITTER_1, mount="old"), entry(ANY, mount="open"))

    def purposes(*mounts):
        env = current.guard(mounts).admit(FITTER).environment({"ROOST_PURPOSES": "all:9"}, "p")
        return env.get("ROOST_PURPOSES")

    assert purposes("d") == purposes("d", "open") == "fit:3,ranks:1"
    assert (purposes("d", "old"), purposes("d", "new")) == ("fit:1", "fit:3")
    assert purposes("open") is purposes() is None


def test_a_guest_s_refusal_leads_to_the_purpose_that_is_missing():
    """GUEST-114."""
    guard = rules(entry(FITTER_1)).guard(["d"]).admit(FITTER)
    assert find_needed_purpose("no histograms [needs ranks]\n") == "ranks"
    assert find_needed_purpose("[needs ranks] in a cell") is None
    with pytest.raises(MissingConsentError, match="do not include ranks"):
        guard.require_purpose("ranks")
    with pytest.raises(MissingConsentError, match="what this release adds to fitting"):
        guard.require_purpose("fit")
    guard.require_purpose("count")  # It is another guest's, so the guest cannot ask for it.


@pytest.mark.parametrize("min_count", [None, 4])
def test_a_sum_below_the_pooled_threshold_needs_consent(min_count):
    """GUEST-113."""
    refusal = missing(rules(), COUNTER, task(min_count))
    assert (refusal.subjects, refusal.settings) == ({"d": "count"}, {"min_count": min_count or 1})


def test_the_proplet_keeps_min_count_from_its_own_guests_only():
    """A handwritten setting of that name still reaches the program that enforces it (GUEST-113)."""
    default = bind(rules(), COUNTER, task(5))
    assert default.environment({}, "p")["ROOST_POLICY"] == '[{"min_subset":5}]'
    own = bind(rules(entry(FOREIGN, settings={"min_count": 5})), FOREIGN, task())
    assert own.environment({}, "p")["ROOST_POLICY"] == '[{"min_count":5}]'


def test_a_budget_replaces_the_pooled_threshold():
    """GUEST-113."""
    assert bind(rules(COUNTING.with_budget(PrivacyBudgetLimit(1, 1e-6))), COUNTER, task()).summed


def test_an_approved_purpose_is_free_of_the_defaults_only_if_the_guest_is_limited_to_it():
    """GUEST-115."""
    current = rules(MARKER, entry(BINS, settings=BINNING))
    guard = bind(current, COUNTER, task(purpose="bins", is_summed=False))
    assert (guard.purposes, guard.sum_of) == ({"bins": 1}, 0)
    for purpose in (None, "count", "ranks"):
        with pytest.raises(DataRefusedError, match="only in a secure sum"):
            bind(current, COUNTER, task(purpose=purpose, is_summed=False))
    assert missing(rules(), COUNTER, task(purpose="bins")).subjects == {"d": "bins"}


def test_only_a_guest_that_knows_purposes_escapes_the_threshold_of_another_purpose():
    """GUEST-115."""
    current = rules(COUNTING, entry(COUNTER_2, sum_of=3, settings=BINNING))
    assert bind(current, COUNTER, task(purpose="bins")).purposes == {"bins": 1}
    assert missing(current, COUNTER_2, task(purpose="bins")).settings == {"min_count": 1}


def test_guest_options_need_an_approval_beside_the_default_terms():
    """GUEST-111."""
    spec = task(is_summed=False, writable_root=True)
    approved = bind(rules(MARKER, entry(FOREIGN)), FOREIGN, spec)
    assert approved.find_mount_without_approval() is None
    for current, image in ((rules(entry(FOREIGN)), FOREIGN), (rules(), FITTER)):
        assert current.guard(["d"]).admit(image).find_mount_without_approval() == "d"
        with pytest.raises(DataRefusedError, match="only as a command"):
            bind(current, image, spec)


def test_a_guest_that_is_approved_only_for_secure_sums_runs_only_as_a_command():
    """GUEST-111."""
    current = rules(MARKER, entry(FOREIGN, sum_of=3))
    assert bind(current, FOREIGN, task()).find_mount_without_approval() == "d"
    with pytest.raises(DataRefusedError, match="only as a command"):
        bind(current, FOREIGN, task(writable_root=True))


def test_a_running_guest_may_gain_purposes_but_not_lose_any():
    """GUEST-117."""
    trusted, default, wider = (
        current.guard(["d"]).admit(FITTER)
        for current in (rules(trusts_site=True), rules(), rules(MARKER, entry(RANKS)))
    )
    wider.require_purposes_of(default)
    trusted.require_purposes_of(wider)
    with pytest.raises(MissingConsentError, match="do not include ranks"):
        default.require_purposes_of(wider)
    with pytest.raises(DataRefusedError, match="terms changed"):
        default.require_purposes_of(trusted)


def test_kept_access_covers_one_dataset_until_it_has_own_terms():
    """GUEST-119."""
    kept = [("d", FOREIGN)]
    assert rules().guard(["d"], kept).admit(FOREIGN).allows_reports
    for current, mount in ((rules(), "e"), (rules(entry(FIT)), "d")):
        with pytest.raises(MissingConsentError):
            current.guard([mount], kept).admit(FOREIGN)
