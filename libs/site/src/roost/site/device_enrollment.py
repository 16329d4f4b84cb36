"""Device-side enrollment: redeem an invitation, store the credentials and test them.

The first connection is unverified and only fetches the CA certificate. If that matches the
fingerprint in the invitation, it is authentic regardless of who sent it, and it verifies all
later connections. The token is sent only over a verified connection.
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
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from pydantic import ValidationError
from roost.chassis.mqtt.macos_permission import permission_hint
from roost.chassis.mqtt.tls import new_context
from roost.chassis.network.connector import open_connection
from roost.chassis.network.errors import TunnelError
from roost.chassis.network.route import TUNNEL_VARIABLE, Proxy, TunnelRoute, proxy_variables
from roost.chassis.one_time_tokens import digest
from roost.client.errors import NoBroker, RoostError
from roost.proplet.adapters.secure_sum.key_store import SumKeys
from roost.proplet.runtimes.consent.site_trust import is_site_trusted
from roost.site.accounts.users import new_password
from roost.site.device.machine_report import require_usable_folder
from roost.site.device.site_trust import set_site_trust
from roost.site.enrollment import (
    CA_PATH,
    JOIN_PATH,
    LEAVE_PATH,
    ErrorResponse,
    JoinRequest,
    JoinResponse,
    LeaveRequest,
)
from roost.site.invitations import InvitationUrl
from roost.site.login_check import log_in
from roost.site.secret_files import make_private_folder, write_private
from roost.site.systemd_unit import UNIT, escape_unit_path
from roost.site.tls import certificates
from roost.sums.key_certificates import TrustAnchors, find_certificate_error, parse_ca_keys
from roost.updater import SETTINGS_FILE_NAME
from roost.updater.settings_file import SETTINGS_FILE_VARIABLE, parse_settings

_TIMEOUT_S = 15.0
_MAX_RESPONSE_BYTES = 65_536
_OK = 200
_IDLE_S = 300


@dataclass(frozen=True)
class DeviceFolder:
    """The directory with an enrolled device's settings and state. `root` must be absolute."""

    root: Path

    @property
    def ca_file(self) -> Path:
        """The CA certificate that the device trusts."""
        return self.root / "ca.pem"

    @property
    def state(self) -> Path:
        """The proplet's state directory."""
        return self.root / "state"

    @property
    def sum_keys(self) -> SumKeys:
        """The device's secure aggregation keys, generated on first use."""
        return SumKeys(self.state / "sums", self.ca_file)

    @property
    def settings(self) -> Path:
        """The proplet's environment file, which contains its password."""
        return self.root / SETTINGS_FILE_NAME

    @property
    def unit(self) -> Path:
        """The systemd unit that runs the proplet."""
        return self.root / UNIT

    @property
    def _pending_file(self) -> Path:
        """The file that holds the password for an invitation until the broker has accepted it."""
        return self.root / "joining"

    def is_enrolled(self, line: InvitationUrl) -> bool:
        """Return whether this device is enrolled; an unfinished use of `line` does not count."""
        return self.settings.exists() and self._pending_password(line) is None

    def trusts_invitation_ca(self, line: InvitationUrl) -> bool:
        """Return whether the device trusts the CA named in the invitation."""
        trusted = self.ca_file.read_bytes() if self.ca_file.exists() else b""
        pems = re.findall(
            r"-----BEGIN CERTIFICATE.*?END CERTIFICATE-----", trusted.decode(), re.DOTALL
        )
        fingerprints = (hashlib.sha256(ssl.PEM_cert_to_DER_cert(pem)).digest() for pem in pems)
        return line.fingerprint in fingerprints

    def _pending_password(self, line: InvitationUrl) -> str | None:
        """Return the password already generated for this invitation, if any."""
        if not self._pending_file.exists():
            return None
        token_digest, _, password = self._pending_file.read_text("utf-8").partition("\n")
        return password if token_digest == digest(line.token) else None

    def password_for_invitation(self, line: InvitationUrl) -> str:
        """Return the password to register with this invitation, the same for every attempt.

        This allows a retry if the response is lost after the invitation has been redeemed.
        """
        if (saved := self._pending_password(line)) is not None:
            return saved
        password = new_password()
        make_private_folder(self.root)
        write_private(self._pending_file, f"{digest(line.token)}\n{password}")
        return password

    def save_enrollment(
        self,
        joined: JoinResponse,
        password: str,
        authority: bytes,
        route: Mapping[str, str] | None = None,
    ) -> dict[str, str]:
        """Store the enrollment's settings, CA certificate and unit, and return the settings."""
        make_private_folder(self.root)
        settings = {
            "ROOST_BROKER": joined.broker,
            "ROOST_USERNAME": joined.user or joined.name,
            "ROOST_PASSWORD": password,
            "ROOST_CA_FILE": str(self.ca_file),
            "ROOST_PROPLET_ID": joined.name,
            "ROOST_STATE_DIR": str(self.state),
            "ROOST_DATA_DIR": str(self.root / "data"),
            "ROOST_IDLE_S": str(_IDLE_S),
            **(route or {}),
        }
        if joined.site:
            settings["ROOST_SITE"] = joined.site
        if joined.join_port:
            settings["ROOST_JOIN_PORT"] = str(joined.join_port)
        settings["ROOST_LEAST_TIME"] = str(earliest_possible_time(authority, joined.now))
        if joined.image_source:
            settings["ROOST_IMAGE_SOURCE"] = joined.image_source
        if joined.labels:
            pairs = (f"{name}={value}" for name, value in sorted(joined.labels.items()))
            settings["ROOST_LABELS"] = ",".join(pairs)
        if joined.topic_prefix:
            settings["ROOST_TOPIC_PREFIX"] = joined.topic_prefix
        (self.root / "data").mkdir(exist_ok=True)
        write_private(self.ca_file, authority)
        self.write_settings(settings)
        if sys.platform == "linux":
            write_private(self.unit, render_systemd_unit(self, sys.executable, _user()))
        return settings

    def write_settings(self, settings: Mapping[str, str]) -> None:
        """Write the proplet's environment file, readable only by the current user."""
        make_private_folder(self.root)
        # Quote values so that both a shell and systemd can read them.
        lines = (f"{name}={shlex.quote(value)}\n" for name, value in settings.items())
        write_private(self.settings, "".join(lines))

    def read_settings(self) -> dict[str, str]:
        """Read the environment file that `write_settings` wrote."""
        return parse_settings(self.settings.read_text("utf-8"))

    def finish_enrollment(self) -> None:
        """Delete the pending enrollment once the broker has accepted the device."""
        self._pending_file.unlink(missing_ok=True)


