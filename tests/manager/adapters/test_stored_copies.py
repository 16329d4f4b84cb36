"""The manager's copies of followed inputs and users' blobs, with a broker that loses them."""

import queue
from dataclasses import replace

import pytest
from roost.chassis.effects import Publish
from roost.chassis.errors import BrokerRejectedError
from roost.chassis.transfer.blobs import blob_messages, build_manifest, clear_blob_messages
from roost.chassis.transfer.fetcher import publish_all
from roost.manager.adapters import input_copies, task_blobs
from roost.manager.core.effects import CopyInput, DeleteBlobs, RestoreInput, SyncBlobs, WatchInput
from roost.manager.core.events import InputOrigin
from roost.manager.settings import ManagerSettings

from tests.support.service_wiring import offline_context
from tests.support.waiting import DEADLINE_S


@pytest.fixture
def events():
    return queue.SimpleQueue()


@pytest.fixture
def context(broker, events, monkeypatch):
    for module in (input_copies, task_blobs):
        monkeypatch.setattr(module, "MISSING_AFTER_S", 0.3)
    context = replace(offline_context(ManagerSettings(broker=broker.url)), post=events.put)
    context.session.start()
    assert context.session.wait_connected(DEADLINE_S)
    yield context
    context.session.stop()


def deny(*_arguments):
    raise BrokerRejectedError("Not authorized")


@pytest.mark.parametrize("size", [5, 1_500_000])
def test_missing_followed_input_is_republished_and_its_echo_is_recognized(
    context, events, tmp_path, monkeypatch, size
):
    """TASK-315."""
    copies = input_copies.InputCopies(context, tmp_path / "inputs")
    copies.watch(WatchInput("config"))
    publish_all(context.session, [Publish("config", b"x" * size)], DEADLINE_S)
    fingerprint = events.get(timeout=DEADLINE_S).fingerprint
    (copied,) = copies.copy(CopyInput("config", fingerprint))
    restore = RestoreInput("config", copied.sha256, fingerprint, only_if_missing=True)
    copies.watch(WatchInput("config"))
    with monkeypatch.context() as patch:
        patch.setattr(input_copies, "publish_all", deny)
        copies.restore(restore)
    copies.restore(restore)
    echo = events.get(timeout=DEADLINE_S)
    assert (echo.origin, echo.fingerprint) == (InputOrigin.ECHO, fingerprint)
    context.fetcher.fetch_payload("config", DEADLINE_S, tmp_path / "read")
    assert (tmp_path / "read").read_bytes() == b"x" * size


def test_lost_blob_is_republished_with_its_expiry_and_deleted_when_unused(
    context, tmp_path, monkeypatch
):
    """TASK-317, TASK-318."""
    file, folder = tmp_path / "upload", tmp_path / "task-blobs"
    file.write_bytes(b"x" * 600_000)
    manifest, blobs = build_manifest("operator", file), task_blobs.TaskBlobs(context, folder)
    effect = SyncBlobs((), (manifest.digest,))  # An invalid bundle is stored like any blob.
    publish_all(context.session, blob_messages(manifest, file, 3600), DEADLINE_S)
    with monkeypatch.context() as patch:
        patch.setattr(task_blobs, "RESERVED_BYTES", 2**60)
        blobs.sync(effect)
    assert list(folder.iterdir()) == []
    blobs.sync(effect)
    publish_all(context.session, clear_blob_messages(manifest), DEADLINE_S)
    with monkeypatch.context() as patch:
        patch.setattr(task_blobs, "publish_all", deny)
        blobs.sync(effect)
    blobs.sync(effect)
    assert context.fetcher.fetch_bytes(manifest, DEADLINE_S) == file.read_bytes()
    assert context.fetcher.fetch_topic(f"blobs/{manifest.name}/manifest", DEADLINE_S).expiry_s
    blobs.delete(DeleteBlobs((manifest.digest,), ()))
    assert len(list(folder.iterdir())) == 2
    blobs.delete(DeleteBlobs((), ()))
    assert list(folder.iterdir()) == []
