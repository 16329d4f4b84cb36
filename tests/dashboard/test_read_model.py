"""The read model: retained messages in, things and changes out."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.chassis.received_message import ReceivedMessage
from roost.client.state.read_model import RETENTION_S, EntityChange, EntityKind, ReadModel
from roost.coordinator.core.round.reports import STILL_TRAINING
from roost.dashboard.core.change_feed import ChangeFeed
from roost.dashboard.core.learning_curves import downsample, experiment_curve
from roost.dashboard.core.list_pagination import Filters, list_page
from roost.dashboard.core.response_builders import build_entity_response
from roost.dashboard.core.response_models import PropletItem, RoundDetail, TaskItem
from roost.dashboard.core.round_timeline import build_timeline
from roost.protocol.phone import topics as phone_topics
from roost.protocol.phone.messages import (
    BridgeCard,
    BridgeStatus,
    PhoneLine,
    PhonesState,
    Wakefulness,
)
from roost.protocol.round import topics as learning
from roost.protocol.round.messages import CurvePoint, ExperimentCurve, MeasureOn, RoundStatus
from roost.protocol.task.state import Durations

from .messages import (
    experiment,
    open_round_state,
    presence,
    retained_message,
    round_outcome,
    task,
    telemetry,
)

NAMES = ("a", "b", "e:0001", "e:0002")
MESSAGES = (
    *(make(name) for name in NAMES for make in (open_round_state, round_outcome, task)),
    *(make(name) for name in NAMES[:2] for make in (presence, telemetry, experiment)),
    presence("a", "offline"), task("a", "failed"), open_round_state("b", 2),
    experiment("b", "completed"),
)  # fmt: skip
CLEARED = tuple(replace(message, payload=b"") for message in MESSAGES)
BROKEN = tuple(replace(message, payload=b"{") for message in MESSAGES[:6])
HISTORY = st.lists(st.sampled_from((*MESSAGES, *CLEARED, *BROKEN)), max_size=30)


def everything(site: ReadModel) -> dict[EntityChange, str]:
    """All things, as readers see them, but for times."""
    return {
        EntityChange(kind, id_): found.model_dump_json(exclude={"since", "started_at", "ended_at"})
        for kind in EntityKind
        for id_ in site.summaries(kind)
        if (found := build_entity_response(site, kind, id_)) is not None
    }


@given(HISTORY)
def test_only_the_last_message_of_each_topic_counts(history: list[ReceivedMessage]) -> None:
    """A late subscriber that gets only the retained messages sees the same state (API-002)."""
    early, late = ReadModel(), ReadModel(keeps_read=True)
    for at, message in enumerate(history):
        early.apply(message, float(at))
    for message in {each.topic: each for each in history}.values():
        late.apply(replace(message, retain=True), 1e6)
    assert everything(early) == everything(late)


@given(HISTORY)
def test_change_feed_reproduces_the_current_state(history: list[ReceivedMessage]) -> None:
    """API-010."""
    site, feed, seen = ReadModel(), ChangeFeed(), dict[EntityChange, str]()
    number = 0
    for at, message in enumerate(history):
        feed.add(site.apply(message, float(at)))
        if at % 3 == 0:
            continue  # it was away
        news = feed.changes_since(number)
        assert news.changes is not None
        number = news.last
        now = everything(site)
        for _, change in news.changes:
            seen.pop(change, None)
            if change in now:
                seen[change] = now[change]
        assert seen == now


def test_change_feed_signals_a_cursor_outside_its_range() -> None:
    """API-010."""
    feed = ChangeFeed(longest=2)
    feed.add(EntityChange(EntityKind.TASK, name) for name in "abc")
    assert feed.changes_since(0).changes is None
    assert feed.changes_since(1).changes == (
        (2, EntityChange(EntityKind.TASK, "b")),
        (3, EntityChange(EntityKind.TASK, "c")),
    )
    assert feed.changes_since(3).changes == ()
    assert feed.changes_since(4).changes is None


def test_round_times_come_from_message_arrival_or_expiry() -> None:
    """The outcome takes precedence over the round's state."""
    site = ReadModel()
    site.apply(open_round_state("e:0001", updates=1), 100.0)
    site.apply(
        round_outcome("e:0001", updates=2, duration_s=7.0, verdicts={"p": "accepted"}), 107.0
    )
    found = build_entity_response(site, EntityKind.ROUND, "e:0001")
    assert isinstance(found, RoundDetail)
    assert (found.state, found.updates, found.participants) == ("completed", 2, 3)
    assert (found.started_at, found.ended_at, found.experiment_id) == (100.0, 107.0, "e")
    old = replace(round_outcome("old", duration_s=5.0), retain=True, expiry_s=RETENTION_S - 3600)
    site.apply(old, 10_000.0)
    found = build_entity_response(site, EntityKind.ROUND, "old")
    assert isinstance(found, RoundDetail)
    assert (found.started_at, found.ended_at) == (6395.0, 6400.0)


