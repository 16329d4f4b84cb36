"""A round whose update and version travel on demand, over a real broker."""

import threading
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from roost.chassis.transfer.blobs import build_manifest
from roost.chassis.transfer.server import BlobServer
from roost.protocol.round.formats.floats import BF16, round_to
from roost.protocol.round.formats.model import digest, encode_safetensors
from roost.protocol.round.formats.update import UpdateHeader
from roost.protocol.round.messages import RoundStatus
from roost.wire.blob import MANIFEST_CONTENT_TYPE, Manifest

from tests.support.tensor_files import update_metadata
from tests.support.waiting import DEADLINE_S

from .system_harness import running_harness, start

pytestmark = pytest.mark.system

SIZE = 6_000_000


def test_killed_coordinator_resumes_an_update_download(broker: Any, tmp_path: Path) -> None:
    """The device corrupts the bytes already received, so a restart from zero would fail.

    ROUND-042, BLOB-016, UPDATE-025.
    """
    tensors = {"w": round_to(np.linspace(-1, 1, SIZE, dtype="<f4"), BF16)}
    header = UpdateHeader(round_id="r", base_model_uri="fl/models/global_model_v0", num_samples=1)
    content, file = encode_safetensors(tensors, update_metadata(header, {})), tmp_path / "update"
    file.write_bytes(content)
    manifest = build_manifest("a", file, on_demand=True, retained=False, sha256=False)
    file.write_bytes(content[: len(content) * 3 // 4])  # The download cannot finish yet.
    is_halfway = threading.Event()

    def on_progress(sent: int, total: int) -> None:
        if sent > total // 2:  # This exceeds the window, so the first pieces were received.
            is_halfway.set()

    with running_harness(broker.url, tmp_path, "model_server", "coordinator") as stage:
        stage.announce_online("a")
        stage.offer_model(encode_safetensors({"w": np.zeros(SIZE, BF16)}, {}))
        stage.index(lambda index: "global_model" in index.models)
        stage.send("fl/rounds/start", start("r", ["a"], 1))
        stage.state("r", lambda state: state.state is RoundStatus.OPEN)
        server = BlobServer(stage.session)
        server.offer(manifest, file, on_progress)
        stage.forward("r", "a", manifest.encode(), content_type=MANIFEST_CONTENT_TYPE)
        assert is_halfway.wait(DEADLINE_S)
        stage.kill("coordinator")
        file.write_bytes(bytes(1000) + content[1000:])
        stage.launch("coordinator")
        outcome = stage.outcome("r")
        server.withdraw(manifest)
        assert (outcome.outcome, outcome.model_digest) == (RoundStatus.COMPLETED, digest(tensors))
        submitted = Manifest.decode(stage.seen("fl/models/publish")[-1].payload)
        assert (submitted.on_demand, submitted.retained) == (True, False)
        assert digest(stage.model("fl/models/global_model_v1").tensors) == digest(tensors)
