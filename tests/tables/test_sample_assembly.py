"""Declaring and assembling samples (TABLE-050, TABLE-051, TABLE-053)."""

import json
from unittest.mock import patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from roost.tables import TableError
from roost.tables.collecting import waiting_samples
from roost.tables.collecting.assembler import Assembler, Message
from roost.tables.collecting.sample_declaration import SampleDeclaration

T0 = 1_800_000_000
INPUTS = {
    "door": {"topic": "r/door", "type": "words", "hold_s": 100},
    "heat": {"topic": "r/heat", "hold_s": 100, "range": [-40, 125]},
}
TIMED = {"inputs": {"heat": {"topic": "r/heat", "path": "v"}}, "time": "ts"}


def declare(late=None, **changes):
    label = {"name": "state", "topic": "r/state", "wait_s": 300, **(late or {})}
    document = {"inputs": INPUTS, "trigger": "r/heat", "label": label, **changes}
    return SampleDeclaration.from_json(document)


class _Feed:
    """An assembler that is restarted from its serialized state before every event."""

    def __init__(self, late=None, **changes):
        self.assembler = Assembler(declare(late, **changes))
        self.ready, self.complete, self.refusals = [], [], []

    def _restarted(self):
        state = json.loads(json.dumps(self.assembler.state(), allow_nan=False))
        declaration = SampleDeclaration.from_json(self.assembler.declaration.to_json())
        self.assembler = Assembler(declaration, state)
        return self.assembler

    def _keep(self, output):
        self.ready += output.ready
        self.complete += output.complete
        self.refusals += filter(None, [output.refusal])

    def send(self, topic, payload, at=0, *, retained=False, queued=False):
        text = payload if isinstance(payload, str) else json.dumps(payload)
        message = Message(f"r/{topic}", text.encode(), T0 + at, retained, queued)
        self._keep(self._restarted().receive(message))

    def advance(self, at):
        if self._restarted().is_due(T0 + at):
            self._keep(self.assembler.advance(T0 + at))

    @property
    def rows(self):
        return [tuple(sample.values.values()) for sample in self.ready]

    @property
    def labeled(self):
        return [(sample.values["heat"], sample.label) for sample in self.complete]


def test_a_value_is_held_and_then_missing():
    feed = _Feed()
    feed.send("heat", "20", 0)
    feed.send("door", "ON", 1)
    feed.send("other", "7", 2)
    feed.send("heat", " 21.5\n", 101)
    feed.send("heat", '"22"', 102)
    feed.send("door", "OFF", 103)
    feed.send("heat", "unavailable", 104)
    feed.send("door", "unknown", 105)
    feed.send("heat", "23", 106)
    assert feed.rows == [(None, 20), ("ON", 21.5), (None, 22), ("OFF", None), (None, 23)]
    assert feed.assembler.counts["missing door"] == 3


@pytest.mark.parametrize("value", ["hot", "-999", "1e999", '{"a": 1}', "[1]", "{", "1_0"])
def test_an_invalid_value_is_refused_and_triggers_nothing(value):
    feed = _Feed()
    feed.send("door", "ON")
    feed.send("heat", value)
    assert (feed.ready, len(feed.refusals)) == ([], 1)


def test_a_retained_message_only_fills_an_input_that_has_no_value():
    feed = _Feed()
    for topic, value in (("door", "ON"), ("heat", "5"), ("state", "worn")):
        feed.send(topic, value, retained=True)
    feed.send("heat", "20", 1)
    feed.send("state", "worn", 2, retained=True)
    feed.send("door", "ON", 200, retained=True)
    feed.send("heat", "21", 201)
    assert (feed.rows, feed.complete) == ([("ON", 20), (None, 21)], [])


