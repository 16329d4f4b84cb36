"""How a new model goes to the model server; on real files and an in-memory broker."""

from pathlib import Path

import numpy as np
import pytest
from roost.chassis.transfer.blobs import BlobFolder
from roost.chassis.transfer.fetcher import RetainedFetcher
from roost.chassis.transfer.hashing import BlobHasher
from roost.coordinator.adapters.model_publisher import encode_scores
from roost.coordinator.core.effects import DropOutgoing, FetchModel, PublishModel
from roost.protocol.round.formats.model import Model, ModelFormat, digest, encode_model, parse_model
from roost.protocol.round.formats.model_label import ModelScores
from roost.wire.blob import MANIFEST_CONTENT_TYPE, Manifest

from tests.coordinator.adapter_harness import AdapterHarness
from tests.coordinator.system_harness import safetensors_model

BASE = "fl/models/global_model_v0"


def model_digest(content: bytes) -> str:
    """Return the digest of a model's bytes."""
    return digest(parse_model(content).tensors)


@pytest.mark.parametrize(
    ("form", "size"), [("json", 3), ("json", 60_000), ("safetensors", 3), ("safetensors", 300_000)]
)
def test_model_is_published_with_its_label_and_then_cleaned_up(
    harness: AdapterHarness, form: str, size: int
) -> None:
    """MODEL-020."""
    tensors = {"w": np.linspace(0, 1, size, dtype="<f8" if form == "json" else "<f4")}
    metadata = {"kept": "x", "version": 0 if form == "json" else "0"}
    content = encode_model(Model(ModelFormat(form), tensors, metadata))
    harness.retain(BASE, content, "model-server")
    known = model_digest(content)
    harness.perform(FetchModel("r", BASE, known))
    harness.broker.published.clear()
    harness.perform(
        PublishModel("r", "m", 4, 3, known, binary=form != "json", metrics={"loss": 0.5})
    )
    message = harness.broker.published[-1]
    assert message.topic == "fl/models/publish"
    assert not message.retain
    sent = message.payload
    if size > 3:
        assert message.content_type == MANIFEST_CONTENT_TYPE
        into = harness.folder / "fetched"
        session = harness.broker.session()
        session.start()
        RetainedFetcher(session).fetch_blob(Manifest.decode(sent), 1.0, into)
        sent = into.read_bytes()
    model = parse_model(sent)
    assert digest(model.tensors) == known
    assert (str(model.metadata["version"]), str(model.metadata["parent"])) == ("4", "3")
    assert (model.metadata["kept"], model.metadata["publish_id"]) == ("x", "r")
    assert model.metadata["digest"] == known
    harness.perform(DropOutgoing("r"))
    harness.perform(DropOutgoing("r"))
    assert not list((harness.folder / "models" / "outgoing").iterdir())
    assert not [
        topic for topic in harness.broker.retained if topic.startswith("blobs/coordinator/")
    ]


def test_failed_model_upload_is_left_to_the_retry_timer(harness: AdapterHarness) -> None:
    """The core resends the model until the index lists it (MODEL-037)."""
    assert harness.perform(PublishModel("r", "m", 4, 3, "ab" * 32, binary=True)) == []
    assert not harness.broker.published


def test_large_model_is_not_resent_while_the_server_is_fetching(harness: AdapterHarness) -> None:
    """The upload took longer than the core's resend interval, and so will the download.

    MODEL-037.
    """
    content = safetensors_model({"w": np.zeros(300_000, "<f4")})
    harness.retain(BASE, content, "model-server")
    harness.perform(FetchModel("r", BASE, model_digest(content)))
    harness.broker.published.clear()

    def sent(at: float, version: int = 4) -> int:
        """Return how often it was sent by now."""
        known = model_digest(content)
        harness.perform(PublishModel("r", "m", version, 3, known, binary=True, at=at))
        topics = [each.topic for each in harness.broker.published]
        return topics.count("fl/models/publish")

    harness.times = [100.0, 140.0, 300.0, 340.0, 400.0, 440.0]
    assert [sent(at) for at in (100.0, 102.0, 130.0, 219.0, 221.0)] == [1, 1, 1, 1, 2]
    assert sent(222.0, version=5) == 3, "another publisher took the number"


