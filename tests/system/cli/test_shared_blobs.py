"""What `roost up` runs on one machine hands large files over without the broker."""

from __future__ import annotations

import pytest
from roost.client import connect
from roost.client.mqtt.connection import BrokerConnection
from roost.protocol.round.messages import RoundComplete
from roost.wire.blob import BLOB_CHUNK

from tests.support.cli import Roost, RunningRoost

pytestmark = pytest.mark.system


def test_local_round_completes_without_blob_chunks_on_the_broker(
    running: RunningRoost, roost: Roost
) -> None:
    made = roost(
        "model", "init", "--model", "large", "--arch", "mlp", "--layers", "64,4000,10", *running.at
    )
    assert made.code == 0, made.err
    here = connect(state=running.state.root)
    (version,) = here.models()["large"]
    owner, sha256 = "model-server", version.sha256
    linked = running.state.blobs / f"{owner}.{sha256}.trusted"
    assert linked.stat().st_size == version.size
    instance = running.state.read_instance()
    assert instance is not None
    with BrokerConnection.connect(instance.broker) as wire:
        for n in range(-(-version.size // 262_144)):
            chunk = BLOB_CHUNK.format(owner=owner, sha256=sha256, n=n)
            wire.publish(chunk, b"", retain=True, expiry_s=None)
    here.rounds.start("no-chunks", model="large", timeout_s=60)
    *_, last = here.rounds.watch("no-chunks")
    assert isinstance(last, RoundComplete)
    assert set(last.verdicts.values()) == {"accepted"}, last