def test_a_label_in_the_message_is_stored_and_never_served():
    inputs = {"heat": {"topic": "r/heat", "path": "air.0.heat"}}
    feed = _Feed(inputs=inputs, id="id", label={"name": "state", "path": "state"})
    feed.send("heat", {"air": [{"heat": 1}], "state": "ok", "ts": 5})
    feed.send("heat", {"air": [{"heat": 2}], "id": 7})
    assert feed.labeled == [(1, "ok")]
    assert [sample.to_message() for sample in feed.ready] == [b'{"id":7,"heat":2.0}']


@pytest.mark.parametrize(
    ("late", "expected"),
    [
        ({}, [(2, "a"), (3, "c")]),
        ({"default": "z"}, [(2, "a"), (3, "c"), (1, "z")]),
        ({"applies_to": "all"}, [(1, "a"), (2, "a"), (3, "c")]),
        ({"applies_to": "next"}, [(3, "b")]),
        ({"delay_s": 70, "tolerance_s": 5}, [(1, "a"), (2, "c")]),
    ],
)
def test_a_label_without_a_reference_finds_its_samples(late, expected):
    feed = _Feed(late)
    for at, topic, value in (
        *((0, "heat", 1), (60, "heat", 2), (70, "state", "a"), (80, "state", "b")),
        *((120, "heat", 3), (129, "state", "c")),
    ):
        feed.send(topic, value, at)
    feed.advance(1000)
    assert (feed.labeled, feed.assembler.waiting) == (expected, 0)
    assert feed.assembler.counts["unlabeled"] == 3 - len(expected)


def test_a_label_names_the_id_that_was_served():
    feed = _Feed({"path": "state", "id": "id"})
    for heat in (1, 2, 3):
        feed.send("heat", heat)
    ids = [json.loads(sample.to_message())["id"] for sample in feed.ready]
    for id_ in (ids[1], ids[1], ids[0], "other", None):
        feed.send("state", {"id": id_, "state": "worn"}, 5)
    assert feed.labeled == [(2, "worn"), (1, "worn")]
    assert (feed.assembler.counts["unmatched"], len(feed.refusals)) == (1, 1)


def test_event_times_survive_a_burst_duplicates_and_a_wrong_clock():
    feed = _Feed({"path": "v", "time": "ts"}, **TIMED)
    feed.send("state", {"v": "early", "ts": T0 + 60})
    for heat, time in ((1, T0), (1, T0), (2, T0 + 60), (8, 2 * T0), (3, T0 + 120), (9, 5)):
        feed.send("heat", {"v": heat, "ts": time})
    feed.send("state", {"v": "ms", "ts": 1000 * T0})
    feed.send("state", {"v": "iso", "ts": "2027-01-15T09:02:00+01:00"})
    assert feed.labeled == [(2, "early"), (1, "ms"), (3, "iso")]
    for minute in (10, 11):
        feed.send("heat", {"v": 4, "ts": T0 + 60 * minute})
    assert (feed.assembler.waiting, feed.assembler.counts["duplicates"]) == (2, 1)


def test_an_outage_or_a_clock_that_goes_back_does_not_change_a_wait():
    feed = _Feed()
    feed.send("heat", 1, 0)
    feed.assembler.resume(T0 + 5000)
    feed.send("state", "a", 5001)
    feed.send("heat", 2, 5002)
    feed.send("door", "ON", -9000)
    feed.advance(-8699)
    assert (feed.labeled, feed.assembler.counts["unlabeled"]) == ([(1, "a")], 1)


@pytest.mark.parametrize("default", [None, "ok"])
def test_readings_that_were_queued_without_a_time_get_no_label(default):
    """TABLE-056. Ten readings a second, of which 10 to 49 arrive in a burst at 5 s."""
    feed = _Feed({"path": "v", "time": "ts", "default": default})
    for n in range(70):
        is_queued = 10 <= n < 50
        feed.send("heat", n, 5 + n / 10_000 if is_queued else n / 10 + 0.01, queued=is_queued)
    for n in range(70):
        feed.send("state", {"v": f"of {n}", "ts": T0 + n / 10}, 8)
    feed.advance(1000)
    assert feed.labeled == [(n, f"of {n}") for n in (*range(10), *range(51, 70))]
    counts = feed.assembler.counts
    assert (len(feed.ready), counts["untimed_labels"], counts["unmatched"]) == (70, 41, 0)
    assert (counts["untimed"], counts["unlabeled"]) == (41, 0)


