"""Per-service and per-proplet credentials for connecting to the broker from another host.

Containers share neither a loopback address nor a disk with the broker. Each client therefore gets
its settings, password and the CA certificate in a private folder that no other client can read.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from roost.client.errors import UsageError
from roost.site.accounts.dashboard_users import register_dashboard
from roost.site.acl import OPERATOR
from roost.site.broker_folder import BrokerFolder
from roost.site.phone_invitations import copy_registrar
from roost.site.secret_files import make_private_folder, write_for_service
from roost.site.service_registry import BRIDGE
from roost.site.settings import parse_host
from roost.site.state_dir import SERVICES, StateDir
from roost.site.tls.key_certificate_issuer import certify_local_proplets
from roost.supervisor.phone_bridge import bridge_settings

_SETTINGS_FILE, _CA_FILE = "roost.env", "ca.pem"
_REGISTRAR = "ROOST_REGISTRAR_FILE"
_TLS_FILES = {
    "ROOST_PHONE_CERT_FILE": "phones.pem",
    "ROOST_PHONE_KEY_FILE": "phones-key.pem",
    "ROOST_PHONE_CA_FILE": "phones-ca.pem",
}
"""The name in the bridge's folder of each TLS file that its settings refer to."""


def write_client_credentials(
    folder: BrokerFolder,
    state: StateDir,
    proplets: Sequence[str],
    host: str | None = None,
    *,
    phones: bool = False,
) -> dict[str, Path]:
    """Write connection settings for the services, operator and proplets to their folders.

    Args:
        folder: The broker's folder.
        state: The state folder. Each client must see its subfolder at the same path.
        proplets: The proplets in the state folder. New ones are registered as devices.
        host: The broker's host name for these clients. Defaults to the one in invitations.
        phones: Whether to include the phone bridge.

    Returns:
        The settings file of each client, by name.

    Raises:
        UsageError: If the broker is not set up, a proplet's name is taken, the broker's
            certificate does not cover `host`, or the site cannot have a phone bridge.
    """
    site, written = folder.site(), dict[str, Path]()
    if host is not None:
        host = parse_host(host)
        if host not in site.hosts:
            raise UsageError(
                f"the broker's certificate does not cover {host}: add it with `roost broker setup "
                "--host`"
            )
        site = replace(site, hosts=(host,))
    if phones:
        bridge = _prepare_bridge(folder, state.service(BRIDGE))
        written[BRIDGE] = _write(folder, state.service(BRIDGE), bridge, site.operator_url)
    devices = folder.register_local_devices(proplets)
    for name, settings in folder.service_environments(SERVICES).items():
        written[name] = _write(folder, state.service(name), settings, site.url)
    if "dashboard" in written:
        register_dashboard(folder.paths, state.service("dashboard"), folder.users())
    settings = folder.read_environment("people", OPERATOR)
    written[OPERATOR] = _write(folder, state.service(OPERATOR), settings, site.operator_url)
    states = {name: state.proplet(name) / "state" for name in proplets}
    certify_local_proplets(folder.paths, states, datetime.now(UTC))
    for name in proplets:
        written[name] = _write(folder, state.proplet(name), devices[name], site.url)
    return written


def _prepare_bridge(folder: BrokerFolder, into: Path) -> dict[str, str]:
    """Copy the files that the phone bridge needs to its folder, and return its settings."""
    paths, site = folder.paths, folder.site()
    if site.cluster is not None:
        raise UsageError("a site on a cluster cannot have a phone bridge: omit --phones")
    if not site.given_certificate and not paths.ca_key.exists():
        raise UsageError(
            f"cannot issue the phone bridge's certificate, because the CA key {paths.ca_key} is "
            "missing: run this where the key is (`docker compose up set-up` for containers)"
        )
    settings = bridge_settings((), folder, datetime.now(UTC), starts_here=False)
    make_private_folder(into)
    for name, value in settings.items():
        if (file_name := _TLS_FILES.get(name)) is not None:
            write_for_service(into / file_name, Path(value).read_bytes())
            settings[name] = str(into / file_name)
    if _REGISTRAR in settings:
        settings[_REGISTRAR] = str(copy_registrar(paths, into))
    return folder.read_environment("services", BRIDGE) | settings


def _write(folder: BrokerFolder, into: Path, settings: Mapping[str, str], url: str) -> Path:
    make_private_folder(into)
    ca_file, file = into / _CA_FILE, into / _SETTINGS_FILE
    write_for_service(ca_file, folder.paths.ca_file.read_bytes())
    environment = {**settings, "ROOST_BROKER": url, "ROOST_CA_FILE": str(ca_file)}
    write_for_service(file, "".join(f"{key}={value}\n" for key, value in environment.items()))
    return file
