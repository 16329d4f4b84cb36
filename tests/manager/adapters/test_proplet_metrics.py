"""What Prometheus hears of boards, without any port on them."""

from pathlib import Path

from prometheus_client import generate_latest
from roost.chassis.metrics import Metrics
from roost.chassis.storage.store import SqliteReader, Store
from roost.manager.adapters.proplet_metrics import GAUGES, LABEL, read_proplet_gauges
from roost.manager.core.states import KNOWN_PROPLET, STORED_KINDS, KnownProplet
from roost.protocol.task.presence import Presence, PresenceStatus


def test_gauges_report_online_status_and_offline_duration(tmp_path: Path) -> None:
    """A sleeping phone is not offline, and an unknown duration is omitted."""
    state = tmp_path / "state.sqlite"
    assert read_proplet_gauges(SqliteReader(state), lambda: 0.0) == {}
    store = Store(state, STORED_KINDS, ())
    since = {"attic": 10.0, "roof": 100.0, "phone": 50.0, "old": None}
    status = {"attic": "online", "roof": "offline", "phone": "asleep", "old": "offline"}
    with store:
        for name, told in status.items():
            card = Presence(proplet_id=name, status=PresenceStatus(told), boot_id="b")
            store.put((KNOWN_PROPLET, name), KnownProplet(card, since[name]))
    metrics = Metrics()
    metrics.register_gauges(
        GAUGES, LABEL, lambda: read_proplet_gauges(SqliteReader(state), lambda: 1000.0)
    )
    said = generate_latest(metrics.registry).decode()
    assert 'roost_proplet_online{proplet="attic"} 1.0' in said
    assert 'roost_proplet_online{proplet="roof"} 0.0' in said
    assert 'roost_proplet_away_seconds{proplet="roof"} 900.0' in said
    assert 'roost_proplet_away_seconds{proplet="phone"} 0.0' in said
    assert 'roost_proplet_away_seconds{proplet="old"}' not in said
    store.close()
