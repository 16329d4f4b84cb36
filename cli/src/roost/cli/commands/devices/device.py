"""`roost device`: manage proplets and phones. Several subcommands have their own modules."""

import os
import platform
import shlex
import sys
import time
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING

import click
from roost.cli.device.alert_options import device_alert_options, set_and_test_channels
from roost.cli.help_sections import SectionedGroup
from roost.cli.lazy_group import LazyGroup
from roost.cli.options import (
    CommandContext,
    broker_folder_option,
    device_folder_option,
    with_broker_options,
    with_local_options,
)
from roost.cli.output import DATASET_HEADINGS
from roost.cli.platform_guards import is_linux, not_on_windows
from roost.cli.table_rows import format_for_display
from roost.client.errors import UsageError
from roost.client.ids import require_id
from roost.client.state.device_rows import (
    Row,
    duplicate_name_warning,
    format_last_outage,
    format_limitations,
    format_offline_reason,
    format_pause_reason,
    proplet_rows,
)
from roost.client.state.entities import device_budgets
from roost.client.state.proplet_pages import load_proplet_page
from roost.client.state.read_model import ReadModel
from roost.protocol.task.presence import ImageSource
from roost.site.device.start_advice import format_foreground_command
from roost.site.supervision import Systemd, find_supervisor
from roost.site.systemd_unit import UNIT, install_unit_command

if TYPE_CHECKING:
    from roost.site.device_enrollment import DeviceFolder

_UNSUPPORTED_ARCHS = ("armv6l", "armv7l", "armv8l", "i386", "i686")


class _DeviceGroup(SectionedGroup, LazyGroup):
    """A group with headings in its help, which imports some commands on demand."""


@click.group(
    name="device",
    cls=_DeviceGroup,
    sections={"On the device": "join page notify trust leave"},
    lazy={
        "label": ("devices.proplet_label", "label"),
        "leave": ("devices.proplet_leave", "leave_"),
        "notify": ("devices.device_notify", "notify"),
        "page": ("devices.device_page", "page"),
        "phone": ("devices.phone", "group"),
        "remove": ("devices.device_remove", "remove"),
        "show": ("devices.device_show", "show"),
        "trust": ("devices.device_trust", "trust"),
        "update": ("devices.proplet_update", "update"),
    },
)
def group() -> None:
    """List, enroll, upgrade and remove proplets and phones."""


@group.command("list")
@click.option("--limit", type=click.IntRange(min=1), metavar="N", help="Show at most N devices.")
@click.option("--after", metavar="NAME", help="Start after this device, for the next page.")
@with_broker_options
def list_(call: CommandContext, limit: int | None, after: str | None) -> None:
    """List all proplets and phones, online or offline."""
    after = None if after is None else require_id("proplet", after)
    with call.connect() as connection:
        page = load_proplet_page(connection, {}, after, limit)
    site, shown = page.site, set(page.names)
    rows = [row for row in proplet_rows(site) if row["proplet"] in shown]
    call.out.table(
        (
            "proplet",
            "status",
            "since",
            "labels",
            "drain",
            "mounts",
            "programs",
            "running",
            "load",
            "memory_free_mb",
            "device_model",
            "os",
            "arch",
            "protocol",
            "release",
        ),
        rows if call.out.as_json else format_for_display(rows),
        headings=DATASET_HEADINGS,
        empty=f"no proplet follows {after}"
        if after
        else "no proplet has ever connected to this broker; `roost up` starts some",
    )
    report_device_problems(call, site, rows)
    if page.has_more and rows:
        call.out.note(
            f"{len(rows):,} of {page.total:,} proplets; continue with --after {page.names[-1]}"
        )


def report_device_problems(call: CommandContext, site: ReadModel, rows: list[Row]) -> None:
    """Print notes on the devices' faults, outages, privacy budgets and limitations."""
    for row in rows:
        if (rivals := duplicate_name_warning(row)) is not None:
            call.out.note(rivals)
        offline = format_offline_reason(row)
        note = row["trouble"] or format_pause_reason(row) or (offline and f"offline {offline}")
        note = note or format_last_outage(row, time.time())
        if note is not None:
            call.out.note(f"{row['proplet']}: {note}")
        for mount, budget in device_budgets(site.presence(str(row["proplet"]))).items():
            call.out.note(f"{row['proplet']}, {mount}: {budget.problem or budget.describe()}")
    for limitation in format_limitations(rows):
        call.out.note(limitation)


@group.command("drain")
@click.argument("name")
@click.option("--undo", is_flag=True, help="Let the proplet take new tasks again.")
@click.option("--detach", is_flag=True, help="Do not wait for the running tasks to finish.")
@with_broker_options
def drain(call: CommandContext, name: str, *, undo: bool, detach: bool) -> None:
    """Give device NAME no new tasks, and wait for its current ones.

    The device stays drained until --undo, even across restarts. Tasks that only it may run stay
    queued.
    """
    require_id("proplet", name)
    from roost.site.fleet import draining  # noqa: PLC0415 - not for `list`

    with call.connect() as connection:
        state = draining.request_drain(connection, name, call.timeout_s, drain=not undo)
        if not undo and not detach:
            undo_command = f"device drain {name} --undo"
            with call.hint_on_interrupt("device list", undo_command):
                state = draining.wait_until_drained(connection, call.out, state)
    call.out.result(
        {"proplet": name, "draining": state.draining, "running": len(state.running)},
        draining.format_drain_status(state),
    )


