"""`roost up`: run a complete Roost on this machine."""

import os
import sys
from collections.abc import Iterator, Mapping
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

import click
from roost.cli.help_sections import SectionedCommand
from roost.cli.options import CommandContext, broker_hosts_option, slow_option, with_local_options
from roost.client.errors import RoostError, UsageError
from roost.proplet.file_modes import is_always_shared
from roost.site import site_file
from roost.site.broker_folder import BrokerFolder
from roost.site.lockout import phones_use_https
from roost.supervisor.alert_options import describe_missing_extra
from roost.supervisor.detach import (
    READY_OPTION,
    DetachedConsole,
    read_secret_options,
    start_detached,
)
from roost.supervisor.local_roost import LocalRoost
from roost.supervisor.processes.open_file_limit import raise_open_file_limit
from roost.supervisor.public_port import parse_public_options
from roost.supervisor.startup import Startup
from roost.supervisor.stored_options import MergedOptions, merge_options

_SECRET_OPTIONS: Final = ("alert_command", "alert_url", "broker", "upstream")
"""The options that can contain a token or a password, and so must not appear in `ps`."""


@click.command(
    "up",
    cls=SectionedCommand,
    sections={
        "Running": "--detach --no-site-file",
        "Local devices": "--proplets --slow",
        "Broker and network": "--broker --port --listen --host --phones --dashboard-port",
        "One HTTPS port": "--public-url --public-listen --public-cert --public-key",
        "Workloads": "--workloads --no-builtin-workloads",
        "Hierarchical federation": "--upstream --site",
        "Backups and alerts": "--backups --alert-command --alert-url --alert-after",
    },
)
@click.option(
    "--detach",
    "-d",
    is_flag=True,
    help="Run in the background, and return when the site is ready. `roost down` stops it.",
)
@click.option(
    "--no-site-file",
    is_flag=True,
    envvar="ROOST_NO_SITE_FILE",
    help="Neither read nor write roost.toml.",
)
@click.option(READY_OPTION, type=int, hidden=True, help="Used by --detach.")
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
    show_default="auto",
    metavar="auto|embedded|mosquitto|URL",
    help="Broker to start, or the URL of a running one. With auto, use Mosquitto if installed, "
    "else the embedded broker.",
)
@click.option(
    "--workloads",
    metavar="DIR",
    show_default="ROOST_WORKLOADS, else ./workloads, else the last one used",
    help="Folder with your workload bindings, which are added to the built-in ones.",
)
@click.option(
    "--no-builtin-workloads",
    is_flag=True,
    help="Load only your workload bindings. Federated learning then needs a copy of its binding.",
)
@click.option(
    "--listen",
    metavar="ADDRESS[:PORT]|off",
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
    metavar="FILE",
    show_default="issued by the site's CA",
    help="TLS certificate chain for the public URL. It is reloaded when it changes.",
)
@click.option("--public-key", metavar="FILE", help="Private key of --public-cert.")
@click.option(
    "--phones/--no-phones",
    default=None,
    help="Accept iPhones and iPads on port 8470: over HTTPS with --listen, else over HTTP.",
)
@click.option(
    "--dashboard-port",
    metavar="PORT|auto|off",
    show_default="auto",
    help="Loopback port of the dashboard, or off to disable it. With auto, use 8080 or the next "
    "free port.",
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
    metavar="FOLDER",
    help="Back up the state to this folder daily, and keep the last 14 backups.",
)
@click.option(
    "--alert-command",
    metavar="COMMAND",
    help="Command to run when a problem that `roost status` shows has lasted, when it "
    "ends, and when a model is not promoted. It receives the message "
    "on standard input and in $ROOST_ALERT.",
)
@click.option(
    "--alert-url",
    metavar="URL",
    multiple=True,
    help="Webhook that receives the same message by POST. With the `alerts` extra, also a Slack, "
    "Teams or Discord webhook, or any Apprise URL. Repeat it for several channels, and test them "
    "with `roost site test-alert`.",
)
@click.option(
    "--alert-after",
    type=click.FloatRange(min=1),
    metavar="MINUTES",
    show_default="10",
    help="Minutes that a problem must last to trigger an alert.",
)
@slow_option
@with_local_options
def up(
    call: CommandContext, *, detach: bool, no_site_file: bool, ready_fd: int | None, **options: Any
) -> int:
    """Run the broker, services and proplets on this machine.

    Each runs as a separate process until Ctrl-C or `roost down`. They store their files in the
    state folder, and the next `roost up` resumes from there.

    The listener, hosts, public URL, phones, dashboard port, backups and alerts are stored in that
    folder's roost.toml, and apply until you change them. The value `off` turns one off, as does
    --no-phones.

    By default, the broker accepts only local connections, without passwords. With --listen, other
    devices can enroll: invite one with `roost device invite`. With --phones, phones can enroll:
    this command invites the first, and `roost device phone invite` invites more.
    """
    if find_spec("fastapi") is None:  # On roost-board, fail before any process starts.
        raise ModuleNotFoundError(name="fastapi")
    state = call.state
    if detach:
        argv = [sys.executable, "-m", "roost.cli", "up", *_arguments()]
        return start_detached(argv, state.logs, {name: options[name] for name in _SECRET_OPTIONS})
    if ready_fd is not None:
        options |= read_secret_options()
    if not (no_site_file or os.path.lexists(state.site_file)) and is_always_shared(state.root):
        no_site_file = True
        call.out.warn(f"options are not stored in {state.site_file}, which others could edit")
    given = {key: options.pop(key, None) for key in site_file.KEYS if key != "broker"}
    merged = merge_options(
        {**given, **{key: list(given[key]) or None for key in ("hosts", "alert_url")}},
        {} if no_site_file else site_file.load_trusted_options(state.site_file),
        options["broker"],
        has_cluster=state.site is None and BrokerFolder(state.broker).has_cluster,
        phones_use_https=phones_use_https(state),
    )
    if keys := [key for key, value in merged.stored.items() if value]:
        text = f"options from {state.site_file}: {', '.join(keys)}"
        call.out.result({"event": "options", "file": str(state.site_file), "stored": keys}, text)
    for note in merged.notes:
        call.out.note(f"{state.site_file}: {note}")
    if warning := describe_missing_extra(merged.alert_settings):
        call.out.warn(warning)
    console = None if ready_fd is None else DetachedConsole(ready_fd, state.logs)
    startup = Startup(call.out, state, None if no_site_file else merged.changes, console)
    try:
        plan = _plan(call, options, merged, startup)
        raise_open_file_limit()
        return plan.run(call.out)
    except RoostError as error:
        if named := [key for key in keys if site_file.option_flag(key) in str(error)]:
            origin = f"{state.site_file} sets {', '.join(named)}"
            off = (
                "--no-phones" if named[0] == "phones" else f"{site_file.option_flag(named[0])} off"
            )
            error.args = (f"{error}. {origin}: edit it, or use {off}",)
        raise


