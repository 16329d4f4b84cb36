"""Transfers over a real broker that continue after the reader, owner or broker is killed."""

import math
import random
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from roost.chassis.mqtt.session import Session
from roost.chassis.settings import BrokerSettings
from roost.chassis.transfer.blobs import blob_messages, build_manifest
from roost.chassis.transfer.fetcher import RetainedFetcher, publish_all
from roost.chassis.transfer.partial_files import PartialFiles
from roost.chassis.transfer.server import BlobServer
from roost.wire.blob import Manifest

from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.system

SIZE = 12_000_001
FETCH_TIMEOUT_S = 30.0


class Transfer:
    """A blob in a folder, and the ways to run either side of its transfer."""

    def __init__(self, url: str, folder: Path, stack: ExitStack) -> None:
        self._url, self._folder, self._stack = url, folder, stack
        self.blob = folder / "blob"
        self.blob.write_bytes(random.Random(1).randbytes(SIZE))
        self.positions: list[int] = []

    def manifest(self, *, on_demand: bool = True) -> Manifest:
        """Return the blob's manifest, and store it for child processes."""
        manifest = build_manifest("owner", self.blob, on_demand=on_demand, retained=not on_demand)
        (self._folder / "manifest").write_bytes(manifest.encode())
        return manifest

    def connect(self, name: str) -> Session:
        """Return a connected session."""
        session = Session(BrokerSettings(broker=self._url), name, rng=random.Random(1))
        session.start()
        self._stack.callback(session.stop)
        assert session.wait_connected(DEADLINE_S)
        return session

    def serve(self, manifest: Manifest) -> None:
        """Offer the blob from this process."""
        session = self.connect("owner")
        if manifest.retained:
            publish_all(session, blob_messages(manifest, self.blob), DEADLINE_S)
        server = BlobServer(session)
        server.offer(manifest, self.blob)
        self._stack.callback(server.withdraw, manifest)

    def run_until_killed(self, side: str) -> None:
        """Run one side in a process that is killed halfway."""
        script = Path(__file__).with_name("transfer_process.py")
        command = [sys.executable, script, side, self._url, self._folder]
        assert (
            subprocess.run(command, timeout=DEADLINE_S, check=False).returncode == -signal.SIGKILL
        )

    def fetch(self, manifest: Manifest, on_progress: Any = lambda _done: None) -> None:
        """Fetch the blob in this process, and check that no byte was written twice."""

        def progress(done: int, _total: int) -> None:
            self.positions.append(done)
            on_progress(done)

        partials, copy = PartialFiles(self._folder / "partials"), self._folder / "copy"
        fetcher = RetainedFetcher(self.connect("reader"), partials=partials)
        fetcher.fetch_blob(manifest, FETCH_TIMEOUT_S, copy, progress=progress, offline_s=math.inf)
        assert copy.read_bytes() == self.blob.read_bytes()
        assert self.positions == sorted(set(self.positions))


@pytest.fixture
def transfer(broker: Any, tmp_path: Path) -> Iterator[Transfer]:
    """Return a transfer whose sessions end with the test."""
    with ExitStack() as stack:
        yield Transfer(broker.url, tmp_path, stack)


@pytest.mark.parametrize("on_demand", [True, False])
def test_a_killed_reader_resumes(transfer: Transfer, *, on_demand: bool) -> None:
    """The restarted reader downloads only the second half (BLOB-026)."""
    manifest = transfer.manifest(on_demand=on_demand)
    transfer.serve(manifest)
    transfer.run_until_killed("reader")
    transfer.fetch(manifest)
    assert transfer.positions[0] >= SIZE // 2


def test_download_survives_an_owner_restart(transfer: Transfer) -> None:
    """The owner's successor needs no state beyond the offer (BLOB-022, BLOB-024)."""
    manifest = transfer.manifest()
    with ThreadPoolExecutor(1) as pool:
        fetch = pool.submit(transfer.fetch, manifest)
        transfer.run_until_killed("owner")
        transfer.serve(manifest)
        fetch.result()


def test_download_survives_a_broker_restart(transfer: Transfer, broker: Any) -> None:
    """Both sides reconnect, and the reader requests the lost pieces again (BLOB-024)."""
    manifest, first = transfer.manifest(), broker.process
    transfer.serve(manifest)

    def restart_once(done: int) -> None:
        if done > SIZE // 4 and broker.process is first:
            broker.kill()
            broker.start()

    transfer.fetch(manifest, restart_once)
    assert broker.process is not first
