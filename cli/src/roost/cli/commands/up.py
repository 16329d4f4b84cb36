"""`roost up`: a whole Roost on this machine."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click
from roost.cli.errors import UsageProblem
from roost.cli.local import LocalRoost
from roost.cli.open_files import allow_many
from roost.cli.options import Call, broker_hosts, local, slow_option


@click.command("up")
@click.option(
    "--proplets",
    type=click.IntRange(min=0, max=100),
    show_default="as many as the state folder has, else 3; for a team 0",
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
    help="Broker to start, or the URL of one that runs. With auto it is mosquitto if that is "
    "installed, else the embedded one.",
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
    help="Let boards and phones connect at this address, with TLS and passwords. The port is 8883 "
    "unless given.",
)
@broker_hosts
@click.option(
    "--phones",
    is_flag=True,
    help="Let iPhones and iPads join at port 8470: over HTTPS with --listen, else over HTTP.",
)
@click.option(
    "--dashboard-port",
    metavar="PORT|off",
    show_default="8080, or the next free one",
    help="Loopback port of the dashboard. With off there is none.",
)
@click.option(
    "--upstream",
    metavar="URL|INVITATION|off",
    show_default="as before, else off",
    help="Take part in the rounds of another Roost, with all devices of this one as one "
    "participant.",
)
@click.option(
    "--site",
    metavar="NAME",
    show_default="that of the invitation",
    help="Name of this site in the other Roost.",
)
@click.option(
    "--backups",
    type=click.Path(path_type=Path),
    metavar="FOLDER",
    help="Back the state up into this folder once a day, and keep the last 14 backups.",
)
@click.option(
    "--alert-command",
    metavar="COMMAND",
    help="Command that tells you when a board is away for long or has trouble, and when it is well "
    "again. It gets the text as its input, and as $ROOST_ALERT.",
)
@click.option("--alert-url", metavar="URL", help="Web address that gets the same text by POST.")
@click.option(
    "--alert-after",
    type=click.FloatRange(min=1),
    metavar="MINUTES",
    show_default="10",
    help="Minutes that a board is away before you are told.",
)
@slow_option
@click.option("--forked", is_flag=True, hidden=True, help="Start sooner, for a short time.")
@local
def up(call: Call, **options: Any) -> int:
    """Run broker, services and proplets on this machine until Ctrl-C.

    Each is a process of its own. All of them keep their files in the state folder, and the next
    `roost up` continues from there.

    The broker is open to this machine only, without passwords. With --listen boards can join:
    `roost proplet invite` invites one. With --phones phones can join: this command invites the
    first one, and `roost phone invite` others.
    """
    alerts = _alerts(
        COMMAND=options.pop("alert_command"),
        URL=options.pop("alert_url"),
        AFTER_MIN=options.pop("alert_after"),
    )
    if call.state.site is not None:
        _refuse_for_teams(options)
        options["proplets"] = options["proplets"] or 0
    wanted = LocalRoost.plan(call.state, **options, alerts=alerts)
    allow_many()
    return wanted.run(call.out)


def _refuse_for_teams(options: Mapping[str, Any]) -> None:
    """Raise UsageProblem for what only the site's own Roost has."""
    said = {**options, "host": options["hosts"], "broker": options["broker"] != "auto"}
    for name in ("listen", "host", "port", "broker", "phones", "upstream", "backups"):
        if said[name]:
            raise UsageProblem(f"--{name} is for the site's own Roost, and not for a team's")


def _alerts(**options: object) -> dict[str, str]:
    """Return the manager's settings about whom it tells of boards.

    Raises:
        UsageProblem: the address is none.
    """
    url = options["URL"]
    if url is not None and not str(url).startswith(("http://", "https://")):
        raise UsageProblem("--alert-url: it has to begin with http:// or https://")
    return {f"ROOST_ALERT_{name}": str(each) for name, each in options.items() if each is not None}