def test_a_queued_label_with_a_delay_labels_nothing_and_prevents_the_default():
    """TABLE-056."""
    feed = _Feed({"delay_s": 60, "default": "ok"})
    for at in (0, 30, 40, 50):
        feed.send("heat", at, at)
    feed.send("door", "ON", 70)
    feed.send("state", "fault of 30", 100, queued=True)
    feed.advance(1000)
    assert feed.labeled == [(0, "ok"), (50, "ok")]
    assert (feed.assembler.counts["untimed"], feed.assembler.counts["untimed_labels"]) == (2, 1)


@pytest.mark.parametrize(
    ("changes", "heat", "state"),
    [
        ({}, 1, "a"),
        ({"late": {"path": "v", "time": "ts"}, **TIMED}, {"v": 1, "ts": T0}, {"v": "a", "ts": T0}),
    ],
)
def test_queued_readings_are_labeled_by_their_order_or_event_time(changes, heat, state):
    """TABLE-056."""
    feed = _Feed(**changes)
    feed.send("heat", heat, 5000, queued=True)
    feed.send("state", state, 5000, queued=True)
    assert feed.labeled == [(1, "a")]


@pytest.mark.parametrize(("outage_s", "stored", "untimed"), [(500, 5, 0), (700, 2, 2)])
def test_queued_readings_make_no_window_if_they_could_hide_a_gap(outage_s, stored, untimed):
    """TABLE-056."""
    feed = _Feed(label={"input": "heat"})
    for n, at in enumerate((0, 1, outage_s, outage_s, outage_s + 2, outage_s + 3)):
        feed.send("heat", n, at, queued=at == outage_s)
    assert (len(feed.complete), feed.assembler.counts["untimed"]) == (stored, untimed)


def test_an_interval_takes_no_reading_in_the_middle_of_a_backlog():
    """TABLE-056."""
    feed = _Feed(trigger=60)
    feed.send("heat", 1, 1)
    feed.assembler.resume(T0 + 179)
    for heat, at in ((2, 179), (3, 181), (4, 182)):
        feed.send("heat", heat, at, queued=True)
    feed.advance(183)
    feed.advance(240)
    assert (feed.rows, feed.assembler.counts["untimed"]) == ([(None, 4)], 3)


@pytest.mark.parametrize(
    ("end", "labels"), [(200, ["fault", "fault", "fault", "ok"]), (1200, ["fault", "ok", "ok"])]
)
def test_a_queued_reading_is_not_stored_if_its_label_may_have_expired(end, labels):
    """TABLE-056."""
    feed = _Feed({"applies_to": "next", "default": "ok"})
    feed.send("state", "fault", 0)
    feed.send("heat", 1, 60)
    feed.send("heat", 2, end, queued=True)
    feed.send("heat", 3, end + 1)
    feed.send("heat", 4, 2000)
    assert [label for _, label in feed.labeled] == labels
    assert feed.assembler.counts["untimed"] == 4 - len(labels)


def test_a_queued_label_applies_to_the_next_samples_only_while_it_cannot_have_expired():
    """TABLE-056. The label was sent between 0 and 200 s, and holds for 300 s."""
    feed = _Feed({"applies_to": "next", "default": "ok"})
    feed.send("heat", 0, 0)
    feed.send("state", "fault", 200, queued=True)
    for heat, at in enumerate((299, 301, 499, 501), 1):
        feed.send("heat", heat, at)
    assert feed.labeled == [(0, "ok"), (1, "fault"), (4, "ok")]