def test_expired_messages_are_removed() -> None:
    """The broker sends no notification when a message expires (API-003)."""
    site = ReadModel()
    site.apply(replace(task("t", "succeeded"), expiry_s=60.0), 0.0)
    assert site.expire(59.0) == ()
    assert site.expire(60.0) == (EntityChange(EntityKind.TASK, "t"),)
    assert build_entity_response(site, EntityKind.TASK, "t") is None


def test_proplet_combines_presence_with_telemetry_only_while_online() -> None:
    site = ReadModel()
    site.apply(telemetry("p", load=0.5, battery=80.0), 1.0)
    assert build_entity_response(site, EntityKind.PROPLET, "p") is None
    site.apply(presence("p", labels={"room": "<b>"}), 2.0)
    found = build_entity_response(site, EntityKind.PROPLET, "p")
    assert isinstance(found, PropletItem)
    assert (found.load, found.battery, found.labels, found.since) == (0.5, 80.0, {"room": "<b>"}, 2)
    site.apply(presence("p", "offline"), 3.0)
    found = build_entity_response(site, EntityKind.PROPLET, "p")
    assert isinstance(found, PropletItem)
    assert (found.status, found.load, found.since) == ("offline", None, 3.0)


def test_task_is_linked_to_its_round_by_id_prefix() -> None:
    site = ReadModel()
    site.apply(task("r-1:p", proplet="p"), 1.0)
    site.apply(task("x:p"), 1.0)
    site.apply(open_round_state("r-1"), 1.0)
    rounds = [build_entity_response(site, EntityKind.TASK, name) for name in ("r-1:p", "x:p")]
    assert [each.round_id for each in rounds if isinstance(each, TaskItem)] == ["r-1", None]
    assert list_page(site, EntityKind.ROUND, Filters(proplet="p"), 9).ids == ("r-1",)
    assert list_page(site, EntityKind.ROUND, Filters(proplet="q"), 9).ids == ()


@given(
    st.lists(st.tuples(st.integers(0, 30), st.booleans()), unique_by=lambda each: each[0]),
    st.integers(1, 5),
)
def test_pagination_has_no_gaps_or_duplicates_while_rounds_are_added(
    rounds: list[tuple[int, bool]], limit: int
) -> None:
    """API-004."""
    site = ReadModel()
    for number, is_over in rounds:
        site.apply(
            (round_outcome if is_over else open_round_state)(f"r-{number}"), float(number % 4)
        )
    shown, cursor = list[str](), None
    while True:
        found = list_page(site, EntityKind.ROUND, Filters(), limit, cursor)
        shown += found.ids
        cursor = found.next
        if cursor is None:
            break
        site.apply(open_round_state(f"s-{len(shown)}"), 99.0)
    assert len(shown) == len(set(shown))
    assert {f"r-{number}" for number, _ in rounds} == {name for name in shown if name[0] == "r"}
    over = [is_over for name in shown for number, is_over in rounds if name == f"r-{number}"]
    assert over == sorted(over)


def test_curve_accuracy_comes_from_the_next_rounds_base_evaluation() -> None:
    site = ReadModel()
    for number in range(1, 6):
        site.apply(
            round_outcome(
                f"e:{number:04d}",
                base_model=f"m_v{number - 1}",
                model_topic=f"m_v{number}",
                base_evaluation={"accuracy": number / 10, "num_samples": 9},
                metrics={"loss": 1.0 / number},
            ),
            float(number),
        )
    found = experiment_curve(site, "e")
    assert found.rounds == (1, 2, 3, 4, 5)
    assert found.accuracy == (0.2, 0.3, 0.4, 0.5, None)
    assert found.training_loss[1] == 0.5
    assert experiment_curve(site, "e", 3).rounds == (1, 3, 5)
    assert experiment_curve(site, "other").rounds == ()


