"""Topics as data (WIRE rules)."""

from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.protocol.round import topics as round_topics
from roost.protocol.task import topics as task_topics
from roost.wire import blob
from roost.wire.topic import Topic, covers, find_filter_error, matches, overlaps

ALL = (*task_topics.TOPICS, *round_topics.TOPICS, *blob.TOPICS)
NAMES = (
    *("client", "task_id", "proplet_id", "round_id", "owner", "reader", "stream"),
    "order_id",
    *("sha256", "n", "name", "version", "experiment_id", "survey_id", "schedule_id", "sum_id"),
    "consumer",
)


@given(st.text(alphabet="abcXYZ019._-", min_size=1, max_size=64).filter(lambda s: s[0].isalnum()))
def test_format_and_match_are_inverse(id_: str) -> None:
    topic = task_topics.START.format(proplet_id=id_, task_id=f"{id_[:20]}:{id_[:20]}")
    assert task_topics.START.match(topic) == {
        "proplet_id": id_,
        "task_id": f"{id_[:20]}:{id_[:20]}",
    }


@pytest.mark.parametrize("bad", ["", "a/b", "+", "#", "a b", "ä", ".a", "a\n", "a" * 65, "a:", ":"])
def test_format_rejects_invalid_ids(bad: str) -> None:
    """An ID must not add topic levels or wildcards (WIRE-001, WIRE-002)."""
    with pytest.raises(ValueError, match="are not valid ids for the topic"):
        task_topics.STATE.format(task_id=bad)


def test_each_topic_matches_exactly_one_template() -> None:
    fields = {**dict.fromkeys(NAMES, "7"), "sha256": "a" * 64, "stream": "b" * 16}
    samples = {row: row.format(**fields) for row in ALL}
    for row, topic in samples.items():
        assert [other for other in ALL if other.match(topic) is not None] == [row]
        assert matches(row.filter, topic)


@pytest.mark.parametrize(
    ("topic_filter", "topic", "covered"),
    [
        ("a/b", "a/b", True),
        ("a/+", "a/b", True),
        ("a/+", "a", False),
        ("a/+", "a/b/c", False),
        ("a/#", "a", True),
        ("a/#", "a/b/c", True),
        ("#", "a/b", True),
        ("+", "/", False),
        ("+/+", "/", True),
        ("#", "$SYS/x", False),
        ("+/x", "$SYS/x", False),
        ("$SYS/#", "$SYS/x", True),
        ("a/b/c", "a/b", False),
    ],
)
def test_filter_matching_follows_the_mqtt_spec(
    topic_filter: str, topic: str, covered: bool
) -> None:
    """See MQTT 5.0, section 4.7."""
    assert matches(topic_filter, topic) is covered


@pytest.mark.parametrize(
    ("topic_filter", "problem"),
    [
        ("#", None),
        ("+", None),
        ("a/+/b/#", None),
        ("$SYS/#", None),
        ("a/#/b", "# must be the whole last level"),
        ("a/b#", "# must be the whole last level"),
        ("a/##", "# must be the whole last level"),
        ("a/b+/c", "+ must be a whole level"),
        ("", "1 to 4096 bytes"),
        ("a\x00b", "characters"),
    ],
)
def test_filter_validation_rejects_misplaced_wildcards(
    topic_filter: str, problem: str | None
) -> None:
    """See MQTT 5.0, section 4.7.1."""
    found = find_filter_error(topic_filter)
    assert found is None if problem is None else problem in str(found)


@given(
    st.lists(st.sampled_from("ab+"), min_size=1, max_size=4),
    st.lists(st.sampled_from("ab+"), min_size=1, max_size=4),
    st.booleans(),
    st.booleans(),
    st.lists(st.sampled_from("ab"), min_size=1, max_size=5),
)
def test_filters_that_match_the_same_topic_overlap(
    a: list[str], b: list[str], a_multi: bool, b_multi: bool, topic: list[str]
) -> None:
    filter_a = "/".join([*a, *["#"] * a_multi])
    filter_b = "/".join([*b, *["#"] * b_multi])
    name = "/".join(topic)
    if matches(filter_a, name) and matches(filter_b, name):
        assert overlaps(filter_a, filter_b)
        assert overlaps(filter_b, filter_a)


def test_filter_covers_another_exactly_when_it_matches_a_superset() -> None:
    levels = [*product("ab+"), *product("ab+", repeat=2), *product("ab+", repeat=3)]
    filters = ["#", *("/".join(each) for each in levels), *("/".join((*e, "#")) for e in levels)]
    topics = ["/".join(each) for size in range(1, 6) for each in product("ab", repeat=size)]
    found = {each: frozenset(t for t in topics if matches(each, t)) for each in filters}
    for wide in filters[::2]:
        for narrow in filters[::3]:
            assert covers(wide, narrow) is (found[wide] >= found[narrow]), (wide, narrow)


@given(st.lists(st.sampled_from("ab+"), min_size=1, max_size=4))
def test_filters_that_overlap_share_a_topic(a: list[str]) -> None:
    for b in (["a"] * len(a), ["+"] * len(a), ["b"] * len(a)):
        common = [y if x == "+" else x for x, y in zip(a, b, strict=True)]
        topic = "/".join("a" if level == "+" else level for level in common)
        both = matches("/".join(a), topic) and matches("/".join(b), topic)
        assert overlaps("/".join(a), "/".join(b)) is both


def test_field_matches_only_its_custom_pattern() -> None:
    row = Topic("x_{n}", None, (), (), retained=False, about="", patterns=(("n", "[0-9]+"),))
    assert row.match("x_12") == {"n": "12"}
    assert row.match("x_a") is None
    assert row.filter == "+"
