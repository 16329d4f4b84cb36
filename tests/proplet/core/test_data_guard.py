"""The owner's entries about private data, and what they mean to a task."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.proplet.core.data_grants import ANY, DataAccessGrant, InvalidRulesError, read_grants
from roost.proplet.core.data_guard import DataGuard
from roost.proplet.core.mount_rules import MountRules
from roost.proplet.core.terms_announcement import MAX_READERS, announce_terms
from roost.proplet.errors import DataRefusedError
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.report import FailureReason, Usage
from roost.protocol.task.request import TaskOutput, TaskSpec
from roost.protocol.task.secure_sum.sums import PrivateSum
from roost.wire.topic import matches

A, B, C = (letter * 64 for letter in "abc")
FILE = f"""\
# who reads the attic
[[allow]]
mount = "attic"
images = ["sha256:{A}"]
topics = ["out/+/p1", "blobs/p1/#"]

[[allow]]
mount = "attic"
images = ["*"]
topics = []
reports = true
"""


def test_rules_file_is_parsed_into_grants() -> None:
    """GUEST-041."""
    assert read_grants("mounts.toml", FILE.encode()) == (
        DataAccessGrant("attic", frozenset({A}), ("out/+/p1", "blobs/p1/#")),
        DataAccessGrant("attic", frozenset({ANY}), (), reports=True),
    )
    assert read_grants("mounts.toml", b"") == ()


ENTRY = f'[[allow]]\nmount = "a"\nimages = ["sha256:{A}"]\ntopics = ["t"]\n'


@pytest.mark.parametrize(
    ("text", "problems"),
    [
        ("x = = 1", ["m:1: not TOML"]),
        ("\n[allow]\nmount = 'a'", ["m:2: 'allow' must be an array of tables"]),
        ("allow = [1]", ["m:1: 'allow' must be an array of tables"]),
        (f"{ENTRY}image = []", ["m:5: unknown key 'image'"]),
        ("\nv = 2", ["m:2: unknown key 'v'"]),
        ("[[allow]]", ["m:1: 'mount' is missing", "'images' is missing", "'topics' is missing"]),
        (ENTRY.replace('"a"', '"../etc"'), ["m:2: 'mount' is not a dataset name"]),
        (ENTRY.replace('"a"', "7"), ["m:2: 'mount' is not a dataset name"]),
        (ENTRY.replace("sha256:", "blob:o/"), ["m:3: 'blob:o/aaa", "is not a digest"]),
        (ENTRY.replace("sha256:", "sha256:A"), ["m:3: ", "is not a digest"]),
        (ENTRY.replace(f'"sha256:{A}"', '"oci://host/app:latest"'), ["m:3: ", "is not a digest"]),
        (ENTRY.replace('["t"]', '"t"'), ["m:4: 'topics' must be a list of strings"]),
        (ENTRY.replace('["t"]', "[1]"), ["m:4: 'topics' must be a list of strings"]),
        (ENTRY.replace('"t"', '"t", "out/p1#"'), ["m:4: 'out/p1#' is not an MQTT filter"]),
        (f'{ENTRY}reports = "yes"', ["m:5: 'reports' must be true or false"]),
        (f"{ENTRY}sum_of = 2", ["m:5: 'sum_of' must be from 3 to 2000"]),
        (f"{ENTRY}numbers = 1", ["m:5: 'numbers' must be at least 1, and requires 'sum_of'"]),
        (f"{ENTRY}sum_of = 3\nnumbers = 0", ["m:6: 'numbers' must be at least 1"]),
        (f"{ENTRY}sum_of = true", ["m:5: 'sum_of' must be from 3 to 2000"]),
        (f"{ENTRY}sum_of = 3\nreports = true", ["m:6: 'reports' would reveal what 'sum_of' hides"]),
        (
            f"{ENTRY}sum_of = 3\n\n{ENTRY}".replace(f"{ENTRY}", ENTRY.replace(f"sha256:{A}", "*")),
            ["m:3: 'sum_of' cannot protect dataset 'a' from arbitrary programs", "m:9: "],
        ),
        (f"{ENTRY}{ENTRY}x = 1\n\n{ENTRY}y = 1", ["m:9: unknown key 'x'", "m:15: unknown key 'y'"]),
    ],
)
def test_invalid_rules_file_is_rejected_with_line_numbers(text: str, problems: list[str]) -> None:
    """GUEST-041."""
    with pytest.raises(InvalidRulesError) as caught:
        read_grants("m", text.encode())
    for problem in problems:
        assert problem in str(caught.value)


def allow(mount: str, *images: str, topics: tuple[str, ...] = ("#",), reports: bool = False) -> Any:
    """Return an entry."""
    return DataAccessGrant(mount, frozenset(images), topics, reports)


def passes(rules: MountRules, mounts: list[str], image: str, topics: list[str]) -> bool:
    """Tell whether a task would be let through, as the proplet asks."""
    try:
        guard = rules.guard(mounts)
        guard.check(topics)
        guard.admit(image).check(topics)
    except DataRefusedError:
        return False
    return True


def test_only_trust_opens_a_mount_without_entries() -> None:
    """GUEST-040."""
    rules = MountRules((allow("attic", A, topics=("out",)),), trusts_site=True)
    assert not passes(MountRules(), ["attic"], B, [])
    assert passes(MountRules(), [], B, ["anywhere"])
    assert passes(rules, ["cellar"], B, ["anywhere"])
    assert passes(rules, [], B, ["anywhere"])
    assert not passes(rules, ["cellar", "attic"], B, ["out"])


def test_topic_permissions_apply_per_image() -> None:
    """GUEST-042."""
    rules = MountRules((allow("attic", A, topics=("a/#",)), allow("attic", B, topics=("b",))))
    assert passes(rules, ["attic"], A, ["a/x"])
    assert not passes(rules, ["attic"], A, ["b"])
    assert not passes(rules, ["attic"], A, ["a/x", "b"])
    assert not passes(rules, ["attic"], B, ["a/x"])
    assert not passes(rules, ["attic"], C, [])
    assert not passes(MountRules((allow("attic"),)), ["attic"], A, []), (
        "an empty list allows nothing"
    )
    assert passes(MountRules((allow("attic", ANY, topics=("t",)),)), ["attic"], C, ["t"])


def test_owner_program_is_identified_by_name_in_grants_and_refusals() -> None:
    """PROG-004."""
    text = ENTRY.replace(f"sha256:{A}", "program:digits").encode()
    rules = MountRules(read_grants("m", text))
    assert passes(rules, ["a"], "program:digits", ["t"])
    with pytest.raises(DataRefusedError, match="may not be read by program:other"):
        rules.guard(["a"]).admit("program:other")


@pytest.mark.parametrize(
    ("topic_filter", "topic", "passed"),
    [
        ("out/+/p1", "out/r/p1", True),
        ("out/+/p1", "out/r/p10", False),
        ("out/+/p1", "out/r/p1/x", False),
        ("out/+/p1", "out/r/s/p1", False),
        ("out/+", "out/", True),
        ("out/p1", "out/p1/", False),
        ("out/#", "output/p1", False),
        ("out/#", "out", True),
        ("#", "$SYS/x", False),
        ("Out", "out", False),
    ],
)
def test_topic_filters_follow_mqtt_matching_rules(
    topic_filter: str, topic: str, passed: bool
) -> None:
    """GUEST-042."""
    rules = MountRules((allow("attic", A, topics=(topic_filter,)),))
    assert passes(rules, ["attic"], A, [topic]) is passed


def test_two_mounts_allow_the_intersection_of_images_and_topics() -> None:
    """GUEST-044."""
    rules = MountRules(
        (allow("attic", A, B, topics=("x", "y")), allow("cellar", A, C, topics=("y", "z")))
    )
    both = ["attic", "cellar"]
    assert passes(rules, both, A, ["y"])
    assert not passes(rules, both, A, ["x"])
    assert not passes(rules, both, A, ["z"])
    assert not passes(rules, both, B, ["y"])
    assert not passes(rules, both, C, ["y"])


ENTRIES = st.builds(
    DataAccessGrant,
    st.sampled_from(["attic", "cellar"]),
    st.frozensets(st.sampled_from([A, B, ANY])),
    st.lists(st.sampled_from(["x/#", "x/+", "y", "#"])).map(tuple),
    st.booleans(),
)


@given(
    st.lists(ENTRIES).map(tuple),
    st.lists(st.sampled_from(["attic", "cellar", "loft"]), unique=True),
    st.sampled_from([A, B]),
    st.lists(st.sampled_from(["x/1", "x/1/2", "y", "z"])),
)
def test_every_topic_at_every_mount_needs_an_entry(
    grants: tuple[DataAccessGrant, ...], mounts: list[str], image: str, topics: list[str]
) -> None:
    """Compare the rules with a brute-force reference implementation (GUEST-042, GUEST-044)."""
    allowed = all(
        any(
            each.mount == mount
            and (image in each.images or ANY in each.images)
            and (topic is None or any(matches(name, topic) for name in each.topics))
            for each in grants
        )
        for mount in mounts
        for topic in [None, *topics]
    )
    assert passes(MountRules(grants), mounts, image, topics) is allowed


@given(st.lists(st.lists(ENTRIES).map(tuple), min_size=1), st.sampled_from([A, B]))
def test_mount_stays_guarded_after_its_entries_are_removed(
    files: list[tuple[DataAccessGrant, ...]], image: str
) -> None:
    """GUEST-049."""
    rules = MountRules()
    for grants in files:
        rules = rules.reloaded(grants)
    last = files[-1]
    for mount in {each.mount for grants in files for each in grants}:
        admitted = any(each.mount == mount and each.admits(image) for each in last)
        assert mount in rules.with_own_terms
        assert passes(rules, [mount], image, []) is admitted


SUMMED = TaskSpec(
    image="program:x", outputs=(TaskOutput(file="n", topic="t", sum=PrivateSum(at_least=5)),)
)


def test_strictest_mount_sets_the_minimum_sum_size() -> None:
    """SUM-030."""
    few, many = (
        DataAccessGrant(name, frozenset({A}), ("#",), sum_of=n) for name, n in (("a", 3), ("b", 6))
    )
    rules = MountRules((few, many, allow("b", B)))
    assert rules.guard(["a"]).admit(A).bind(SUMMED).summed
    with pytest.raises(
        DataRefusedError, match=r"from dataset 'a', 'b' may leave .* of at least 6 devices"
    ):
        rules.guard(["a", "b"]).admit(A).bind(SUMMED)
    plain = TaskSpec(image="program:x")
    assert not rules.guard(["b"]).admit(B).bind(plain).summed
    assert rules.restricted_mounts_for(A) == {"a", "b"}
    assert rules.restricted_mounts_for(B) == frozenset()


def test_mount_is_sum_only_if_all_its_programs_require_sums() -> None:
    """The largest minimum applies (SUM-035)."""
    three, five = (DataAccessGrant("a", frozenset({A}), ("#",), sum_of=n) for n in (3, 5))
    assert announce_terms(MountRules((three, five, allow("b", A))), {}).sums_of == {"a": 5}
    assert announce_terms(MountRules((three, allow("a", B))), {}).sums_of == {}
    assert announce_terms(MountRules((three, allow("a"))), {}).sums_of == {"a": 3}
    assert announce_terms(MountRules((three, allow("a", A))), {}).sums_of == {"a": 3}, (
        "of two entries the stricter counts"
    )


def test_broken_rules_file_refuses_only_tasks_with_mounts() -> None:
    """GUEST-049."""
    rules = MountRules(broken="mounts.toml:3: not TOML")
    assert passes(rules, [], A, ["x"])
    with pytest.raises(DataRefusedError, match=r"fixes the rules file: mounts\.toml:3"):
        rules.guard(["attic"]).check([])


def test_refusal_names_mount_image_or_topic_but_no_blob_digest() -> None:
    """GUEST-043."""
    guard = MountRules((allow("attic", A, topics=("out",)),)).guard(["attic"])
    with pytest.raises(
        DataRefusedError, match=f"dataset 'attic' may not be read by .*{B}"
    ) as first:
        guard.admit(B)
    assert first.value.reason is FailureReason.DATA_REFUSED
    assert str(first.value).startswith("data_refused (209): ")
    with pytest.raises(
        DataRefusedError, match=r"reads dataset 'attic' may not publish to in/p1 .*\. Ask"
    ):
        guard.check(["out", "in/p1"])
    summed = MountRules((DataAccessGrant("attic", frozenset({A}), ("#",), sum_of=5),)).guard(
        ["attic"]
    )
    with pytest.raises(DataRefusedError, match="secure sums only: `roost data allow --sum-of 5`"):
        summed.admit(B)
    with pytest.raises(DataRefusedError) as caught:
        guard.check([f"blobs/p1/{C}/0"])
    assert "blobs/p1/#" in str(caught.value)
    assert C not in str(caught.value)
    with pytest.raises(DataRefusedError, match="may not publish to blobs from"):
        guard.check(["blobs"])


TOLD = AttemptOutcome(
    FailureReason.TRAP, "it read 4711", 3, "4711", Usage(wall_s=1.5, out_bytes=4711)
)


def test_redacted_outcome_keeps_only_failure_reason_and_duration() -> None:
    """GUEST-048."""
    guard = MountRules((allow("attic", A),)).guard(["attic"]).admit(A)
    assert guard.withholds_details
    said = guard.redact(TOLD)
    assert said.reason is FailureReason.TRAP
    assert "4711" not in repr(said)
    assert "attic" in said.message
    assert said.usage == Usage(wall_s=1.5)
    assert guard.redact(AttemptOutcome(None, exit_code=0)) == AttemptOutcome(
        None, exit_code=0, usage=Usage()
    )


@pytest.mark.parametrize(
    ("attic", "cellar", "quiet"), [(True, True, False), (True, False, True), (False, False, True)]
)
def test_details_are_withheld_unless_every_mount_allows_reports(
    attic: bool, cellar: bool, quiet: bool
) -> None:
    """GUEST-048."""
    rules = MountRules((allow("attic", A, reports=attic), allow("cellar", A, reports=cellar)))
    guard = rules.guard(["attic", "cellar"]).admit(A)
    assert guard.withholds_details is quiet
    assert (guard.redact(TOLD) == TOLD) is not quiet


def test_report_permission_applies_per_image() -> None:
    """GUEST-048."""
    rules = MountRules((allow("attic", A), allow("attic", B, reports=True)))
    assert rules.guard(["attic"]).admit(A).withholds_details
    assert not rules.guard(["attic"]).admit(B).withholds_details
    assert not DataGuard().withholds_details, "a task without guarded mounts speaks freely"


def test_presence_predicts_which_images_a_policy_admits() -> None:
    """A client can check a request against the owner's policy before it starts (GUEST-050)."""
    grants = (
        DataAccessGrant("a", frozenset({A}), ("#",), sum_of=4),
        allow("a", "program:fit"),
        allow("any", ANY),
        allow("programs", "program:fit"),
    )
    rules = MountRules(grants, closed=frozenset({"closed"}))
    old = Presence(
        proplet_id="p",
        status=PresenceStatus.ONLINE,
        boot_id="b",
        guarded=tuple(rules.with_own_terms),
    )
    new = Presence.decode(
        old.model_copy(update={"readers": announce_terms(rules, {}).readers}).encode()
    )
    guest, other, registry = f"blob:operator/{A}", f"blob:operator/{B}", "oci://r/guest:1"
    images = (guest, other, "program:fit", "program:x", registry)
    assert [new.may_read("a", image) for image in images] == [True, False, True, False, None]
    assert [new.min_sum_size("a", image) for image in images] == [4, 0, 0, 0, 0]
    assert all(new.may_read(mount, image) for mount in ("any", "open") for image in images)
    assert [new.may_read("closed", guest), new.may_read("programs", registry)] == [False, False]
    assert old.may_read("a", guest) is None


