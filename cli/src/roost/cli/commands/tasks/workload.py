"""`roost workload`: check, reload and list the manager's workload bindings."""

import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TypedDict

import click
from roost.chassis.transfer.blobs import file_sha256
from roost.cli.details import print_details, select_rows
from roost.cli.options import CommandContext, with_broker_options, with_local_options
from roost.cli.tasks.service_results import format_service_result, has_failed
from roost.client.errors import RoostError, UsageError
from roost.client.ids import generate_id
from roost.client.mqtt.connection import await_state, get_retained
from roost.client.state.device_rows import Row
from roost.client.state.reloaded_services import await_services
from roost.manager.binding_layers import BindingLayers
from roost.manager.bindings import InvalidBindingsError, binding_files
from roost.protocol.task.cron import find_misleading_steps
from roost.protocol.task.topics import WORKLOADS_RELOAD, WORKLOADS_STATE
from roost.protocol.task.workloads import ReloadWorkloads, WorkloadsState
from roost.site.workload_folders import (
    DEFAULT_FOLDER,
    active_workload_folders,
    describe_binding_folders,
    find_workload_folders,
    missing_round_binding_warning,
    require_bindings_folder,
)

_RULE_KINDS = ("launches", "forwards", "schedules", "services")
_COLUMNS = ("file", *_RULE_KINDS, "sha256")
_NO_BINDINGS = "the manager has no bindings"


class BindingFileRow(TypedDict):
    """A row that describes a workload binding file in `--json` output."""

    file: str
    launches: list[str]
    forwards: list[str]
    schedules: list[str]
    services: list[str]
    sha256: str


@click.group(name="workload")
def group() -> None:
    """Check, reload and list workload bindings."""


@group.command("check")
@click.argument("folder", required=False)
@with_local_options
def check(call: CommandContext, folder: str | None) -> int:
    """Validate binding files as the manager would.

    Without FOLDER, check the folders that the running `roost up` reads, or that it would read if
    started here. With FOLDER, check only that folder.
    """
    layers = _layers(call, folder)
    directory = layers.folder
    call.out.note(describe_binding_folders(layers.paths))
    try:
        bindings, warnings = layers.resolve()
        bindings.reject_typos()
    except InvalidBindingsError as invalid:
        problems = [{"file": p.file, "line": p.line, "problem": p.text} for p in invalid.problems]
        call.out.result({"folder": str(directory), "problems": problems}, str(invalid))
        return 1
    rows = [
        BindingFileRow(
            file=binding.file,
            launches=[rule.topic for rule in binding.launches],
            forwards=[*map(str, binding.forwards)],
            schedules=[rule.name for rule in binding.schedules],
            services=[rule.name for rule in binding.services],
            sha256=binding.sha256,
        )
        for binding in bindings.files
    ]
    _show(call, rows, empty=f"no binding in {directory}")
    for binding in bindings.files:
        for rule in binding.schedules:
            for warning in find_misleading_steps(rule.schedule.cron):
                call.out.warn(f"{binding.file}: schedule '{rule.name}': {warning}")
    _note_skipped(call, directory)
    for warning in warnings:
        call.out.note(warning)
    if folder is None:
        _warn_of_unused(call, layers.paths, rows)
    return 0


def _layers(call: CommandContext, folder: str | None) -> BindingLayers:
    if folder is not None:
        return BindingLayers(require_bindings_folder(folder, "as FOLDER"))
    state = call.state if call.state.root.exists() else None
    return active_workload_folders(call.state) or find_workload_folders(
        None, state, how="as FOLDER"
    )


def _warn_of_unused(
    call: CommandContext, folders: Sequence[str], rows: Sequence[BindingFileRow]
) -> None:
    """Warn about binding files in `./workloads` that are not loaded, and if no round can run."""
    local = DEFAULT_FOLDER.absolute()
    if folders and local.resolve() not in {Path(folder).resolve() for folder in folders}:
        loaded = {row["sha256"] for row in rows}
        files = [path for path in binding_files(local) if path.is_file()]
        if ignored := [path.name for path in files if file_sha256(path) not in loaded]:
            call.out.note(
                f"not loaded from {local}: {', '.join(ignored)}. Move the files to {folders[0]} on "
                "the manager's machine"
            )
    if warning := missing_round_binding_warning(
        [topic for row in rows for topic in row["launches"]]
    ):
        call.out.note(warning)


def _note_skipped(call: CommandContext, folder: Path) -> None:
    """List the files not read as workload bindings, except hidden files and documentation."""
    for path in sorted({*folder.glob("[!.]*")} - {*binding_files(folder)}):
        if path.is_dir():
            if binding_files(path):
                call.out.note(f"skipped {path.name}/: bindings in subfolders are not read")
        elif path.suffix.lower() not in (".md", ".wasm"):
            call.out.note(f"skipped {path.name}: the name of a binding file must end in .toml")