def _user() -> str:
    """Return the current user's name, or the uid if there is none. systemd accepts both."""
    try:
        return getpass.getuser()
    except (KeyError, OSError):
        if sys.platform == "win32":
            raise
        return str(os.getuid())


def render_systemd_unit(device: DeviceFolder, python: str, user: str) -> str:
    """Render a systemd unit that runs the proplet with write access only to its directory."""
    folder, settings = (str(path).replace("%", "%%") for path in (device.root, device.settings))
    return f"""\
[Unit]
Description=Roost proplet
Wants=network-online.target
After=network-online.target

[Service]
User={user}
# Under SELinux, systemd may neither read nor execute files in a home directory. So `env` starts
# Python, and the proplet reads its settings itself if systemd could not.
EnvironmentFile=-{settings}
Environment={SETTINGS_FILE_VARIABLE}={device.settings.name}
ExecStart=/usr/bin/env "{escape_unit_path(python).replace("$", "$$")}" -m roost.proplet
SyslogIdentifier=roost-proplet
WorkingDirectory={folder}
Restart=always
RestartSec=5
KillMode=mixed
OOMPolicy=continue
NoNewPrivileges=yes
PrivateTmp=yes
ProtectSystem=strict
ReadWritePaths="{escape_unit_path(str(device.root))}"

[Install]
WantedBy=multi-user.target
"""