def _plan(
    call: CommandContext, options: dict[str, Any], merged: MergedOptions, startup: Startup
) -> LocalRoost:
    values = merged.values
    cert, key, backups = (
        Path(path) if (path := values.get(name)) else None
        for name in ("public_cert", "public_key", "backups")
    )
    options = options | {
        "broker": options["broker"] or values.get("broker") or "auto",
        "listen": values.get("listen"),
        "hosts": tuple(values.get("hosts", ())),
        "resets_hosts": values.get("hosts") == [],
        "phones": bool(values.get("phones")),
        "dashboard_port": merged.dashboard_port,
        "backups": backups,
    }
    if call.state.site is not None:
        _reject_site_options({**options, "public_url": values.get("public_url")})
        options["proplets"] = options["proplets"] or 0
    folder = BrokerFolder(call.state.broker)
    listen = folder.site().listen if folder.has_cluster else options["listen"]
    url, address = values.get("public_url"), values.get("public_listen")
    public = parse_public_options(url, address, cert, key, site=listen)
    return LocalRoost.plan(
        call.state, **options, alerts=merged.alert_settings, public=public, startup=startup
    )


def _arguments() -> Iterator[str]:
    """Yield the options of this command line, except `--detach` and the secret ones."""
    context = click.get_current_context()
    for option in context.command.params:
        name = option.name or ""
        source = context.get_parameter_source(name)
        is_omitted = name in ("detach", "forked", *_SECRET_OPTIONS)
        if source is not click.core.ParameterSource.COMMANDLINE or is_omitted:
            continue
        value = context.params[name]
        if isinstance(value, bool):
            yield (option.opts if value else option.secondary_opts)[0]
        else:
            items = value if isinstance(value, tuple) else (value,)
            yield from (f"{option.opts[0]}={item}" for item in items)


def _reject_site_options(options: Mapping[str, Any]) -> None:
    """Raise `UsageError` for options that apply only to the site, not to a team."""
    values = {**options, "host": options["hosts"], "broker": options["broker"] != "auto"}
    values["public-url"] = options["public_url"]
    for name in ("listen", "host", "public-url", "port", "broker", "phones", "upstream", "backups"):
        if values[name]:
            raise UsageError(f"--{name} applies to the whole site and cannot be used with --team")
