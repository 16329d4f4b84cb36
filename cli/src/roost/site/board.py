"""On the board: exchange an invitation, keep what comes back, and try it.

The first connection trusts nobody and fetches the authority's certificate. If that has the
fingerprint in the invitation it is the right one, whoever sent it, and everything after that is
verified with it. The token goes out on such a connection only.
"""

import getpass
import hashlib
import http.client
import os
import re
import shlex
import ssl
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from pydantic import ValidationError
from roost.chassis.local_network import permission_hint
from roost.chassis.tls import new_context
from roost.chassis.tokens import digest
from roost.client.errors import NoBroker, RoostError
from roost.proplet.adapters.sum_keys import SumKeys
from roost.site import certificates
from roost.site.files import private_folder, write_private
from roost.site.invitations import JoinLine
from roost.site.joining import (
    AUTHORITY_PATH,
    JOIN_PATH,
    LEAVE_PATH,
    Joined,
    JoinRequest,
    LeaveRequest,
    Refusal,
)
from roost.site.login import log_in
from roost.site.unit_writes import UNIT, quoted
from roost.site.users import new_password
from roost.sums.cards import Trust, authorities_in, why_not_vouched
from roost.updater import SETTINGS

_ANSWER_S = 15.0
_MAX_ANSWER = 65_536
_OK = 200
_IDLE_S = 300


@dataclass(frozen=True)
class Board:
    """Where a board keeps what it needs to be a proplet; `root` is absolute."""

    root: Path

    @property
    def authority(self) -> Path:
        """The certificate it trusts."""
        return self.root / "ca.pem"

    @property
    def state(self) -> Path:
        """What the proplet keeps."""
        return self.root / "state"

    @property
    def sum_keys(self) -> SumKeys:
        """Its keys for private sums, made when they are first read."""
        return SumKeys(self.state / "sums", self.authority)

    @property
    def settings(self) -> Path:
        """The proplet's environment, with its password."""
        return self.root / SETTINGS

    @property
    def unit(self) -> Path:
        """A systemd unit that runs it."""
        return self.root / UNIT

    @property
    def _asking(self) -> Path:
        """The password that goes with an invitation, until the broker has taken it."""
        return self.root / "joining"

    def is_taken(self, line: JoinLine) -> bool:
        """Whether this is a proplet's already, and not on its way to be one by this invitation."""
        return self.settings.exists() and self._asked(line) is None

    def is_of(self, line: JoinLine) -> bool:
        """Whether it trusts the authority that this invitation names."""
        known = self.authority.read_bytes() if self.authority.exists() else b""
        pems = re.findall(
            r"-----BEGIN CERTIFICATE.*?END CERTIFICATE-----", known.decode(), re.DOTALL
        )
        found = (hashlib.sha256(ssl.PEM_cert_to_DER_cert(each)).digest() for each in pems)
        return line.fingerprint in found

    def _asked(self, line: JoinLine) -> str | None:
        """The password that was asked for with this invitation, if one was."""
        if not self._asking.exists():
            return None
        of, _, password = self._asking.read_text("utf-8").partition("\n")
        return password if of == digest(line.token) else None

    def password_for(self, line: JoinLine) -> str:
        """The password to ask for with this invitation, the same at each attempt.

        An answer may be lost on its way, after the invitation was used.
        """
        if (asked := self._asked(line)) is not None:
            return asked
        password = new_password()
        private_folder(self.root)
        write_private(self._asking, f"{digest(line.token)}\n{password}")
        return password

    def write(self, joined: Joined, password: str, authority: bytes) -> dict[str, str]:
        """Keep everything; returns the settings."""
        private_folder(self.root)
        settings = {
            "ROOST_BROKER": joined.broker,
            "ROOST_USERNAME": joined.user or joined.name,
            "ROOST_PASSWORD": password,
            "ROOST_CA_FILE": str(self.authority),
            "ROOST_PROPLET_ID": joined.name,
            "ROOST_STATE_DIR": str(self.state),
            "ROOST_DATA_DIR": str(self.root / "data"),
            "ROOST_IDLE_S": str(_IDLE_S),
        }
        if joined.site:
            settings["ROOST_SITE"] = joined.site
        if joined.join_port:
            settings["ROOST_JOIN_PORT"] = str(joined.join_port)
        settings["ROOST_LEAST_TIME"] = str(least_time(authority, joined.now))
        if joined.image_source:
            settings["ROOST_IMAGE_SOURCE"] = joined.image_source
        if joined.labels:
            pairs = (f"{name}={value}" for name, value in sorted(joined.labels.items()))
            settings["ROOST_LABELS"] = ",".join(pairs)
        if joined.topic_prefix:
            settings["ROOST_TOPIC_PREFIX"] = joined.topic_prefix
        (self.root / "data").mkdir(exist_ok=True)
        write_private(self.authority, authority)
        self.keep(settings)
        if sys.platform == "linux":
            write_private(self.unit, unit_text(self, sys.executable, _user()))
        return settings

    def keep(self, settings: Mapping[str, str]) -> None:
        """Write the proplet's environment; its folder is this user's alone."""
        private_folder(self.root)
        # Quoted where need be, as both a shell and systemd read it.
        lines = (f"{name}={shlex.quote(value)}\n" for name, value in settings.items())
        write_private(self.settings, "".join(lines))

    def read(self) -> dict[str, str]:
        """The proplet's environment, as `keep` wrote it."""
        lines = (line.partition("=") for line in self.settings.read_text("utf-8").splitlines())
        return {name: "".join(shlex.split(value)[:1]) for name, _, value in lines if name}

    def finish(self) -> None:
        """The broker lets it in: the invitation is of no use any more."""
        self._asking.unlink(missing_ok=True)


