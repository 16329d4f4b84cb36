"""`roost up`: run a complete Roost on this machine."""

from collections.abc import Mapping
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import click
from roost.cli.help_sections import SectionedCommand
from roost.cli.options import CommandContext, broker_hosts_option, slow_option, with_local_options
from roost.client.errors import UsageError
from roost.site.broker_folder import BrokerFolder
from roost.supervisor.local_roost import LocalRoost
from roost.supervisor.processes.open_file_limit import raise_open_file_limit
from roost.supervisor.public_port import parse_public_options


@click.command(
    "up",
    cls=SectionedCommand,
    example="--listen 0.0.0.0 --proplets 0",
    common="--host --public-url --phones --port --dashboard-port --backups",
    sections={
        "Local devices": "--proplets --slow",
        "Broker and network": "--broker --port --listen --host --phones --dashboard-port",
        "One HTTPS port": "--public-url --public-listen --public-cert --public-key",
        "Workloads": "--workloads --no-builtin-workloads",
        "Hierarchical federation": "--upstream --site",
        "Backups and alerts": "--backups --alert-command --alert-url --alert-after",
    },
)
@click.option(
    "--proplets",
    type=click.IntRange(min=0, max=100),
    show_default="as many as in the state folder, else 3, or 0 for a team",
    help="Number of proplets to run.",
)
@click.option(
    "--port",
    type=click.IntRange(min=1, max=65535),
    show_default="the last one used, else 1883",
    help="Loopback port of the broker.",
)
@click.option(
    "--broker",
    default="auto",
    metavar="auto|embedded|mosquitto|URL",
    help="Broker to start, or the URL of a running one. With auto, use Mosquitto if installed, "
    "else the embedded broker.",
)
@click.option(
    "--workloads",
    metavar="DIR",
    show_default="ROOST_WORKLOADS, else ./workloads",
    help="Folder with your workload bindings, which are added to the built-in ones.",
)
@click.option(
    "--no-builtin-workloads",
    is_flag=True,
    help="Load only your workload bindings. Federated learning then needs a copy of its binding.",
)
@click.option(
    "--listen",
    metavar="ADDRESS[:PORT]",
    show_default="this machine only",
    help="Accept devices and phones on this address, with TLS and passwords. The port defaults to "
    "8883. Use 127.0.0.1 to try enrollment on one machine.",
)
@broker_hosts_option
@click.option(
    "--public-url",
    metavar="https://HOST[:PORT]",
    help="Serve enrollment, devices, phones and the dashboard at this one URL, which devices can "
    "reach through an HTTP proxy. Requires --listen.",
)
@click.option(
    "--public-listen",
    metavar="URL",
    show_default="HTTPS, at the address of --listen and the port of --public-url",
    help="Local address for the public URL. Behind a reverse proxy, use http://127.0.0.1:8880.",
)
@click.option(
    "--public-cert",
    type=click.Path(path_type=Path),
    metavar="FILE",
    show_default="issued by the site's CA",
    help="TLS certificate chain for the public URL. It is reloaded when it changes.",
)
@click.option(
    "--public-key",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="Private key of --public-cert.",
)
@click.option(
    "--phones",
    is_flag=True,
    help="Accept iPhones and iPads on port 8470: over HTTPS with --listen, else over HTTP.",
)
@click.option(
    "--dashboard-port",
    metavar="PORT|off",
    show_default="8080, or the next free one",
    help="Loopback port of the dashboard, or off to disable it.",
)
@click.option(
    "--upstream",
    metavar="URL|INVITATION|off",
    show_default="unchanged, else off",
    help="Join the rounds of another Roost, with all of this site's devices acting as one "
    "participant.",
)
@click.option(
    "--site",
    metavar="NAME",
    show_default="the name in the invitation",
    help="Name of this site in the upstream Roost.",
)
@click.option(
    "--backups",
    type=click.Path(path_type=Path),
    metavar="FOLDER",
    help="Back up the state to this folder daily, and keep the last 14 backups.",
)
@click.option(
    "--alert-command",
    metavar="COMMAND",
    help="Command to run when a device has been offline for long or has a fault, when it "
    "recovers, and when a model is not promoted. It receives the message "
    "on standard input and in $ROOST_ALERT.",
)
@click.option("--alert-url", metavar="URL", help="Webhook that receives the same message by POST.")
@click.option(
    "--alert-after",
    type=click.FloatRange(min=1),
    metavar="MINUTES",
    show_default="10",
    help="Minutes that a problem must last to trigger an alert.",
)
@slow_option
@click.option("--forked", is_flag=True, hidden=True, expose_value=False, help="Has no effect.")
@with_local_options
def up(call: CommandContext, **options: Any) -> int:
    """Run the broker, services and proplets on this machine.

    Each runs as a separate process until Ctrl-C. They store their files in the state folder, and
    the next `roost up` resumes from there.

    By default, the broker accepts only local connections, without passwords. With --listen, other
    devices can enroll: invite one with `roost proplet invite`. With --phones, phones can enroll:
    this command invites the first, and `roost phone invite` invites more.
    """
    if find_spec("msgpack") is None:  # On roost-board, fail before any process starts.
        raise ModuleNotFoundError(name="msgpack")
    alerts = _alert_settings(
        COMMAND=options.pop("alert_command"),
        URL=options.pop("alert_url"),
        AFTER_MIN=options.pop("alert_after"),
    )
    if call.state.site is not None:
        _reject_site_options(options)
        options["proplets"] = options["proplets"] or 0
    folder = BrokerFolder(call.state.broker)
    public = parse_public_options(
        *(options.pop(f"public_{name}") for name in ("url", "listen", "cert", "key")),
        site=folder.site().listen if folder.has_cluster else options["listen"],
    )
    plan = LocalRoost.plan(call.state, **options, alerts=alerts, public=public)
    raise_open_file_limit()
    return plan.run(call.out)


def _reject_site_options(options: Mapping[str, Any]) -> None:
    """Raise `UsageError` for options that apply only to the site, not to a team."""
    values = {**options, "host": options["hosts"], "broker": options["broker"] != "auto"}
    values["public-url"] = options["public_url"]
    for name in ("listen", "host", "public-url", "port", "broker", "phones", "upstream", "backups"):
        if values[name]:
            raise UsageError(f"--{name} applies to the whole site and cannot be used with --team")


def _alert_settings(**options: object) -> dict[str, str]:
    """Return the alert settings as environment variables.

    Raises:
        UsageError: If the URL is not an HTTP or HTTPS URL.
    """
    url = options["URL"]
    if url is not None and not str(url).startswith(("http://", "https://")):
        raise UsageError("--alert-url must start with http:// or https://")
    return {
        f"ROOST_ALERT_{name}": str(value) for name, value in options.items() if value is not None
    }
