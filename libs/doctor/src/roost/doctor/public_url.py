"""Checks, on the server, that the site's public URL leads to its enrollment server."""

import ssl
from collections.abc import Iterator

from roost.chassis.errors import TLSConfigError
from roost.chassis.mqtt.tls import tls_context
from roost.chassis.network.connector import open_connection
from roost.chassis.network.errors import TunnelError
from roost.chassis.settings import BrokerSettings
from roost.client.errors import RoostError
from roost.client.mqtt.reachability import is_port_open
from roost.doctor.finding import WARNING, Finding
from roost.site.broker_folder import BrokerFolder
from roost.site.settings import local_connect_address
from roost.site.state_dir import StateDir

_TIMEOUT_S = 10.0


def check_public_url(state: StateDir) -> Iterator[Finding]:
    """Connect as a device does. A failure is a warning, as only this machine may lack a route."""
    folder = BrokerFolder(state.broker)
    try:
        site = folder.site()
    except (RoostError, OSError):  # Other checks report a damaged or stopped site.
        return
    if not site.public_url or not is_port_open(local_connect_address(site.listen), site.join_port):
        return
    url = site.public_url
    settings = BrokerSettings(broker=site.url, tunnel_url=url, ca_file=folder.paths.ca_file)
    try:
        with open_connection((settings.host, site.join_port), _TIMEOUT_S, settings.tunnel) as plain:
            tls_context(settings).wrap_socket(plain, server_hostname=settings.host).close()
    except TunnelError as error:
        why = error.why
    except ssl.SSLCertVerificationError as error:
        why = f"{url} may lead to another site: {error.verify_message}"
    except (OSError, TLSConfigError) as error:
        why = f"cannot verify the site at {url}: {error}"
    else:
        return
    remedy = (
        "If devices cannot connect either, check its DNS name, the firewall, and that any reverse "
        "proxy forwards WebSockets to the address of --public-listen"
    )
    yield Finding("public URL", WARNING, f"{why}. {remedy}")
