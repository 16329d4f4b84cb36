"""`roost broker cluster`: put a site on an external MQTT cluster."""

from dataclasses import replace
from datetime import UTC, datetime
from typing import Literal

import click
from roost.cli.options import CommandContext, with_local_options
from roost.client.errors import UsageError
from roost.site.broker_folder import BrokerFolder
from roost.site.cluster.caveats import RMQTT_WILL_WARNING
from roost.site.settings import ClusterSettings, SiteSettings
from roost.site.workload_folders import find_workload_folders
from roost.supervisor.site_options import SiteOptions, resolve_site_settings

_START = {
    "rmqtt": "run `SSL_CERT_FILE=ca.pem rmqttd -f rmqtt.toml` in it",
    "emqx": "put its files in /etc/emqx and start EMQX",
}
_CAVEATS = {
    "rmqtt": RMQTT_WILL_WARNING,
    "emqx": "the settings for EMQX have not been run; check them against its documentation. From "
    "EMQX 5.9, a cluster needs a license key, because the free license allows one node",
}


@click.command("cluster")
@click.option(
    "--node",
    "nodes",
    multiple=True,
    metavar="ADDRESS",
    help="Private IPv4 address of a broker node. Repeat it for each node.",
)
@click.option(
    "--host",
    "hosts",
    multiple=True,
    metavar="NAME",
    help="Name or address of the load balancer, which devices connect to. Repeatable.",
)
@click.option(
    "--listen",
    metavar="ADDRESS[:PORT]",
    help="Private IPv4 address of this machine, and the first of seven ports (default 8883).",
)
@click.option(
    "--kind",
    type=click.Choice(list(_START)),
    show_default="unchanged, else rmqtt",
    help="Broker that the nodes run. The settings for EMQX are untested.",
)
@click.option("--off", is_flag=True, help="Return the site to its own Mosquitto.")
@with_local_options
def cluster(
    call: CommandContext,
    nodes: tuple[str, ...],
    hosts: tuple[str, ...],
    listen: str | None,
    kind: Literal["rmqtt", "emqx"] | None,
    *,
    off: bool,
) -> None:
    """Use an RMQTT or EMQX cluster, and write its settings.

    From then on, `roost up` uses the cluster and checks its logins. Users and devices are
    preserved, and omitted options stay unchanged. Run it again after a certificate renewal.
    """
    from roost.site.cluster.declaration import declare_cluster  # noqa: PLC0415 - an HTTP server

    folder, now = BrokerFolder(call.state.broker), datetime.now(UTC)
    before = folder.site() if folder.exists else None
    declared = before.cluster if before else None
    if off:
        if before is None or declared is None:
            raise UsageError(f"the site in {call.state.root} uses no cluster: omit --off")
        site = replace(before, cluster=None)
        _require_stopped(call, before, site)
        folder.setup(site, now)
        for team in folder.teams():
            team.regenerate_acl()
        start = f"roost up --listen {site.listen}:{site.port}{call.state.option}"
        call.out.result({"nodes": []}, f"stop the cluster's nodes, then run `{start}`")
        return
    if declared is None and not (nodes and hosts and listen):
        raise UsageError("a new cluster needs --host, --listen, and --node for each node")
    declared = declared or ClusterSettings("rmqtt", nodes)
    declared = ClusterSettings(kind or declared.kind, nodes or declared.nodes)
    options = SiteOptions(listen, hosts or (before.hosts if before else ()), loopback_port=0)
    if before is None:
        layers = find_workload_folders(None, call.state)
        builtin = str(layers.builtin or "")
        options = replace(options, workloads=layers.folder, builtin_workloads=builtin)
    site = replace(resolve_site_settings(options, folder), cluster=declared, run_as=None)
    _require_stopped(call, before, site)
    folders = declare_cluster(folder, site, now)
    balancer = folder.paths.cluster_settings / "haproxy.cfg"
    lines = [
        f"Copy each folder to its node, and {_START[declared.kind]}:",
        *(f"  {node}  {path}" for node, path in zip(declared.nodes, folders, strict=True)),
        f"Run HAProxy on {site.hosts[0]} with {balancer}",
        f"Then run `roost up{call.state.option}` here. Devices connect to {site.url}",
    ]
    result = {"url": site.url, "nodes": list(map(str, folders)), "balancer": str(balancer)}
    call.out.result(result, "\n".join(lines))
    call.out.note(_CAVEATS[declared.kind])


def _require_stopped(call: CommandContext, before: SiteSettings | None, site: SiteSettings) -> None:
    """Reject a change of the broker or its address while `roost up` is running."""
    old = before and (before.cluster is None, before.listen, before.url)
    if old != (site.cluster is None, site.listen, site.url) and (pid := call.state.running_pid()):
        raise UsageError(f"cannot change the broker while `roost up` runs (pid {pid}): stop it")