@pytest.mark.parametrize(("end", "stored"), [(200, 3), (20_000, 0)])
def test_a_label_for_all_samples_does_not_cover_a_backlog_longer_than_the_wait(end, stored):
    """TABLE-056."""
    feed = _Feed({"applies_to": "all", "default": "ok"})
    feed.send("heat", 0, 0)
    feed.assembler.resume(T0 + end)
    feed.send("heat", 1, end, queued=True)
    feed.send("heat", 2, end, queued=True)
    feed.send("state", "fault", end, queued=True)
    feed.send("heat", 3, end, queued=True)
    feed.advance(end + 1000)
    assert feed.labeled == [(0, "fault"), (1, "fault"), (2, "fault"), (3, "ok")] * bool(stored)
    assert feed.assembler.counts["untimed"] == (0 if stored else 4)


@pytest.mark.parametrize(("end", "labeled"), [(70, [(1, "fault")]), (5000, [])])
def test_a_queued_label_does_not_reach_back_over_skipped_readings(end, labeled):
    """TABLE-056."""
    feed = _Feed({"default": "ok"}, trigger=60)
    feed.send("heat", 1, 1)
    feed.advance(60)
    feed.assembler.resume(T0 + end)
    feed.send("state", "fault", end, queued=True)
    assert (feed.labeled, feed.assembler.waiting) == (labeled, 0)


def test_a_sample_names_its_missing_inputs_also_within_a_window():
    """TABLE-052."""
    feed = _Feed(window=2)
    feed.send("door", "ON")
    for at, heat in ((1, "1"), (2, "unavailable"), (3, "3"), (4, "4"), (102, "5")):
        feed.send("heat", heat, at)
    messages = [json.loads(sample.to_message()) for sample in feed.ready]
    assert [m.get("missing_inputs") for m in messages] == [["heat"], ["heat"], None, ["door"]]


def test_waiting_samples_are_bounded():
    feed = _Feed({"applies_to": "all"})
    with patch.object(waiting_samples, "MAX_WAITING", 2):
        for heat in range(5):
            feed.send("heat", heat)
    feed.send("state", "a")
    assert (feed.labeled, feed.assembler.counts["overflowed"]) == ([(0, "a"), (4, "a")], 3)


@pytest.mark.parametrize("applies_to", ["last", "all"])
def test_samples_of_a_fast_feed_reach_their_deadline(applies_to):
    assembler, complete = Assembler(declare({"default": "ok", "applies_to": applies_to})), []
    with patch.object(waiting_samples, "MAX_WAITING", 40):
        for n in range(901):
            complete += assembler.receive(Message("r/heat", b"1", T0 + n)).complete
            assert assembler.waiting <= 40
    assert [sample.time - T0 for sample in complete] == [*range(0, 600, 15)]
    assert assembler.receive(Message("r/state", b"bad", T0 + 900)).complete[-1].time == T0 + 900


def test_an_interval_samples_held_values_and_skips_an_outage():
    feed = _Feed(trigger=60)
    feed.send("heat", 1, 1)
    feed.send("heat", 2, 61)
    feed.advance(125)
    feed.advance(185)
    feed.send("heat", 3, 190)
    feed.assembler.resume(T0 + 250)
    feed.advance(251)
    feed.send("heat", 4, 299)
    feed.advance(300)
    assert [(s.time - T0, s.values["heat"]) for s in feed.ready] == [(60, 1), (120, 2), (300, 4)]


def test_an_interval_follows_event_times_in_a_burst():
    feed = _Feed(trigger=60, **TIMED)
    for time in (0, 30, 60, 190, 10**8, 10**8 + 61):
        feed.send("heat", {"v": time, "ts": T0 + time})
    assert feed.rows == [(0,), (60,), (60,), (60,), (190,), (10**8,)]


