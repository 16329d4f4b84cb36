"""What each device of a round measured."""

from typing import Any, cast

from roost.cli.rounds.progress import format_device_metrics
from roost.client.mqtt.connection import BrokerConnection
from roost.client.state.device_metrics import read_device_metrics
from roost.protocol.round.messages import MeasureOn, RoundComplete, RoundStatus
from roost.protocol.task.state import TaskState, TaskStatus

from .test_participant_failures import RetainedStates


def done(task_id: str, **progress: Any) -> TaskState:
    """A task that succeeded, with what it reported last."""
    return TaskState(task_id=task_id, state=TaskStatus.SUCCEEDED, progress=progress or None)


def ended(round_id: str, staleness: dict[str, int] | None = None, **verdicts: str) -> RoundComplete:
    """A round that completed."""
    return RoundComplete(
        round_id=round_id,
        outcome=RoundStatus.COMPLETED,
        verdicts=verdicts,
        staleness=staleness or {},
    )


def test_metrics_come_only_from_accepted_updates() -> None:
    """Tasks without metrics or samples are omitted too."""
    tasks = (
        done("r:a", event="epoch_finished", epoch=2, epochs=2, loss=0.5, num_samples=7),
        done("r:b", printed="all is well"),
        done("r:c", event="evaluated", num_samples=0),
        done("r:d", loss=0.1),
        done("r:e"),
    )
    complete = ended("r", a="accepted", b="accepted", c="accepted", d="late", e="accepted")
    found = read_device_metrics(cast("BrokerConnection", RetainedStates(*tasks)), complete)
    assert found == {"a": {"loss": 0.5, "num_samples": 7}}


def test_stale_update_uses_metrics_from_its_original_round() -> None:
    """EXP-011."""
    tasks = (done("e:0009:a", loss=0.9), done("e:0012:b", loss=0.2), done("e:0012:a", loss=7))
    complete = ended("e:0012", {"a": 3}, a="accepted", b="accepted")
    found = read_device_metrics(cast("BrokerConnection", RetainedStates(*tasks)), complete)
    assert found == {"a": {"loss": 0.9}, "b": {"loss": 0.2}}


def test_task_states_are_fetched_in_batches_of_at_most_100() -> None:
    """Some brokers drop the retained messages beyond 100."""
    names = [f"p{number}" for number in range(120)]
    asked = []

    class Counting(RetainedStates):
        def collect(self, *topics: str) -> Any:
            asked.append(len(topics))
            return super().collect(*topics)

    wire = Counting(*(done(f"r:{name}", loss=1) for name in names))
    found = read_device_metrics(
        cast("BrokerConnection", wire), ended("r", {}, **dict.fromkeys(names, "accepted"))
    )
    assert list(found) == names
    assert max(asked) <= 100


def test_devices_are_listed_worst_first_by_accuracy_or_loss() -> None:
    complete = ended("r")
    accuracies = {"a": {"accuracy": 0.9, "num_samples": 5}, "b": {"accuracy": 0.1, "loss": 3}}
    measured = complete.model_copy(update={"measure_on": MeasureOn.HELD_OUT})
    assert format_device_metrics(measured, accuracies) == [
        "  per device, worst first:",
        "    b: accuracy 0.1, loss 3",
        "    a: accuracy 0.9 on 5 samples",
    ]
    losses = {f"p{number:02}": {"loss": float(number)} for number in range(12)}
    head, first, *_, last = format_device_metrics(complete, losses)
    assert (head, first) == ("  per device while training, worst first:", "    p11: loss 11")
    assert last == "    and 2 more (see `--json`)"
    assert format_device_metrics(complete, {}) == []
