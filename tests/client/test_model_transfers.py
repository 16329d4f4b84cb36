"""Pushing and pulling large models through a running Roost (MODEL-085 to MODEL-087)."""

import stat
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import httpx
import numpy as np
import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.checkpoints.model_file import map_model
from roost.client import RoostError, UsageError, connect, model_download, model_submission
from roost.client.formatting.transfers import format_transfer
from roost.client.mqtt import connection
from roost.client.mqtt.retained_cleanup import retained_sizes
from roost.client.mqtt.transfer_status import TransferMeter
from roost.client.mqtt.upload import Upload
from roost.client.trainable_models import check_guest_can_train
from roost.protocol.round.formats.model import digest
from roost.protocol.round.formats.model_label import ModelLabel
from roost.protocol.round.messages import ModelIndex, ModelVersion, RefusedPublish
from roost.protocol.round.refusals import BLOB_UNAVAILABLE
from roost.wire.blob import MANIFEST_CONTENT_TYPE
from roost.wire.transfers import TransferDirection

from tests.support.checkpoints import language_model_tensors, write_checkpoint
from tests.support.cli import CommandResult, RunningRoost
from tests.support.waiting import DEADLINE_S

TENSORS = language_model_tensors(vocabulary=24_000, width=128)  # 6 MB