def test_a_forecast_stores_the_inputs_that_it_served_and_spans_no_gap():
    feed = _Feed(window=2, max_gap_s=90, label={"input": "heat", "horizon": 2})
    for minute, heat in ((0, 1), (1, 2), (2, 4), (3, 8), (4, 16), (9, 32), (10, 64)):
        feed.send("heat", heat, 60 * minute)
    assert feed.rows == [(None, 2, 1), (None, 4, 2), (None, 8, 4), (None, 16, 8), (None, 64, 32)]
    assert feed.complete == [feed.ready[0]._replace(label=6), feed.ready[1]._replace(label=12)]


def test_readings_of_an_interrupted_window_are_counted():
    feed = _Feed(window=2, max_gap_s=90, label={"input": "heat"})
    for minute, expected in ((0, 0), (1, 0), (2, 0), (5, 0), (6, 0), (9, 2), (12, 3)):
        feed.send("heat", 1, 60 * minute)
        assert feed.assembler.counts["interrupted"] == expected


def test_windows_without_a_label_follow_the_stride():
    feed = _Feed(window=2, stride=2, label=None)
    for heat in range(5):
        feed.send("heat", heat, heat)
    assert [sample.values["heat:mean@2"] for sample in feed.complete] == [0.5, 2.5]


def test_an_edit_keeps_the_waiting_samples_that_still_fit():
    feed = _Feed()
    feed.send("heat", 1)
    feed.assembler = feed.assembler.with_declaration(declare({"wait_s": 900}))
    feed.send("state", "a", 800)
    feed.send("heat", 2, 801)
    edited = feed.assembler.with_declaration(declare(inputs={"heat": INPUTS["heat"]}))
    assert (feed.labeled, edited.waiting, edited.counts["unlabeled"]) == ([(1, "a")], 1, 0)
    added = edited.with_declaration(declare())
    assert (added.waiting, added.counts["unlabeled"]) == (0, 1)


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({"triger": 5}, "did you mean 'trigger'"),
        ({"inputs": {"a": {"topic": "r/a", "hold_s": "5"}}}, "inputs.a.hold_s must be a number"),
        ({"inputs": {"a": {"path": "a"}}}, "lacks the key 'topic'"),
        ({"inputs": {"a": {"topic": "r/#/a"}}}, "topic must be"),
        ({"inputs": {"a": {"topic": "r/+"}}}, "the input 'a' is the label"),
        ({"inputs": {"state": {"topic": "r/a"}}}, "the name of an input"),
        ({"inputs": {"a": {"topic": "r/a", "hold_s": 0}}}, "raise its hold_s"),
        ({"label": {"name": "b", "path": ""}}, "the input 'heat' is the label"),
        ({"label": {"input": "door"}}, "for a forecast"),
        ({"label": {"input": "x"}}, "must be one of door, heat"),
        ({"late": {"id": "id", "time": "ts"}}, "only one of"),
        ({"publish": "r/heat"}, "also reads"),
        ({"window": 10**9}, "lower samples.window"),
        ({"trigger": 5, "id": "id"}, "make samples.trigger a topic"),
    ],
)
def test_an_invalid_declaration_names_the_key(changes, text):
    with pytest.raises(TableError, match=text):
        declare(**changes)


VALUES = st.none() | st.booleans() | st.floats() | st.integers() | st.text(max_size=3)
PAYLOADS = VALUES | st.dictionaries(st.sampled_from(["v", "ts", "id"]), VALUES | st.lists(VALUES))
EVENTS = st.tuples(st.sampled_from(["heat", "door", "state"]), PAYLOADS, st.integers(-999, 999))


@settings(max_examples=40)
@given(st.lists(EVENTS, max_size=12), st.sampled_from(["r/heat", 60]), st.booleans())
def test_no_message_breaks_the_assembler_or_its_state(events, trigger, is_timed):
    timed = TIMED | {"late": {"path": "v", "time": "ts"}}
    feed = _Feed(trigger=trigger, **(timed if is_timed else {}))
    for event in events:
        feed.send(*event)
    served = {sample.id: sample.values for sample in feed.ready}
    assert all(sample.values.keys() == served[sample.id].keys() for sample in feed.complete)
