"""A board that is revoked while it is away leaves the broker whole."""

import subprocess
from pathlib import Path

import pytest
from roost.site import device_admin
from roost.site.login_check import broker_settings_from_env, find_login_error

from tests.support.secured_broker import make_site, running_broker

#: Mosquitto looks for sessions that have expired once a second.
TWO_LOOKS_S = 2.5


@pytest.mark.system
def test_broker_survives_revoking_an_offline_device(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Mosquitto 2.0 lists a waiting session twice once its password is gone, and frees it once."""
    monkeypatch.setenv("GLIBC_TUNABLES", "glibc.malloc.perturb=90:glibc.malloc.tcache_count=0")
    with running_broker(tmp_path, make_site(tmp_path)) as broker:
        broker.add("attic")
        board = broker_settings_from_env(
            broker.folder.environment("attic", broker.passwords["attic"], broker.site.url)
        )
        assert find_login_error(board) is None  # and its session waits for it
        assert (
            device_admin.revoke(broker.folder, "attic")
            is device_admin.RevocationOutcome.DISCONNECTED
        )
        with pytest.raises(subprocess.TimeoutExpired):
            broker.process.wait(TWO_LOOKS_S)
        assert find_login_error(board) is not None