def _user() -> str:
    """Who runs this; by number where it has no name, as in a container. systemd takes both."""
    try:
        return getpass.getuser()
    except (KeyError, OSError):
        if sys.platform == "win32":
            raise
        return str(os.getuid())


def unit_text(board: Board, python: str, user: str) -> str:
    """The systemd unit that runs the proplet, and lets it write nothing but its own folder."""
    folder, settings = (str(path).replace("%", "%%") for path in (board.root, board.settings))
    return f"""\
[Unit]
Description=Roost proplet
Wants=network-online.target
After=network-online.target

[Service]
User={user}
EnvironmentFile={settings}
ExecStart="{quoted(python)}" -m roost.proplet
WorkingDirectory={folder}
Restart=always
RestartSec=5
OOMPolicy=continue
NoNewPrivileges=yes
PrivateTmp=yes
ProtectSystem=strict
ReadWritePaths="{quoted(str(board.root))}"

[Install]
WantedBy=multi-user.target
"""


def enrol(place: Board, line: JoinLine) -> tuple[Joined, dict[str, str]]:
    """Exchange an invitation for a user, keep it, and log in once; also its settings.

    May be tried again if an answer was lost on its way.

    Raises:
        NoBroker: nobody answers there, or the broker does not let the new user in.
        RoostError: the invitation is refused.
    """
    authority = fetch_authority(line)
    password = place.password_for(line)
    private_folder(place.root)
    key = place.sum_keys.public.sign
    joined = join(line, password, authority, key)
    if joined.card is not None:
        trust = Trust(authorities_in(authority), 0)
        if why := why_not_vouched(joined.name, key, joined.card, trust):
            raise RoostError(f"the site does not vouch for this board as it should: {why}")
    settings = place.write(joined, password, authority)
    if joined.card is not None:
        place.sum_keys.keep(joined.card)
    log_in(settings)
    place.finish()
    return joined, settings