@group.command("list")
@with_broker_options
def list_(call: CommandContext) -> None:
    """List the bindings that the manager uses."""
    state = _fetch_state(call)
    call.out.note(describe_binding_folders(state.folders))
    _show(call, _rows(state), empty=_NO_BINDINGS)
    if state.refused:
        call.out.note(f"the last reload was rejected: {state.refused}")
    if state.last_refusal:
        call.out.note(f"the last refusal: {state.last_refusal}")


@group.command("show")
@click.argument("file", required=False)
@with_broker_options
def show(call: CommandContext, file: str | None) -> None:
    """Show the rules of one of the manager's binding files.

    FILE is a name from `roost workload list`, with or without `.toml`.
    """
    rows = _rows(_fetch_state(call))
    if any(row["file"] == f"{file}.toml" for row in rows):
        file = f"{file}.toml"
    selected = select_rows(rows, "file", file, noun="binding file", empty=_NO_BINDINGS)
    print_details(call.out, selected, _COLUMNS)


def _fetch_state(call: CommandContext) -> WorkloadsState:
    with call.connect() as connection:
        state = get_retained(connection, WORKLOADS_STATE, WorkloadsState)
    if state is None:
        raise RoostError(
            "no manager has published its bindings yet; `roost doctor` shows whether one is running"
        )
    return state


@group.command("reload")
@click.option(
    "--service-timeout",
    "settle_s",
    type=click.IntRange(0, 604_800),
    default=60,
    show_default=True,
    metavar="SECONDS",
    help="Wait at most this long for services to start or update. A rollout continues afterwards.",
)
@with_broker_options
def reload(call: CommandContext, settle_s: int) -> int:
    """Make the manager reload its binding files.

    If any file has an error, the manager keeps all of its old bindings. When run on the machine of
    a broker with users, this also updates their permissions to match the new bindings.

    Reports each service's result, and exits with 1 if one was refused, failed or was rolled back.
    """
    from roost.site.broker_folder import BrokerFolder  # noqa: PLC0415 - not for `list`
    from roost.site.service_topics import find_unused_kinds  # noqa: PLC0415 - as above

    broker = BrokerFolder(call.state.broker)
    if (member := broker.membership) is not None:
        from roost.site.standby.bindings import publish_and_wait  # noqa: PLC0415 - a driver

        publish_and_wait(broker, member)
    if broker.exists:  # A new version needs its topics as soon as it starts.
        with suppress(UsageError):  # The manager reports invalid bindings.
            broker.update_service_topics({})
            if broker.has_cluster:  # It checks the manager's new subscriptions only once.
                broker.regenerate_acl()
                _await_manager(call)
    request = ReloadWorkloads(reload_id=generate_id("reload"))
    with call.connect() as connection:
        connection.subscribe(WORKLOADS_STATE.template)
        connection.publish(WORKLOADS_RELOAD.template, request)
        state = await_state(
            connection,
            WORKLOADS_STATE,
            WorkloadsState,
            lambda reply: reply.reload_id == request.reload_id,
            call.timeout_s,
            "no manager responded; `roost doctor` shows whether one is running",
        )
    call.out.note(describe_binding_folders(state.folders))
    if state.refused:
        raise RoostError(
            f"the manager rejected the new bindings and keeps the old ones: {state.refused}"
        )
    if broker.exists:
        broker.regenerate_acl()
    _show(call, _rows(state), empty=_NO_BINDINGS)
    _warn_of_unused(call, state.folders, _rows(state))
    if not state.services:
        return 0
    with call.connect() as connection:
        states = await_services(connection, state.services, settle_s, call.out.status)
    results = [(entry, states.get(entry.name)) for entry in state.services]
    if broker.exists:
        broker.update_service_topics({r[0].name: find_unused_kinds(*r) for r in results})
    for result in results:
        call.out.note(format_service_result(*result))
    return int(any(has_failed(*result) for result in results))


def _await_manager(call: CommandContext) -> None:
    """Wait until the manager has reconnected with its new permissions, or for the timeout."""
    from roost.site.broker.external_broker_checks import ping_services  # noqa: PLC0415 - rare

    deadline = time.monotonic() + call.timeout_s
    with call.connect() as connection:
        while not ping_services(connection, ["manager"]) and time.monotonic() < deadline:
            continue


def _rows(state: WorkloadsState) -> list[BindingFileRow]:
    return [
        BindingFileRow(
            file=binding.file,
            launches=[*binding.launches],
            forwards=[*binding.forwards],
            schedules=[*binding.schedules],
            services=[*binding.services],
            sha256=binding.sha256,
        )
        for binding in state.bindings
    ]


def _show(call: CommandContext, rows: list[BindingFileRow], *, empty: str) -> None:
    shown: Iterable[Mapping[str, object]] = rows if call.out.as_json else map(_format_row, rows)
    call.out.table(_COLUMNS, shown, empty=empty)


def _format_row(row: BindingFileRow) -> Row:
    return {**row, "sha256": row["sha256"][:12]}