def test_a_curve_outlives_its_rounds() -> None:
    """The coordinator retains the metrics; an evicted round's point has no round id (EXP-015)."""
    site = ReadModel()
    site.apply(experiment("e", "completed", 2), 1.0)
    points = tuple(
        CurvePoint(
            round=number,
            outcome=RoundStatus.COMPLETED,
            base_model=f"m_v{number - 1}",
            model_topic=f"m_v{number}",
            base_evaluation={"accuracy": number / 10, "num_samples": 9},
            evaluation={"accuracy": 0.9, "num_samples": 9} if number == 2 else {},
            metrics={"loss": 1.0 / number},
        )
        for number in (1, 2)
    )
    message = ExperimentCurve(experiment_id="e", points=points)
    site.apply(retained_message(learning.EXPERIMENT_CURVE, message, experiment_id="e", n="0"), 2.0)
    site.apply(round_outcome("e:0002", base_model="m_v1", model_topic="m_v2"), 3.0)
    found = experiment_curve(site, "e")
    assert (found.rounds, found.round_ids) == ((1, 2), (None, "e:0002"))
    assert found.accuracy == (0.2, 0.9)


@given(st.integers(0, 50), st.integers(1, 20))
def test_downsampled_curve_keeps_its_endpoints(length: int, most: int) -> None:
    points = list(range(length))
    shown = list(downsample(points, most))
    assert len(shown) == min(length, most)
    assert shown == sorted(set(shown))
    assert shown[-1:] == points[-1:]
    assert most == 1 or shown[:1] == points[:1]


def spent(queued: float, dispatched: float, running_: float) -> Durations:
    """How long a task was in each state."""
    return Durations(queued_s=queued, dispatched_s=dispatched, running_s=running_)


def test_timeline_shows_device_metrics_only_for_evaluation_rounds() -> None:
    """Metrics reported during training are optimistic."""
    site = ReadModel()
    told = {"accuracy": 0.9, "event": "evaluated"}
    for round_id, measure_on in (("e:1", None), ("e:1.evaluation", MeasureOn.HELD_OUT)):
        site.apply(task(f"{round_id}:a", "succeeded", progress=told), 1.0)
        verdicts = {"a": "accepted", "b": "missing"}
        site.apply(round_outcome(round_id, verdicts=verdicts, measure_on=measure_on), 2.0)
    found = [build_timeline(site, each) for each in ("e:1", "e:1.evaluation")]
    measured = [[lane.evaluation for lane in each.devices] for each in found if each]
    assert measured == [[{}, {}], [{"accuracy": 0.9}, {}]]


def test_timeline_shows_update_staleness() -> None:
    site = ReadModel()
    site.apply(open_round_state("e:0001"), 100.0)
    site.apply(task("e:0001:b", "succeeded", durations=spent(0, 1, 8)), 109.0)
    site.apply(open_round_state("e:0003", updates=1, staleness={"b": 2}), 107.0)
    site.apply(task("e:0003:a", durations=spent(0, 1, 0)), 108.0)
    found = build_timeline(site, "e:0003")
    assert found is not None
    assert [(each.proplet, each.rounds_late) for each in found.devices] == [("a", 0), ("b", 2)]
    site.apply(task("e:0003:a", "succeeded", durations=spent(0, 1, 3)), 111.0)
    verdicts = {"a": "accepted", "b": "accepted"}
    outcome = round_outcome(
        "e:0003", updates=2, duration_s=4.0, verdicts=verdicts, staleness={"b": 2}
    )
    site.apply(outcome, 111.0)
    found = build_timeline(site, "e:0003")
    assert found is not None
    assert found.devices[1].rounds_late == 2
    assert [(bar.state, bar.from_, bar.to) for bar in found.devices[1].bars] == [
        ("fetching", 100.0, 101.0), ("training", 101.0, 109.0), ("sent", 109.0, 109.0)
    ]  # fmt: skip
    site.apply(retained_message(learning.ROUND_STATE, None, round_id="e:0001"), 112.0)
    assert build_timeline(site, "e:0003") == found, "its task tells when a forgotten round began"


