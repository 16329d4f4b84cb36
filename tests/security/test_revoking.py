"""A board that is revoked while it is away leaves the broker whole."""

import subprocess
from pathlib import Path

import pytest
from roost.site import inviting
from roost.site.login import broker_of, why_refused

from .conftest import make_site, running

#: Mosquitto looks for sessions that have expired once a second.
TWO_LOOKS_S = 2.5


@pytest.mark.system
def test_the_broker_outlives_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Mosquitto 2.0 lists a waiting session twice once its password is gone, and frees it once."""
    monkeypatch.setenv("GLIBC_TUNABLES", "glibc.malloc.perturb=90:glibc.malloc.tcache_count=0")
    with running(tmp_path, make_site(tmp_path)) as broker:
        broker.add("attic")
        board = broker_of(
            broker.folder.environment("attic", broker.passwords["attic"], broker.site.url)
        )
        assert why_refused(board) is None  # and its session waits for it
        assert inviting.revoke(broker.folder, "attic") is inviting.Revoked.DISCONNECTED
        with pytest.raises(subprocess.TimeoutExpired):
            broker.process.wait(TWO_LOOKS_S)
        assert why_refused(board) is not None