def _route_settings(invitation: InvitationUrl, environment: Mapping[str, str]) -> dict[str, str]:
    """Return the proxy and CA settings for a service, which has no shell, and for its projects."""
    settings = proxy_variables(environment)
    if invitation.public_url:
        settings[TUNNEL_VARIABLE] = invitation.public_url
    if url := settings.get("HTTPS_PROXY"):
        with suppress(TunnelError):  # Other programs support more kinds of proxies.
            settings["HTTPS_PROXY"] = Proxy(url).secret_url
    for name in ("SSL_CERT_FILE", "SSL_CERT_DIR", "REQUESTS_CA_BUNDLE"):
        if path := environment.get(name):
            settings[name] = str(Path(path).absolute())
    if mirror := environment.get("HF_ENDPOINT"):
        settings["HF_ENDPOINT"] = mirror
    return {name: " ".join(value.splitlines()) for name, value in settings.items()}


def enroll(
    device: DeviceFolder, invitation: InvitationUrl, *, stores_proxy: bool = True
) -> tuple[JoinResponse, dict[str, str]]:
    """Redeem an invitation, store the credentials and log in once.

    It is safe to retry if a response was lost. With `stores_proxy`, the device also stores this
    process's proxy and CA settings.

    Returns:
        The server's response and the proplet's settings.

    Raises:
        NoBroker: If the server is unreachable or the broker rejects the new user.
        RoostError: If the invitation is rejected.
        UsageError: If every user could change the device's files. The invitation stays valid.
    """
    require_usable_folder(device.root)
    authority = fetch_ca_certificate(invitation)
    password = device.password_for_invitation(invitation)
    make_private_folder(device.root)
    key = device.sum_keys.public.sign
    joined = redeem_invitation(invitation, password, authority, key)
    if joined.card is not None:
        trust = TrustAnchors(parse_ca_keys(authority), 0)
        if reason := find_certificate_error(joined.name, key, joined.card, trust):
            raise RoostError(f"the site's key certificate for this device is invalid: {reason}")
    route = _route_settings(invitation, os.environ if stores_proxy else {})
    is_new_site = not device.trusts_invitation_ca(invitation)
    if is_new_site and is_site_trusted(device.state, by_setting=False):
        set_site_trust(device.state, trusted=False)  # The owner trusted another site.
    settings = device.save_enrollment(joined, password, authority, route)
    if joined.card is not None:
        device.sum_keys.store_certificate(joined.card)
    log_in(settings)
    device.finish_enrollment()
    return joined, settings


def fetch_ca_certificate(invitation: InvitationUrl) -> bytes:
    """Fetch the CA certificate (PEM) and check it against the invitation's fingerprint.

    Raises:
        NoBroker: If the server is unreachable.
        RoostError: If the certificate does not match.
    """
    unverified = ssl.create_default_context()
    unverified.check_hostname = False
    unverified.verify_mode = ssl.CERT_NONE  # The fingerprint is checked below instead.
    status, body = _https_request(invitation, unverified, "GET", CA_PATH)
    try:
        certificate = ssl.PEM_cert_to_DER_cert(body.decode("ascii"))
    except ValueError:
        certificate = b""
    if status != _OK or hashlib.sha256(certificate).digest() != invitation.fingerprint:
        raise RoostError(
            f"{invitation.host}:{invitation.port} is not the machine that invited this device, or "
            "its CA has since been renewed; no secrets were sent. Ask for a new invitation"
        )
    return ssl.DER_cert_to_PEM_cert(certificate).encode("ascii")