def test_large_model_is_hashed_once_across_retries(
    harness: AdapterHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: every retry and the final cleanup cost seconds per GB."""
    content = safetensors_model({"w": np.zeros(300_000, "<f4")})
    harness.retain(BASE, content, "model-server")
    known, read = model_digest(content), list[int]()

    update = BlobHasher.update

    def counted(hasher: BlobHasher, data: memoryview) -> None:
        read.append(len(data))
        update(hasher, data)

    monkeypatch.setattr(BlobHasher, "update", counted)
    harness.perform(FetchModel("r", BASE, known))
    for _ in range(3):
        harness.perform(
            PublishModel("r", "m", 4, 3, known, binary=True, at=harness.performers._clock())
        )
    assert len(read) == 1
    harness.perform(PublishModel("r", "m", 5, 3, known, binary=True))
    harness.perform(DropOutgoing("r"))
    assert len(read) == 2


def test_renumbered_model_leaves_no_stale_blob_on_the_broker(harness: AdapterHarness) -> None:
    """The label contains the version, so each version number gives a different blob (BLOB-006)."""
    content = safetensors_model({"w": np.zeros(300_000, "<f4")})
    harness.retain(BASE, content, "model-server")
    known = model_digest(content)
    harness.perform(FetchModel("r", BASE, known))
    for version in (4, 5):
        harness.perform(PublishModel("r", "m", version, 3, known, binary=True))
        offered = {
            each.split("/")[2] for each in harness.broker.retained if "/coordinator/" in each
        }
        assert len(offered) == 1
    harness.perform(DropOutgoing("r"))
    assert not [
        topic for topic in harness.broker.retained if topic.startswith("blobs/coordinator/")
    ]


@pytest.mark.parametrize("tries", [1, 2])
def test_local_model_server_needs_no_chunks(tmp_path: Path, tries: int) -> None:
    """A remote model server gets the chunks when the core resends the model (BLOB-016)."""
    harness = AdapterHarness(tmp_path, BlobFolder(tmp_path / "blobs"))
    content = safetensors_model({"w": np.zeros(300_000, "<f4")})
    harness.retain(BASE, content, "model-server")
    known = model_digest(content)
    harness.perform(FetchModel("r", BASE, known))
    harness.broker.published.clear()
    for n in range(tries):
        harness.perform(PublishModel("r", "m", 4, 3, known, binary=True, at=8.0 + n))
    topics = [each.topic.rpartition("/")[2] for each in harness.broker.published]
    assert topics == ["publish", "0", "1", "manifest", "publish"][: 1 if tries == 1 else None]
    assert len(list((tmp_path / "blobs").iterdir())) == 1
    harness.perform(DropOutgoing("r"))
    assert len(harness.broker.published) == (1 if tries == 1 else 8)
    assert not [
        topic for topic in harness.broker.retained if topic.startswith("blobs/coordinator/")
    ]
    assert not list((tmp_path / "blobs").iterdir())


def test_chunks_that_an_earlier_process_sent_are_cleared(tmp_path: Path) -> None:
    """A new process does not know whether any chunks were sent (BLOB-006)."""
    harness = AdapterHarness(tmp_path)
    content = safetensors_model({"w": np.zeros(300_000, "<f4")})
    harness.retain(BASE, content, "model-server")
    known = model_digest(content)
    harness.perform(FetchModel("r", BASE, known))
    harness.perform(PublishModel("r", "m", 4, 3, known, binary=True))
    later = AdapterHarness(tmp_path, BlobFolder(tmp_path / "blobs"))
    later.perform(PublishModel("r", "m", 4, 3, known, binary=True))
    later.perform(DropOutgoing("r"))
    cleared = [each.topic for each in later.broker.published if not each.payload]
    assert [topic.rpartition("/")[2] for topic in cleared] == ["manifest", "0", "1"]


@pytest.mark.parametrize("is_local", [False, True])
def test_model_server_with_on_demand_transfer_gets_no_chunks(
    tmp_path: Path, is_local: bool
) -> None:
    """The server links or requests the file, even after a resend (BLOB-016)."""
    folder = BlobFolder(tmp_path / "blobs")
    harness = AdapterHarness(tmp_path, folder)
    content = safetensors_model({"w": np.zeros(300_000, "<f4")})
    harness.retain(BASE, content, "model-server")
    known = model_digest(content)
    harness.perform(FetchModel("r", BASE, known))
    harness.broker.published.clear()
    for at in (8.0, 100.0):
        harness.perform(PublishModel("r", "m", 4, 3, known, binary=True, at=at, on_demand=True))
    assert [message.topic for message in harness.broker.published] == ["fl/models/publish"] * 2
    manifest = Manifest.decode(harness.broker.published[0].payload)
    session, into = harness.broker.session(), tmp_path / "fetched"
    session.start()
    fetcher = RetainedFetcher(session, folder if is_local else None, reader="model-server")
    fetcher.fetch_blob(manifest, 10.0, into, link=True)
    assert into.samefile(harness.models.outgoing_path("r")) == is_local
    assert model_digest(into.read_bytes()) == known
    harness.perform(DropOutgoing("r"))
    assert (harness.server.offered(), list((tmp_path / "blobs").iterdir())) == ([], [])


def test_scores_that_exceed_an_mqtt_property_lose_their_longest_names() -> None:
    """MODEL-110. A name may have 128 characters, and JSON escapes each in up to 12 bytes."""
    metrics = {"loss": 0.5, **{f"{number}" + "\N{ROOSTER}" * 120: 0.5 for number in range(63)}}
    text = encode_scores(ModelScores(metrics=metrics, parent_evaluation=metrics))
    scores = ModelScores.decode(text.encode())
    assert 60_000 < len(text.encode()) <= 65_535
    assert scores.metrics["loss"] == scores.parent_evaluation["loss"] == 0.5