@group.command("invite")
@not_on_windows
@click.argument("name", required=False)
@click.option(
    "--device-label",
    "labels",
    multiple=True,
    metavar="NAME=VALUE",
    help="Label that tasks can select the proplet by. Can be repeated.",
)
@click.option(
    "--minutes",
    type=click.IntRange(min=1, max=7 * 24 * 60),
    default=60,
    help="Minutes for which the invitation is valid.",
)
@click.option(
    "--images",
    type=click.Choice([source.value for source in ImageSource]),
    default=ImageSource.BROKER.value,
    help="Where the device gets oci:// images: through the broker, or directly from the registry.",
)
@click.option(
    "--direct", is_flag=True, help="Use the broker's own ports instead of the site's public URL."
)
@click.option("--qr/--no-qr", default=False, help="Also print the invitation as a QR code.")
@click.option("--url", "url_only", is_flag=True, help="Print only the invitation URL, for scripts.")
@broker_folder_option
@with_local_options
def invite(
    call: CommandContext,
    name: str | None,
    labels: tuple[str, ...],
    minutes: int,
    images: str,
    folder: Path | None,
    *,
    direct: bool,
    qr: bool,
    url_only: bool,
) -> None:
    """Invite a device, and print its enrollment command.

    The first device that uses the invitation becomes the proplet NAME (by default, the next free
    board-N), so keep it secret. Run this command on the broker's machine.

    To invite a phone, run `roost device phone invite NAME`.
    """
    from roost.site import device_admin  # noqa: PLC0415 - not for `list`
    from roost.site.broker_folder import BrokerFolder  # noqa: PLC0415

    broker = BrokerFolder(folder or call.state.broker)
    now = datetime.now(UTC)
    pairs = device_admin.parse_labels(labels)
    valid, source = timedelta(minutes=minutes), ImageSource(images)
    invitation, chosen = device_admin.invite(broker, name, pairs, now, valid, source)
    if direct:
        invitation = replace(invitation, public_url="")
    command = f"python3 bootstrap.py join '{invitation}'"
    if not device_admin.is_join_server_running(broker.site()):
        fix = (
            "start `roost up --listen`, or, for a broker that you run yourself, "
            "`roost broker join-server`"
        )
        if isinstance(supervisor := find_supervisor(call.state), Systemd):
            fix = f"run `{supervisor.join_server_command()}`"
        call.out.note(f"No join server is running yet: {fix}.")
    if qr and not url_only:
        call.out.line(device_admin.qr_code(str(invitation)))
    instructions = (
        f"Valid for {minutes} minutes and one device, which becomes {chosen}.\n"
        "In a clone of Roost, give the quoted invitation to `python3 bootstrap.py join`.\n"
        "On a laptop, a Mac or a Windows PC, give it to `roost work`.\n"
        "Otherwise, run this on the device:\n\n"
        f"  roost device join '{invitation}'\n"
    )
    call.out.result(
        {"proplet": chosen, "line": str(invitation), "minutes": minutes, "command": command},
        str(invitation) if url_only else instructions,
    )