def redeem_invitation(
    invitation: InvitationUrl, password: str, authority: bytes, key: str | None = None
) -> JoinResponse:
    """Exchange an invitation token for a broker user; safe to retry with the same password.

    Args:
        invitation: The invitation.
        password: The password that the device generated.
        authority: The CA certificate to trust (PEM).
        key: The device's signing key for secure aggregation, which the response certifies.

    Raises:
        NoBroker: If the server is unreachable.
        RoostError: If the invitation is rejected. The message comes from the server.
    """
    context = new_context(earliest_possible_time(authority))
    context.load_verify_locations(cadata=authority.decode("ascii"))
    request = JoinRequest(token=invitation.token, password=password, key=key)
    status, body = _https_request(
        invitation, context, "POST", JOIN_PATH, request.model_dump_json().encode()
    )
    try:
        if status == _OK:
            return JoinResponse.model_validate_json(body)
        raise RoostError(ErrorResponse.model_validate_json(body).error)
    except ValidationError:
        raise RoostError(
            f"{invitation.host}:{invitation.port} sent an invalid response (HTTP {status}): does "
            "it run the same version of Roost as this device?"
        ) from None


def unenroll(settings: Mapping[str, str], authority: bytes) -> None:
    """Ask the site to remove this device permanently.

    Args:
        settings: The proplet's settings.
        authority: The CA certificates that the device trusts.

    Raises:
        NoBroker: If the server is unreachable.
        RoostError: If the site rejects the request. The message comes from the server.
    """
    host = urlsplit(settings["ROOST_BROKER"]).hostname or ""
    port = int(settings.get("ROOST_JOIN_PORT", "0"))
    line = InvitationUrl(host, port, "", b"", settings.get(TUNNEL_VARIABLE, ""))
    context = new_context(int(settings.get("ROOST_LEAST_TIME", "0")))
    context.load_verify_locations(cadata=authority.decode("ascii"))
    request = LeaveRequest(name=settings["ROOST_PROPLET_ID"], password=settings["ROOST_PASSWORD"])
    status, body = _https_request(
        line, context, "POST", LEAVE_PATH, request.model_dump_json().encode(), stored=settings
    )
    if status != _OK:
        raise RoostError(ErrorResponse.model_validate_json(body).error)


def earliest_possible_time(authority: bytes, server_time: int = 0) -> int:
    """Return a lower bound on the current Unix time, for a device whose clock may be wrong.

    The bound is the later of the CA certificate's start of validity and `server_time`.
    """
    not_before = certificates.valid_from(authority).timestamp()
    return max(int(not_before), server_time)


def _https_request(
    invitation: InvitationUrl,
    trust: ssl.SSLContext,
    method: str,
    path: str,
    body: bytes | None = None,
    *,
    stored: Mapping[str, str] | None = None,
) -> tuple[int, bytes]:
    """Send one HTTPS request and return its status and body. A `stored` proxy has priority."""
    url, environment = invitation.public_url, {**os.environ, **(stored or {})}
    tunnel = TunnelRoute(url, environment) if url else None
    connection = http.client.HTTPSConnection(
        invitation.host, invitation.port, timeout=_TIMEOUT_S, context=trust
    )
    try:
        with open_connection((invitation.host, invitation.port), _TIMEOUT_S, tunnel) as plain:
            connection.sock = trust.wrap_socket(plain, server_hostname=invitation.host)
        connection.request(method, path, body)
        response = connection.getresponse()
        return response.status, response.read(_MAX_RESPONSE_BYTES)
    except TunnelError as error:
        raise NoBroker(str(error)) from error
    except (OSError, http.client.HTTPException) as error:
        advice = permission_hint(error) or (
            "Is `roost up --listen` running there, and does the firewall allow this device?"
        )
        if tunnel is None and "HTTPS_PROXY" in proxy_variables(environment):
            advice += " HTTPS_PROXY applies only to invitations from `roost up --public-url`."
        raise NoBroker(
            f"request to {invitation.host}:{invitation.port} failed: {error}. {advice}"
        ) from error
    finally:
        connection.close()
