"""What Prometheus hears of learning: the last completed round of each model."""

from pathlib import Path

from prometheus_client import generate_latest
from roost.chassis.effects import Publish
from roost.chassis.metrics import Metrics
from roost.chassis.storage.store import SqliteReader, Store
from roost.coordinator.adapters.learning_metrics import GAUGES, LABEL, read_model_gauges
from roost.protocol.round.messages import RoundComplete, RoundStatus


def outcome(id_: str, version: int, **more: object) -> Publish:
    """A round's retained outcome."""
    fields = {
        "round_id": id_, "outcome": RoundStatus.COMPLETED, "model_topic": f"fl/models/m_v{version}",
        "model_version": version, "duration_s": 2.5, "traffic": 10, "updates": 3, **more,
    }  # fmt: skip
    message = RoundComplete.model_validate(fields)
    return Publish(f"fl/rounds/{id_}/complete", message.encode(), retain=True)


def test_gauges_report_the_last_completed_round_of_each_model(tmp_path: Path) -> None:
    """The gauges are read from stored state, so they survive a restart."""
    state = tmp_path / "state.sqlite"
    assert read_model_gauges(SqliteReader(state)) == {}
    store = Store(state, {}, ())
    with store:
        store.save_retained(outcome("r1", 1), 0.0)
        store.save_retained(outcome("r2", 2, base_evaluation={"accuracy": 0.9}), 0.0)
        store.save_retained(outcome("r3", 3, outcome=RoundStatus.FAILED), 0.0)
        store.save_retained(Publish("fl/rounds/x/complete", b"damaged", retain=True), 0.0)
    metrics = Metrics()
    metrics.register_gauges(GAUGES, LABEL, lambda: read_model_gauges(SqliteReader(state)))
    said = generate_latest(metrics.registry).decode()
    assert 'roost_model_version{model="m"} 2.0' in said
    assert 'roost_model_accuracy{model="m"} 0.9' in said
    assert 'roost_round_seconds{model="m"} 2.5' in said
    assert "roost_model_loss{" not in said, "nobody measured it"
    store.close()
