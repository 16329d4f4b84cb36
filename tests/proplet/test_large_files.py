"""A real proplet that is killed while it downloads a large input and serves a large output."""

import random
import signal
import threading
from pathlib import Path

import pytest
from roost.chassis.service import PARTIALS_NAME
from roost.chassis.transfer import server as server_module
from roost.chassis.transfer.blobs import build_manifest, manifest_message
from roost.chassis.transfer.fetcher import publish_all
from roost.chassis.transfer.server import BlobServer
from roost.protocol.task.presence import Telemetry
from roost.protocol.task.proplet_requests import StopReason
from roost.wire.blob import Manifest

from tests.support.waiting import DEADLINE_S

from . import programs
from .test_system import Operator, PropletProcess, operator, running

__all__ = ["operator", "running"]
pytestmark = pytest.mark.system
SIZE = 12_000_000


def test_large_files_survive_kill_9(
    running: PropletProcess, operator: Operator, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The download resumes, and the output is served again (TASK-241, TASK-243, TASK-244)."""
    body, source = random.Random(1).randbytes(SIZE), tmp_path / "source"
    source.write_bytes(body)
    command = ["/bin/sh", "-c", 'cp "$ROOST_IN/x" "$ROOST_OUT/f"']
    programs.allow(tmp_path / "data", x=programs.entry(tmp_path, command))
    assert operator.presence(lambda card: "x" in card.programs).supports_on_demand

    is_restored, read_piece, offsets = threading.Event(), server_module._read_piece, list[int]()

    def read_first_half_only(path: Path, offset: int, length: int) -> bytes:
        if is_restored.is_set():
            offsets.append(offset)
        elif offset > SIZE // 2:
            raise OSError("the second half is unavailable")
        return read_piece(path, offset, length)

    monkeypatch.setattr(server_module, "_read_piece", read_first_half_only)
    manifest = build_manifest("operator", source, on_demand=True, retained=False)
    server = BlobServer(operator.session)
    server.offer(manifest, source)
    publish_all(operator.session, [manifest_message("in/x", manifest, retain=True)], DEADLINE_S)
    operator.start(
        "t:1",
        image="program:x",
        inputs=[{"name": "x", "topic": "in/x"}],
        outputs=[{"file": "f", "topic": "out/1", "on_demand": True}],
        limits={"out_mb": 1, "auto": True},
    )
    [progress] = operator.until(
        lambda received: (
            Telemetry.decode(received.payload).transfers
            if received.topic.endswith("/telemetry")
            else None
        )
    )
    assert (progress.task_id, progress.direction, progress.total) == ("t:1", "download", SIZE)
    running.stop(signal.SIGKILL)
    [partial] = (tmp_path / "state" / PARTIALS_NAME).iterdir()
    stored_bytes = partial.stat().st_size
    is_restored.set()
    running.start()

    output = Manifest.decode(operator.output("out/1").payload)
    assert 0 < stored_bytes in offsets
    assert 0 not in offsets
    operator.report("t:1", "succeeded")
    operator.stop("t:1", StopReason.RECORDED)
    operator.presence(lambda card: (card.running, card.serving) == ((), ("t:1",)))
    running.stop(signal.SIGKILL)
    running.start()
    assert operator.fetcher.fetch_bytes(output, DEADLINE_S) == body
    boot_id = operator.presence(lambda card: card.serving == ("t:1",)).boot_id
    operator.stop("t:1", StopReason.EXPIRED)
    operator.presence(lambda card: card.boot_id == boot_id and card.serving is None)
    server.withdraw(manifest)