def test_timeline_marks_stragglers_as_late() -> None:
    site = ReadModel()
    site.apply(open_round_state("r"), 100.0)
    site.apply(task("r:a", "succeeded", durations=spent(0, 1, 2)), 104.0)
    site.apply(task("r:b", "succeeded", durations=spent(1, 1, 2)), 104.0)
    site.apply(task("r:c", durations=spent(0, 3, 0)), 103.0)
    found = build_timeline(site, "r")
    assert found is not None
    assert (found.from_, found.to, found.kth) == (100.0, None, None)
    assert [(bar.state, bar.from_, bar.to) for bar in found.devices[2].bars] == [
        ("fetching", 100.0, 103.0), ("training", 103.0, None)
    ]  # fmt: skip
    site.apply(task("r:c", "cancelled", durations=spent(0, 3, 2)), 105.0)
    verdicts = {"a": "accepted", "b": "accepted", "c": "missing"}
    site.apply(round_outcome("r", updates=2, duration_s=5.0, verdicts=verdicts), 105.0)
    found = build_timeline(site, "r")
    assert found is not None
    assert (found.from_, found.to) == (100.0, 105.0)
    assert found.kth is not None
    assert (found.kth.proplet, found.kth.at) == ("b", 104.0)
    ends = [lane.bars[-1] for lane in found.devices]
    assert [(bar.state, bar.from_) for bar in ends] == [
        ("sent", 103.0), ("sent", 104.0), ("late", 105.0)
    ]  # fmt: skip
    assert build_timeline(site, "other") is None
    site.apply(presence("c"), 106.0)
    late = build_entity_response(site, EntityKind.PROPLET, "c")
    assert isinstance(late, PropletItem)
    assert (late.late, late.recent_rounds) == (1, 1)


@pytest.mark.parametrize("said", [STILL_TRAINING, "missing: it still trained at the end"])
def test_asynchronous_straggler_is_not_counted_as_late(said: str) -> None:
    site = ReadModel()
    site.apply(presence("a"), 1.0)
    site.apply(round_outcome("e:0001", verdicts={"a": said}), 1.0)
    site.apply(round_outcome("e:0002", verdicts={"a": "missing: it was stopped"}), 1.0)
    found = build_entity_response(site, EntityKind.PROPLET, "a")
    assert isinstance(found, PropletItem)
    assert (found.late, found.recent_rounds) == (1, 2)


def test_completed_round_has_its_ignored_fields_and_last_refusal() -> None:
    site = ReadModel()
    site.apply(open_round_state("r", last_refusal="p: bad_update"), 100.0)
    site.apply(round_outcome("r", ignored_fields=("ticket",)), 107.0)
    round_ = build_entity_response(site, EntityKind.ROUND, "r")
    assert isinstance(round_, RoundDetail)
    assert (round_.ignored_fields, round_.last_refusal) == (("ticket",), "p: bad_update")


@pytest.mark.parametrize("expiry_s", [None, 60.0])
def test_end_times_are_read_from_retained_messages_whatever_their_expiry(expiry_s) -> None:
    site, ended = ReadModel(), "2026-01-06T02:00:00+00:00"
    for message in (task("t", "succeeded", since=ended), round_outcome("r", end_time=ended)):
        site.apply(replace(message, retain=True, expiry_s=expiry_s), 1_800_000_000.0)
    for kind, name in ((EntityKind.TASK, "t"), (EntityKind.ROUND, "r")):
        assert site.summaries(kind)[name].ended_at == 1_767_664_800


@pytest.mark.parametrize("order", [1, -1])
def test_a_phone_is_offline_while_its_bridge_is(order: int) -> None:
    """PHONE-060. Regression: its retained presence and telemetry kept it online."""
    phone = PhoneLine(device="phone", presence=Wakefulness.AWAKE, readiness="eligible", why="ok")
    messages = [
        *(presence("board"), presence("phone"), telemetry("phone")),
        retained_message(phone_topics.PHONES, PhonesState(phones=(phone,))),
        retained_message(phone_topics.CARD, BridgeCard(status=BridgeStatus.OFFLINE, boot_id="b")),
    ]
    site = ReadModel()
    for message in messages[::order]:
        site.apply(message, 1.0)
    rows = site.summaries(EntityKind.PROPLET)
    assert (rows["board"].status, rows["phone"].status) == ("online", "offline")
    assert [site.proplet(name)["status"] for name in ("board", "phone")] == ["online", "offline"]
    site.apply(
        retained_message(phone_topics.CARD, BridgeCard(status=BridgeStatus.ONLINE, boot_id="c")),
        2.0,
    )
    assert rows["phone"].status == "online"
