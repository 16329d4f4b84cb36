"""The model server's adapters after a takeover, with their files only in an object store."""

import threading
from dataclasses import replace

import pytest
from roost.chassis.transfer.fetcher import RetainedFetcher
from roost.model_server.adapters.effect_handlers import EffectHandlers
from roost.model_server.adapters.message_decoding import MessageDecoder
from roost.model_server.adapters.model_files import ModelFiles
from roost.model_server.core.effects import Clear, PublishCopy, Quantize, Refresh
from roost.model_server.core.events import BrokerRepublished, VersionDamaged

from tests.support.memory_objects import SharedBucket
from tests.support.waiting import DEADLINE_S

from .test_adapters import LARGE, AdapterHarness
from .test_serving import download


class Machine(AdapterHarness):
    """The adapters of a process that starts in an empty folder, with an empty broker."""

    def __init__(self, folder, bucket):
        super().__init__(folder)
        self.stored, names = bucket.take_over(folder), map(str, range(100))
        self.files = ModelFiles(folder, lambda: folder.name + next(names), self.stored)
        fetcher = RetainedFetcher(self.session)
        self.performers = EffectHandlers(self.session, fetcher, self.files, lambda: 7.0)
        self.decode = MessageDecoder(self.files)


@pytest.fixture
def bucket():
    return SharedBucket()


@pytest.fixture
def version(tmp_path, bucket):
    """Return a large version with a quantized copy, which another machine has released."""
    first = Machine(tmp_path / "a", bucket)
    release, version = first.version(LARGE)
    bucket.commit(first.stored)
    first.perform(replace(release, retained=False))
    (created,) = first.perform(Quantize(version))
    version = replace(version, quantized=created.manifest, is_legacy=False)
    bucket.commit(first.stored)
    first.perform(PublishCopy(version, created.file))
    bucket.commit(first.stored)
    assert sorted(bucket.index) == ["models/m_v0.safetensors", "models/m_v0.short"]
    return version


def test_a_takeover_does_not_wait_for_large_versions(tmp_path, bucket, version):
    """OBJ-005."""
    second, is_refreshed = Machine(tmp_path / "b", bucket), threading.Event()
    large_key = bucket.index["models/m_v0.safetensors"].key

    def delay(_operation, key):
        assert key != large_key or is_refreshed.wait(DEADLINE_S)

    bucket.objects.on_request = delay
    assert second.perform(Refresh((version,), "{}", blobs=True)) == [BrokerRepublished(7.0)]
    assert len(second.topics()) == 3  # The version, its copy and the index.
    is_refreshed.set()
    second.performers._fetches.shutdown()
    assert download(second) == LARGE


def test_an_uncached_version_is_deleted(tmp_path, bucket, version):
    """OBJ-009."""
    second = Machine(tmp_path / "b", bucket)
    second.perform(Clear((version,)))
    bucket.commit(second.stored)
    assert bucket.index == {}


def test_a_lost_version_is_reported_with_its_key(tmp_path, bucket, version, monkeypatch):
    """OBJ-008."""
    monkeypatch.setattr("roost.model_server.adapters.effect_handlers.COPY_TIMEOUT_S", 0.01)
    bucket.objects.contents.clear()
    refresh = Refresh((version,), "{}", blobs=True, retained=(version.sha256,))
    _, damaged = Machine(tmp_path / "b", bucket).perform(refresh)
    assert isinstance(damaged, VersionDamaged)
    assert f"{bucket.index['models/m_v0.safetensors'].key} is missing" in damaged.why