def fetch_authority(line: JoinLine) -> bytes:
    """Return the authority's certificate (PEM), if it is the one that the invitation means.

    Raises:
        NoBroker: nobody answers there.
        RoostError: somebody else does.
    """
    anybody = ssl.create_default_context()
    anybody.check_hostname = False
    anybody.verify_mode = ssl.CERT_NONE  # what comes is compared with the fingerprint
    status, body = _ask(line, anybody, "GET", AUTHORITY_PATH)
    try:
        certificate = ssl.PEM_cert_to_DER_cert(body.decode("ascii"))
    except ValueError:
        certificate = b""
    if status != _OK or hashlib.sha256(certificate).digest() != line.fingerprint:
        raise RoostError(
            f"{line.host}:{line.port} is not the machine that invited this board, or its authority "
            "was renewed since; nothing secret was sent. Ask for another invitation"
        )
    return ssl.DER_cert_to_PEM_cert(certificate).encode("ascii")


def join(line: JoinLine, password: str, authority: bytes, key: str | None = None) -> Joined:
    """Exchange the token for a user with this password; may be tried again with the same one.

    Args:
        line: The invitation.
        password: Made by the board.
        authority: Whom to trust (PEM).
        key: What signs for the board in private sums, for which the answer has a card.

    Raises:
        NoBroker: nobody answers there.
        RoostError: the invitation is refused; the message is the server's.
    """
    trusting = new_context(least_time(authority))
    trusting.load_verify_locations(cadata=authority.decode("ascii"))
    request = JoinRequest(token=line.token, password=password, key=key)
    status, body = _ask(line, trusting, "POST", JOIN_PATH, request.model_dump_json().encode())
    try:
        if status == _OK:
            return Joined.model_validate_json(body)
        raise RoostError(Refusal.model_validate_json(body).error)
    except ValidationError:
        raise RoostError(
            f"{line.host}:{line.port} gave an answer that makes no sense ({status}): is Roost "
            "there of the same version as here?"
        ) from None


def leave(settings: Mapping[str, str], authority: bytes) -> None:
    """Tell the site that this board will not come back.

    Args:
        settings: The proplet's.
        authority: The certificates that it trusts.

    Raises:
        NoBroker: nobody answers there.
        RoostError: the site refuses it; the message is the server's.
    """
    host = urlsplit(settings["ROOST_BROKER"]).hostname or ""
    line = JoinLine(host, int(settings.get("ROOST_JOIN_PORT", "0")), "", b"")
    trusting = new_context(int(settings.get("ROOST_LEAST_TIME", "0")))
    trusting.load_verify_locations(cadata=authority.decode("ascii"))
    request = LeaveRequest(name=settings["ROOST_PROPLET_ID"], password=settings["ROOST_PASSWORD"])
    status, body = _ask(line, trusting, "POST", LEAVE_PATH, request.model_dump_json().encode())
    if status != _OK:
        raise RoostError(Refusal.model_validate_json(body).error)


def least_time(authority: bytes, told: int = 0) -> int:
    """Unix seconds that have passed for sure: the authority exists, and somebody has a clock."""
    begin = certificates.begins(authority).timestamp()
    return max(int(begin), told)


def _ask(
    line: JoinLine, trust: ssl.SSLContext, method: str, path: str, body: bytes | None = None
) -> tuple[int, bytes]:
    """Send one request; its status and the body of its answer."""
    connection = http.client.HTTPSConnection(line.host, line.port, timeout=_ANSWER_S, context=trust)
    try:
        connection.request(method, path, body)
        answer = connection.getresponse()
        return answer.status, answer.read(_MAX_ANSWER)
    except (OSError, http.client.HTTPException) as problem:
        advice = permission_hint(problem) or (
            "Does `roost up --listen` run there, and does a firewall let this board through?"
        )
        raise NoBroker(
            f"{line.host}:{line.port} does not answer as it should: {problem}. {advice}"
        ) from problem
    finally:
        connection.close()