@pytest.fixture(scope="module")
def checkpoint(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A checkpoint whose tokenizer is too large to be stored in the model."""
    folder = write_checkpoint(tmp_path_factory.mktemp("models") / "checkpoint", TENSORS)
    (folder / "tokenizer.model").write_bytes(np.random.default_rng(0).bytes(100_000))
    return folder


@pytest.fixture(scope="module")
def pushed(running: RunningRoost, checkpoint: Path) -> ModelVersion:
    """The checkpoint, published as the model `lm`."""
    return connect(state=running.state.root).models.push(checkpoint, "lm")


def test_meter_reports_rate_without_the_resumed_part() -> None:
    """Reports come at most twice a second."""
    reports: list[str] = []
    meter = TransferMeter(
        "m",
        TransferDirection.DOWNLOAD,
        lambda _name, progress: reports.append(format_transfer(progress)),
        iter([0.0, 0.1, 1.0]).__next__,
    )
    for done in (18_000_000, 18_200_000, 20_000_000):
        meter.update(done, 80_000_000)
    assert reports == ["downloading 20 MB of 80 MB, 2.0 MB/s, 30 seconds left"]


@pytest.mark.parametrize(("positions", "announcements"), [((0, 0), 2), ((5, 9, 9), 3)])
def test_upload_is_announced_again_while_it_advances(
    positions: tuple[int, ...], announcements: int
) -> None:
    """MODEL-085: the model server abandons a download after ten seconds without its owner."""
    refusal = RefusedPublish(code=BLOB_UNAVAILABLE.code, reason="stalled", sha256="a" * 64)
    upload, steps = Mock(sent=0, manifest=Mock(size=10)), enumerate(positions, 1)

    def next_index(_timeout_s: float) -> ReceivedMessage:
        count, upload.sent = next(steps)
        return ReceivedMessage("fl/models/index", ModelIndex(refusals=(refusal,) * count).encode())

    watch = model_submission._VerdictWatch(ModelLabel(), lambda _index: None, refusal.sha256)
    assert model_submission._follow(Mock(next=next_index), upload, watch, 60) == refusal
    assert upload.announce.call_count == announcements


@pytest.mark.system
def test_pull_writes_a_directory_or_a_file(
    running: RunningRoost,
    pushed: ModelVersion,
    checkpoint: Path,
    roost: Callable[..., CommandResult],
) -> None:
    """A pushed directory comes back as one, unless the output names a file."""
    assert pushed.digest == digest(TENSORS)
    for output in ((), ("-o", "tuned-1.7b"), ("-o", "lm.safetensors")):
        result = roost("model", "pull", "--model", "lm", *output, *running.at)
        assert result.code == 0, result.err
    assert {path.name for path in Path().iterdir()} == {"lm_v0", "tuned-1.7b", "lm.safetensors"}
    for name in ("config.json", "tokenizer.json", "tokenizer.model"):
        assert Path("lm_v0", name).read_bytes() == (checkpoint / name).read_bytes()
    weights = Path("tuned-1.7b/model.safetensors")
    assert weights.read_bytes() == Path("lm.safetensors").read_bytes()
    assert digest(map_model(weights).tensors) == pushed.digest
    assert stat.S_IMODE(weights.stat().st_mode) == stat.S_IMODE(
        (checkpoint / "config.json").stat().st_mode
    )
    in_memory = connect(state=running.state.root).models.pull(name="lm")
    assert in_memory["norm.weight"].tolist() == [1.0] * 128


@pytest.mark.system
def test_interrupted_download_resumes(
    running: RunningRoost, pushed: ModelVersion, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """MODEL-086: the second call does not download the first half again."""
    models, positions = connect(state=running.state.root).models, list[int]()

    def interrupt(_meter: TransferMeter, done: int, total: int) -> None:
        if done > total / 2:
            raise KeyboardInterrupt

    monkeypatch.setattr(connection.TransferMeter, "update", interrupt)
    with pytest.raises(KeyboardInterrupt):
        models.download(tmp_path / "lm.safetensors", name="lm")
    assert [path.name for path in tmp_path.iterdir()] == [".lm.safetensors.download"]
    monkeypatch.setattr(
        TransferMeter, "update", lambda _meter, done, _total: positions.append(done)
    )
    models.download(tmp_path / "lm.safetensors", name="lm")
    assert min(positions) > pushed.size / 2
    assert [path.name for path in tmp_path.iterdir()] == ["lm.safetensors"]
    assert digest(map_model(tmp_path / "lm.safetensors").tensors) == pushed.digest


@pytest.mark.system
def test_repeated_push_offers_the_same_file(
    running: RunningRoost, checkpoint: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """MODEL-085: the model server resumes a download only if the digest is the same."""
    digests = set()

    def interrupt(upload: Upload, _topic: str) -> None:
        digests.add(upload.manifest.digest)
        raise KeyboardInterrupt

    monkeypatch.setattr(Upload, "announce", interrupt)
    for _ in range(2):
        with pytest.raises(KeyboardInterrupt):
            connect(state=running.state.root).models.push(checkpoint, "interrupted")
    assert len(digests) == 1


@pytest.mark.system
@pytest.mark.parametrize("on_demand", [True, False])
def test_push_leaves_no_copy_in_the_broker(
    running: RunningRoost, checkpoint: Path, monkeypatch: pytest.MonkeyPatch, *, on_demand: bool
) -> None:
    """MODEL-085: a server whose index lacks `on_demand` gets retained chunks, then cleared."""
    client, announced, announce = connect(state=running.state.root), [], Upload.announce
    if not on_demand:
        monkeypatch.setattr(model_submission, "model_index", lambda _connection: ModelIndex())

    def record(upload: Upload, topic: str) -> None:
        announced.append(upload.manifest)
        announce(upload, topic)

    monkeypatch.setattr(Upload, "announce", record)
    assert client.models.push(checkpoint, f"lm-{on_demand}").digest == digest(TENSORS)
    (manifest,) = announced
    assert (manifest.on_demand, manifest.retained) == (on_demand, not on_demand)
    with client.wire() as wire:
        assert not retained_sizes(wire, [f"blobs/operator/{manifest.digest}/#"])


@pytest.mark.system
def test_archive_is_deleted_with_the_last_model_that_uses_it(
    running: RunningRoost, pushed: ModelVersion, tmp_path: Path
) -> None:
    """MODEL-081: the archive of another model stays."""
    folder = write_checkpoint(tmp_path / "small", language_model_tensors())
    (folder / "tokenizer.model").write_bytes(np.random.default_rng(1).bytes(100_000))
    models = connect(state=running.state.root).models
    before = set(models())
    for name in ("first", "second"):
        models.push(folder, name)
    (archive,) = set(models()) - before - {"first", "second"}
    models.delete("first")
    assert set(models()) == before | {"second", archive}
    models.delete("second")
    assert set(models()) == before
    assert pushed.topic == models.download(tmp_path / "lm", name="lm").topic
    assert (tmp_path / "lm/tokenizer.model").exists()


@pytest.mark.system
def test_preflight_check_reads_only_the_header(
    running: RunningRoost, pushed: ModelVersion, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The header is longer than the first requested range (MODEL-087)."""
    monkeypatch.setattr(model_download, "_MAX_VERIFIED_FOR_HEADER", 0)
    monkeypatch.setattr(model_download, "_USUAL_HEADER_BYTES", 16)
    monkeypatch.delattr(connection.BrokerConnection, "resolve_payload")
    client = connect(state=running.state.root)
    with client.wire() as wire, pytest.raises(UsageError, match="is a script's model"):
        check_guest_can_train(wire, pushed.topic)


@pytest.mark.system
def test_dashboard_streams_a_version_and_a_range(
    running: RunningRoost, pushed: ModelVersion
) -> None:
    """More requests than the concurrency limit show that each one releases its slot."""
    url = f"{running.ready['dashboard']}/api/v1/models/lm/versions/0/file"
    content = connect(state=running.state.root).models.fetch(0, "lm")[1]
    assert httpx.get(url, timeout=DEADLINE_S).content == content
    for _ in range(9):
        rest = httpx.get(url, headers={"Range": f"bytes={pushed.size - 10}-"}, timeout=DEADLINE_S)
        assert (rest.status_code, rest.content) == (206, content[-10:])
    assert "roost model pull" in httpx.get(url, params={"format": "onnx"}, timeout=DEADLINE_S).text


def test_a_huge_blob_is_not_loaded_into_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    """The refusal comes before any transfer, and names the alternative."""
    monkeypatch.setattr(connection.Manifest, "decode", lambda _payload: Mock(size=2**32 + 1))
    received = ReceivedMessage("fl/models/m_v1", b"{}", content_type=MANIFEST_CONTENT_TYPE)
    with pytest.raises(RoostError, match=r"m_v1 into memory.* 4,294,967,297 .*4 GiB.*model pull"):
        connection.BrokerConnection.resolve_payload(Mock(_fetching=nullcontext), received, 1.0)