def test_presence_omits_a_mount_with_too_many_readers() -> None:
    """Its policy is then unknown rather than incomplete (GUEST-050)."""
    many = allow("a", *(f"program:p{n}" for n in range(MAX_READERS + 1)))
    assert announce_terms(MountRules((many, allow("b", A))), {}).readers == {
        "b": {f"sha256:{A}": 0}
    }


@pytest.mark.parametrize("topic", ["in/p1", f"blobs/p1/{C}/0"])
def test_a_refused_topic_names_the_option_that_allows_it(topic: str) -> None:
    """Without `--topic`, `roost data allow` changes nothing for this program."""
    guard = MountRules((allow("attic", A, topics=("out",)),)).guard(["attic"])
    with pytest.raises(DataRefusedError, match="repeat `roost data allow` with a `--topic`"):
        guard.check([topic])


@pytest.mark.parametrize("reports", [False, True])
def test_request_cannot_enable_reports_that_the_owner_forbids(reports: bool) -> None:
    """CODE-004."""
    guard = DataGuard({"attic": (DataAccessGrant("attic", frozenset({A}), (), reports=reports),)})
    assert guard.environment({"ROOST_REPORTS": "1"}, "p1") == {
        "ROOST_REPORTS": str(int(reports)),
        "ROOST_GUARDED": "1",
    }
