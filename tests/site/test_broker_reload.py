"""A change that comes while the broker still reads the one before is read, too (BROKER-007)."""

import os
import signal
import threading
from contextlib import suppress
from pathlib import Path

import pytest
from roost.site.accounts.users import Role, new_password
from roost.site.login_check import log_in

from tests.support.secured_broker import make_site, running_broker
from tests.support.waiting import wait_until

#: For a signal that would be sent at once.
SOON_S = 1.0


def has_open(pid: int, file: Path) -> bool:
    """Whether a process reads a file just now."""
    with suppress(OSError):
        return any(each.readlink() == file for each in Path(f"/proc/{pid}/fd").iterdir())
    return False


@pytest.mark.system
def test_user_added_during_a_reload_can_log_in(tmp_path: Path) -> None:
    """Regression: mosquitto drops a SIGHUP that arrives during a reload."""
    with running_broker(tmp_path, make_site(tmp_path)) as broker:
        folder, pid, password = broker.folder, broker.process.pid, new_password()
        with folder.paths.acl.open("a") as rights:
            rights.write("# long to read\n" * 2_000_000)
        folder.reload()
        wait_until(
            lambda: has_open(pid, folder.paths.acl), "Mosquitto reads the ACL", max_pause_s=0
        )
        os.kill(pid, signal.SIGSTOP)  # the passwords are read by now
        adding = threading.Thread(target=folder.add_user, args=("attic", Role.DEVICE, password))
        try:
            adding.start()
            adding.join(SOON_S)
        finally:
            os.kill(pid, signal.SIGCONT)
        adding.join()
        log_in(folder.environment("attic", password, broker.site.url))
