"""What `/healthz` of the manager says of its two connections."""

import base64
import hashlib
import os
import sys
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

from .. import conftest as broker_setup  # noqa: TID252 - the tests are no package
from ..conftest import Mosquitto  # noqa: TID252 - the tests are no package

pytestmark = pytest.mark.system

PASSWORD, SALT = "secret", b"twelve bytes"


def user(name: str) -> str:
    """Return a user's line of a password file (PBKDF2 with SHA-512)."""
    digest = hashlib.pbkdf2_hmac("sha512", PASSWORD.encode(), SALT, 101)
    salt, hashed = (base64.b64encode(each).decode() for each in (SALT, digest))
    return f"{name}:$7$101${salt}${hashed}\n"


@pytest.fixture
def passwords(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the password file of all brokers that are made after this."""
    file = tmp_path / "passwords"
    file.write_text(user("manager"))
    root = "user root\n" if tmp_path.owner() == "root" else ""
    more = f"{root}password_file {file}\n"
    monkeypatch.setattr(broker_setup, "CONFIG", f"{broker_setup.CONFIG}{more}")
    return file


@pytest.fixture
def half_known(passwords: Path, make_broker: Callable[[], Mosquitto]) -> Mosquitto:
    """Return a broker that knows one of a manager's two users."""
    assert passwords.exists()
    return make_broker()


@pytest.fixture
def wait_for(half_known: Mosquitto, tmp_path: Path) -> Iterator[Callable[[str], None]]:
    """Start a manager; return a function that waits until `/healthz` says these words."""
    port = free_port()
    (tmp_path / "workloads").mkdir()
    environment = {
        **os.environ,
        "ROOST_BROKER": half_known.url,
        "ROOST_USERNAME": "manager",
        "ROOST_PASSWORD": PASSWORD,
        "ROOST_STATE_DIR": str(tmp_path / "state"),
        "ROOST_WORKLOADS": str(tmp_path / "workloads"),
        "ROOST_HTTP_PORT": str(port),
    }
    with Process([sys.executable, "-m", "roost.manager"], env=environment) as process:

        def wait(wanted: str) -> None:

            def read_health() -> str:
                said = ask(f"http://127.0.0.1:{port}/healthz")
                assert wanted in said or process.poll() is None, f"exit code {process.poll()}"
                return said

            wait_until(
                read_health, f"/healthz reports {wanted!r}", accept=lambda said: wanted in said
            )

        yield wait
        process.kill()


def ask(url: str) -> str:
    """Return the status and text of an answer, or why there is none."""
    try:
        with urllib.request.urlopen(url, timeout=DEADLINE_S) as answer:
            return f"{answer.status} {answer.read().decode()}"
    except urllib.error.HTTPError as error:
        with error:
            return f"{error.code} {error.read().decode()}"
    except urllib.error.URLError as error:
        return str(error)


def test_rejected_forwarder_login_returns_503_until_fixed(
    half_known: Mosquitto, wait_for: Callable[[str], None], passwords: Path
) -> None:
    """Regression: the endpoint reported "ok" while nothing was forwarded (FWD-008)."""
    wait_for("503 the broker refuses the forwarding connection of user 'manager-fwd': Not author")
    passwords.write_text(user("manager") + user("manager-fwd"))
    half_known.kill()
    half_known.start()
    wait_for("200 ok")
