"""The comparison of Ray nodes, without a cluster. See tests/system/cli/test_ray.py for one."""

from operator import eq
from unittest.mock import MagicMock, Mock

import pytest
from roost.proplet.guest import GuestOutcome
from roost.simulation.workers.interface import (
    ClientResult,
    ClientTask,
    TaskControl,
    WorkerLostError,
)


def test_node_is_compared_again_if_its_worker_is_lost_during_the_comparison(monkeypatch, tmp_path):
    module = pytest.importorskip("roost.simulation.workers.ray_workers")
    pool = Mock(acquire=Mock(side_effect=[Mock(node=node) for node in "abb"]))
    on_a, on_b = (ClientResult(GuestOutcome(None, ""), outputs={"update": x}) for x in (b"a", b"b"))
    calls = Mock(side_effect=[on_a, on_b, WorkerLostError("killed"), on_b, on_b])
    monkeypatch.setattr(module, "ray_connection", MagicMock())
    monkeypatch.setattr(module, "RemoteSetup", Mock())
    monkeypatch.setattr(module, "ActorPool", Mock(return_value=pool))
    monkeypatch.setattr(module, "have_same_tensors", eq)
    monkeypatch.setattr(module.RayWorkers, "_call", calls)
    notes = []
    workers = module.RayWorkers(Mock(), Mock(workers=2, devices=2), notes.append, Mock())
    task, control = ClientTask("device", "task", (), {}, Mock(), {}, {}), TaskControl(tmp_path)
    workers.run(task, control)
    with pytest.raises(WorkerLostError):
        workers.run(task, control)
    workers.run(task, control)
    assert "nodes a and b gave different tensors" in notes[-1].text