@group.command("join")
@click.argument("line")
@device_folder_option
@click.option("--run", is_flag=True, help="Start the proplet now, and run it until Ctrl-C.")
@click.option(
    "--trust-site",
    is_flag=True,
    help="Let the site's guests and projects use this device's data without your approval. Use it "
    "if you own the site too.",
)
@device_alert_options
@with_local_options
def join(
    call: CommandContext,
    line: str,
    directory: Path | None,
    alert_command: str | None,
    alert_url: tuple[str, ...],
    *,
    run: bool,
    trust_site: bool,
) -> None:
    """Enroll this device as a proplet, using the invitation LINE.

    `roost device invite` prints the invitation. Pass - as LINE to read it from standard input,
    since other users of the device can see a command's arguments.
    """
    if not is_linux():
        raise UsageError(
            "`roost device join` needs Linux; enroll this computer with `roost work LINE`"
        )
    # Check the interpreter too: 32-bit Raspberry Pi OS can boot a 64-bit kernel.
    if platform.machine() in _UNSUPPORTED_ARCHS or sys.maxsize < 2**32:
        raise UsageError(
            f"Wasmtime does not support this device's 32-bit system ({platform.machine()}): Roost "
            "needs a 64-bit system (aarch64 or x86-64), which a Raspberry Pi 3 or newer can run"
        )
    from roost.proplet.runtimes.consent.site_trust import is_site_trusted  # noqa: PLC0415
    from roost.site import device_enrollment  # noqa: PLC0415 - not for `list`
    from roost.site.device import site_trust  # noqa: PLC0415
    from roost.site.device.alert_channels import check_alert_urls  # noqa: PLC0415
    from roost.site.device.machine_report import report_limitations  # noqa: PLC0415
    from roost.site.invitations import InvitationUrl  # noqa: PLC0415

    check_alert_urls(alert_url)  # A typo must not use up the invitation.
    invitation = InvitationUrl.parse(sys.stdin.readline() if line == "-" else line)
    device = device_enrollment.DeviceFolder((directory or call.state.device_dir).absolute())
    if device.is_enrolled(invitation):
        raise UsageError(
            f"{device.root} already belongs to a proplet: remove {device.settings} to enroll as "
            f"another one, or choose another folder with --dir"
        )
    joined, settings = device_enrollment.enroll(device, invitation)
    if trust_site:
        site_trust.set_site_trust(device.state, trusted=True)
    is_trusted = is_site_trusted(device.state, by_setting=False)
    report_limitations(call.out, device.state, is_service=not run)
    from roost.proplet.guest.wasmtime_discovery import guests_unsupported_reason  # noqa: PLC0415 - not for `list`

    if (limitation := guests_unsupported_reason()) is not None:
        call.out.note(limitation)
    if alert_command or alert_url:
        for answer in set_and_test_channels(device.root, alert_command, alert_url):
            fix = f"; change it with `roost device notify --dir {shlex.quote(str(device.root))}`"
            call.out.note(f"test alert, {answer}{'' if answer.is_delivered else fix}")
    steps = _format_steps_after_join(device, is_running=run)
    terms = site_trust.FULL_TRUST if is_trusted else _describe_default_terms()
    call.out.result(
        {"proplet": joined.name, "broker": joined.broker, "folder": str(device.root)},
        f"This device is now the proplet {joined.name}, and can log in at "
        f"{invitation.public_url or joined.broker}.\n{terms}\n{steps}",
    )
    if run:
        os.execve(sys.executable, [sys.executable, "-m", "roost.updater"],  # noqa: S606
                  {**os.environ, **settings})  # fmt: skip


def _describe_default_terms() -> str:
    """Return what may leave a dataset before its owner has decided anything."""
    from roost.chassis.installed_purposes import load_purposes  # noqa: PLC0415 - not for `list`

    lines = ["Without asking you, the site may use your data only for:"]
    for purpose in (purpose for purpose in load_purposes() if purpose.is_default):
        limits = [f"in a secure sum of at least {purpose.sum_of} devices"] if purpose.sum_of else []
        if count := (purpose.settings or {}).get("min_count"):
            limits.append(f"about at least {count} people")
        only = f"; only {', '.join(limits)}" if limits else ""
        lines.append(f"- {purpose.title}, which sends {purpose.leaves}{only}")
    return "\n".join((*lines, "Everything else waits for your approval."))


def _format_steps_after_join(device: "DeviceFolder", *, is_running: bool) -> str:
    """Return the numbered steps from enrollment to the owner's page.

    A device cannot know what the site will train, so the advice covers a project and a table,
    except in a project's folder.
    """
    from roost.client.projects.folder import is_project_folder  # noqa: PLC0415 - not for `list`

    folder = shlex.quote(str(device.root))
    roost = shlex.quote(str(Path(sys.executable).with_name("roost")))
    add = f"{roost} data add FOLDER --dataset NAME --dir {folder}"
    data = f"Offer your data: {add}"
    if not is_project_folder(Path()):
        data = (
            f"Import a table: {roost} data import FILE.csv --label COLUMN --dir {folder}\n"
            f"   or offer a folder to Python projects: {add}"
        )
    service = f"{install_unit_command(device.unit)} && sudo systemctl enable --now {UNIT}"
    start = (
        f"Start the proplet as a service: {service}\n"
        f"   or until Ctrl-C: {format_foreground_command(device.settings)}"
    )
    page = f"Review requests and download models: {roost} device page --dir {folder}"
    if is_running:
        later = f"To run it after reboots, press Ctrl-C, and start it as a service: {service}"
        return f"{later}\nNext, in another terminal:\n1. {data}\n2. {page}"
    return f"Next:\n1. {data}\n2. {start}\n3. {page}"


# Stored: 0.1.0
@group.command("certify")
@not_on_windows
@click.argument("names", nargs=-1, metavar="[NAME]...")
@broker_folder_option
@with_local_options
def certify(call: CommandContext, names: tuple[str, ...], folder: Path | None) -> None:
    """Certify the keys of older proplets for secure aggregation.

    Only proplets that enrolled before Roost supported secure aggregation need this. Without NAME,
    certify all pending requests. Run this command on the broker's machine.
    """
    from roost.site import device_admin  # noqa: PLC0415 - not for `list`
    from roost.site.broker_folder import BrokerFolder  # noqa: PLC0415

    keys = device_admin.approve_signing_keys(BrokerFolder(folder or call.state.broker), names)
    for name, key in keys.items():
        call.out.result(
            {"proplet": name, "key": key}, f"{name}: gets a certificate for its key {key}"
        )
    if not keys:
        call.out.note("no proplet is waiting for a key certificate")
