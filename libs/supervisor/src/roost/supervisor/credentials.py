"""Per-service and per-proplet credentials for connecting to the broker from another host.

Containers share neither a loopback address nor a disk with the broker. Each client therefore gets
its settings, password and the CA certificate in a private folder that no other client can read.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from roost.client.errors import UsageError
from roost.site.acl import OPERATOR
from roost.site.broker_folder import BrokerFolder
from roost.site.dashboard_users import register_dashboard
from roost.site.key_certificate_issuer import certify_local_proplets
from roost.site.secret_files import make_private_folder, write_private
from roost.site.settings import parse_host
from roost.site.state_dir import SERVICES, StateDir

_SETTINGS_FILE, _CA_FILE = "roost.env", "ca.pem"


def write_client_credentials(
    folder: BrokerFolder, state: StateDir, proplets: Sequence[str], host: str | None = None
) -> dict[str, Path]:
    """Write connection settings for the services, operator and proplets to their folders.

    Args:
        folder: The broker's folder.
        state: The state folder. Each client must see its subfolder at the same path.
        proplets: The proplets in the state folder. New ones are registered as devices.
        host: The broker's host name for these clients. Defaults to the one in invitations.

    Returns:
        The settings file of each client, by name.

    Raises:
        UsageError: If the broker is not set up, a proplet's name is taken, or the broker's
            certificate does not cover `host`.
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


def _write(folder: BrokerFolder, into: Path, settings: Mapping[str, str], url: str) -> Path:
    make_private_folder(into)
    ca_file, file = into / _CA_FILE, into / _SETTINGS_FILE
    write_private(ca_file, folder.paths.ca_file.read_bytes())
    environment = {**settings, "ROOST_BROKER": url, "ROOST_CA_FILE": str(ca_file)}
    write_private(file, "".join(f"{key}={value}\n" for key, value in environment.items()))
    return file
