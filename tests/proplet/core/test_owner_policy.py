"""Settings and partners in the rules file, and their announcement in a presence."""

import pytest
from roost.proplet.core.data_grants import (
    DataAccessGrant,
    InvalidRulesError,
    min_sum_size_by_program,
    read_grants,
)
from roost.proplet.core.events import DataMountsReported
from roost.proplet.core.mount_rules import MountRules
from roost.proplet.core.states import ConnectionState
from roost.proplet.core.terms_announcement import announce_terms
from roost.proplet.errors import DataRefusedError
from roost.protocol.task.presence import Presence, PresenceStatus

DIGEST = "a" * 64
PARTNER = f"b:{'0' * 32}"


def entry(more: str, mount: str = "m") -> str:
    return f"[[allow]]\nmount = '{mount}'\nimages = ['sha256:{DIGEST}']\ntopics = ['#']\n{more}\n"


def rules(*entries: str) -> MountRules:
    return MountRules(read_grants("f", "".join(entries).encode()))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("settings = 3", "must be a table"),
        ("settings = { a = { b = 1 } }", "must be a table"),
        ("settings = { a = nan }", "must be a table"),
        ("settings = { a = [2024-01-01] }", "must be a table"),
        (f"settings = {{ a = {2**53} }}", "must be a table"),
        (f"settings = {{ a = '{'x' * 40_000}' }}", "the limit is 32768"),
        (f"partners = ['{PARTNER}']", "requires 'sum_of'"),
        ("partners = ['0123456789abcdef']\nsum_of = 3", "use NAME:FINGERPRINT"),
        (f"partners = {[PARTNER] * 101}\nsum_of = 3", "at most 100 partners"),
    ],
    ids=lambda value: value[:30],
)
def test_an_invalid_entry_is_reported_with_its_line(text: str, message: str) -> None:
    """GUEST-051, SUM-070."""
    with pytest.raises(InvalidRulesError, match=f"f:5: .*{message}"):
        rules(entry(text))


def test_the_environment_has_the_settings_of_the_admitted_entries_only() -> None:
    """GUEST-051, GUEST-052."""
    other = entry("settings = { b = 2 }").replace(DIGEST, "c" * 64)
    guard = rules(entry("settings = { a = 1.5 }"), other).guard(["m"]).admit(DIGEST)
    requested = {"ROOST_POLICY": "[]", "ROOST_COST": "ask", "X": "y"}
    assert guard.environment(requested, "p") == {
        "ROOST_REPORTS": "0",
        "ROOST_GUARDED": "1",
        "X": "y", "ROOST_POLICY": '[{"a":1.5}]', "PROPLET_ID": "p",
    }  # fmt: skip
    assert rules().guard([]).environment(requested, "p") == {"ROOST_COST": "ask", "X": "y"}


def test_run_is_refused_if_terms_were_added_after_its_start() -> None:
    """GUEST-052."""
    before = rules(entry("sum_of = 3")).guard(["m"])
    after = rules(entry(f"sum_of = 3\npartners = ['{PARTNER}']")).guard(["m"])
    after.require_same_terms(after.terms)
    before.require_same_terms(after.terms)
    with pytest.raises(DataRefusedError, match="changed after this task started"):
        after.require_same_terms(before.terms)


def test_presence_announces_policies_within_a_bound() -> None:
    """GUEST-054."""
    current = rules(
        entry(f"settings = {{ a = '{'x' * 20_000}' }}", "large"),
        entry(f"sum_of = 3\npartners = ['{PARTNER}']"),
        entry("settings = { a = 1 }"),
        entry("", "plain"),
    )
    terms = announce_terms(current, {name: [name] for name in ("large", "m", "plain")})
    state = ConnectionState().updated_with(DataMountsReported(0.0, ("m",), terms))
    card = Presence(proplet_id="p", status=PresenceStatus.ONLINE, boot_id="b")
    presence = Presence.decode(state.fill_presence(card).encode())
    assert (presence.policies.keys(), presence.policies["large"]) == ({"large", "m"}, ())
    for image in (f"blob:operator/{DIGEST}", f"sha256:{DIGEST}"):
        found = [(policy.partners, policy.settings) for policy in presence.policies_for("m", image)]
        assert found == [((PARTNER,), None), ((), {"a": 1})]
    assert presence.policies_for("m", "program:x") == ()


def test_a_programs_sum_size_is_the_strictest_on_that_dataset_alone():
    grants = [
        DataAccessGrant(mount, frozenset({"program:count"}), (), sum_of=size)
        for mount, size in (("a", 4), ("a", 3), ("b", 9))
    ]
    assert min_sum_size_by_program(grants, "a") == {"program:count": 4}
