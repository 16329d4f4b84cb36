"""One side of a transfer, which kills itself halfway: ``reader|owner URL FOLDER``."""

import os
import random
import signal
import sys
import threading
from pathlib import Path

from roost.chassis.mqtt.session import Session
from roost.chassis.settings import BrokerSettings
from roost.chassis.transfer.fetcher import RetainedFetcher
from roost.chassis.transfer.partial_files import PartialFiles
from roost.chassis.transfer.server import BlobServer
from roost.wire.blob import Manifest


def die_halfway(done: int, total: int) -> None:
    """Kill this process once half of the blob has been transferred."""
    if done >= total // 2:
        os.kill(os.getpid(), signal.SIGKILL)


def main(side: str, url: str, folder: Path) -> None:
    """Read or serve the blob that the folder's manifest describes."""
    manifest = Manifest.decode((folder / "manifest").read_bytes())
    session = Session(BrokerSettings(broker=url), side, rng=random.Random(1))
    session.start()
    if side == "reader":
        fetcher = RetainedFetcher(session, partials=PartialFiles(folder / "partials"))
        fetcher.fetch_blob(manifest, 30, folder / "copy", progress=die_halfway)
    else:
        BlobServer(session).offer(manifest, folder / "blob", die_halfway)
        threading.Event().wait(30)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], Path(sys.argv[3]))
