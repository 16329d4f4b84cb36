"""The list of TCP ports that `roost up` opens, which it prints at every start."""

import os
from collections.abc import Mapping, Sequence

from roost.chassis.network.route import format_address
from roost.site.broker import BrokerLaunchPlan
from roost.site.settings import SiteSettings
from roost.supervisor.dashboard_port import DashboardListener
from roost.supervisor.phone_bridge import bridge_ports
from roost.supervisor.processes.child_process import ProcessSpec
from roost.supervisor.public_port import PublicPort


def list_open_ports(
    plan: BrokerLaunchPlan,
    site: SiteSettings | None,
    listen: str | None,
    public: PublicPort | None,
    bridge: Mapping[str, str] | None,
    dashboard: DashboardListener | None,
    services: Sequence[ProcessSpec],
) -> dict[str, str]:
    """Return the purpose of each ADDRESS:PORT that a local Roost listens on.

    Args:
        plan: The broker.
        site: The site's settings, if this Roost enrolls devices.
        listen: This server's address if the site has several servers, else None.
        public: The public URL, or None.
        bridge: The phone bridge's settings, or None.
        dashboard: The dashboard's port, or None.
        services: The services, which may have ports for metrics.
    """
    ports = [(plan.host, plan.port, "broker")] if plan.argv else []
    if site is not None:
        if plan.argv:
            ports += [(site.listen, site.port, "devices")]
            ports += [(site.listen, site.people_port, "operators")]
        ports += [(listen or site.listen, site.join_port, "enrollment")]
        ports += [(site.listen, site.login_port, "logins")] if site.cluster else []
    if public is not None:
        ports.append((*public.address, "public URL"))
    if bridge is not None:
        ports += [(bridge["ROOST_PHONE_HOST"], n, "phones") for n in bridge_ports(bridge).values()]
    if dashboard is not None:
        host, port = dashboard.listening.getsockname()[:2]
        ports.append((host, port, "dashboard"))
    purposes = {format_address(host, port): purpose for host, port, purpose in ports}
    metrics = [int(port) for service in services if (port := service.env.get("ROOST_HTTP_PORT"))]
    if metrics:
        first = format_address(os.environ.get("ROOST_HTTP_HOST") or "127.0.0.1", min(metrics))
        purposes[f"{first}-{max(metrics)}"] = "metrics"
    return purposes


def format_open_ports(ports: Mapping[str, str]) -> str:
    """Return the startup line that lists the open ports."""
    listed = ", ".join(f"{address} ({purpose})" for address, purpose in ports.items())
    return f"open ports: {listed or 'none'}"
