"""`roost round`: start, watch, list, show and verify federated rounds."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import click
from roost.cli import success_messages
from roost.cli.options import CommandContext, with_broker_options
from roost.cli.platform_guards import not_on_windows
from roost.cli.project_options import APPROVAL_SECTION, approval_timeout_option
from roost.cli.request_fields import merge_request_fields
from roost.cli.rounds.options import TRAINING_SECTIONS, round_options
from roost.cli.rounds.progress import (
    format_device_metrics,
    format_round_outcome,
    format_round_state,
    format_unused_input,
)
from roost.cli.rounds.settings_command import SettingsCommand
from roost.cli.table_rows import round_rows, warn_if_truncated
from roost.cli.wait_with_progress import wait_for_round
from roost.client.errors import RoostError
from roost.client.formatting.notices import NoticePrinter, format_reminders
from roost.client.ids import require_id
from roost.client.mqtt.connection import BrokerConnection, get_retained
from roost.client.requests.idempotency import check_repeated_request
from roost.client.state.device_metrics import Metrics, read_device_metrics
from roost.client.state.entities import Round
from roost.client.state.participant_failures import describe_failures
from roost.client.state.queries import get_task_states, load_snapshot, model_index
from roost.client.state.read_model import EntityKind
from roost.client.state.watch import subscribe_round
from roost.client.training_requests import parse_request, prepare_round, publish_request
from roost.protocol.round.messages import (
    DEFAULT_STRATEGY,
    CoordinatorState,
    ExperimentState,
    RoundComplete,
    RoundState,
    RoundStatus,
)
from roost.protocol.round.notices import Notice
from roost.protocol.round.topics import (
    COORDINATOR_STATE,
    EXPERIMENT_STATE,
    ROUND_COMPLETE,
    ROUND_STATE,
)
from roost.wire.ids import derive_id

_DEFAULT_KEEP_ROUNDS = 200


@click.group(name="round")
def group() -> None:
    """Start, watch, list and verify single rounds."""


@group.command("start", cls=SettingsCommand, sections={**TRAINING_SECTIONS, **APPROVAL_SECTION})
@click.option(
    "--id", "round_id", show_default="generated", help="Round ID. Each ID can be used only once."
)
@round_options
@approval_timeout_option()
@click.option("--detach", is_flag=True, help="Return when the coordinator has accepted the round.")
@with_broker_options
def start(call: CommandContext, detach: bool, file: Path | None, **options: Any) -> int:
    """Start a round and watch it until it finishes."""
    given = parse_request("round", merge_request_fields(file, options))
    round_id = given.round_id
    with call.connect() as connection:
        if (earlier := _get_outcome(connection, round_id)) is not None:
            check_repeated_request(given.fields, earlier, connection)
            call.out.note(f"round {round_id} was started before; showing its outcome")
            return _report_outcome(call, connection, earlier)
        request = prepare_round(connection, given, call.timeout_s, call.out.note)
        subscribe_round(connection, round_id)
        with call.hint_on_interrupt(f"round watch {round_id}", None):
            end = wait_for_round(
                connection,
                call.out,
                round_id,
                call.timeout_s,
                order=lambda: publish_request(connection, request),
                accepted_only=detach,
            )
        if isinstance(end, RoundComplete):
            return _report_outcome(call, connection, end, shown=request.notices)
    call.out.result(end, format_round_state(end))
    return 0


@group.command("watch")
@click.argument("round_id")
@with_broker_options
def watch(call: CommandContext, round_id: str) -> int:
    """Watch a round until it finishes."""
    require_id("round", round_id)
    with call.connect() as connection:
        subscribe_round(connection, round_id)
        with call.timeout_as_not_found(connection, "round", round_id):
            end = wait_for_round(connection, call.out, round_id, call.lookup_timeout_s)
        assert isinstance(end, RoundComplete)
        return _report_outcome(call, connection, end)


@group.command("list")
@with_broker_options
def list_(call: CommandContext) -> None:
    """List the rounds that the broker retains."""
    with call.connect() as connection:
        rows = round_rows(load_snapshot(connection, EntityKind.ROUND))
        coordinator = get_retained(connection, COORDINATOR_STATE, CoordinatorState)
    call.out.table(
        ("round", "state", "updates", "model", "seconds", "message"),
        rows,
        empty="no rounds yet; start one with `roost round start`",
    )
    warn_if_truncated(call, rows)
    if len(rows) >= _DEFAULT_KEEP_ROUNDS:
        call.out.note(
            "Older rounds may be missing: by default, the coordinator retains the last "
            f"{_DEFAULT_KEEP_ROUNDS} finished rounds (ROOST_KEEP_ROUNDS)."
        )
    if coordinator is not None and coordinator.last_refusal is not None:
        call.out.note(f"the last refusal: {coordinator.last_refusal}")


@group.command("show")
@click.argument("round_id")
@with_broker_options
def show(call: CommandContext, round_id: str) -> None:
    """Show a round's state, outcome and failures."""
    require_id("round", round_id)
    with call.connect() as connection:
        state = get_retained(connection, ROUND_STATE, RoundState, round_id=round_id)
        complete = _get_outcome(connection, round_id)
        if state is None and complete is None:
            raise RoostError(_unknown_round_message(connection, round_id))
        if state is not None:
            awaited = () if state.state.final else state.missing
            tasks = get_task_states(
                connection, {name: derive_id(round_id, name) for name in awaited}
            ).values()
            text = format_round_state(state, message=complete is None, tasks=tasks)
            call.out.result(state, text)
            for reason, count in sorted(state.refusals.items()):
                call.out.line(f"  refused: {reason}, {count} times")
        if complete is not None:
            _report_outcome(call, connection, complete, read_device_metrics(connection, complete))
        elif state is not None:
            for line in (*describe_failures(connection, state), *format_unused_input(state)):
                call.out.line(line)
            NoticePrinter(call.out.note).show(state.notices)


def _unknown_round_message(connection: BrokerConnection, round_id: str) -> str:
    """Return the error for an unknown round, noting if the ID belongs to an experiment."""
    state = get_retained(connection, EXPERIMENT_STATE, ExperimentState, experiment_id=round_id)
    if state is None:
        return f"unknown round {round_id}; run `roost round list` to see what exists"
    first = derive_id(round_id, "0001")
    return f"{round_id} is an experiment; `roost round list` shows its rounds, such as {first}"


@group.command("verify")
@not_on_windows
@click.argument("round_id")
@with_broker_options
def verify(call: CommandContext, round_id: str) -> None:
    """Verify a round's model by aggregating its updates again.

    Run this command on the coordinator's machine, which stores the updates of the last few rounds.
    """
    require_id("round", round_id)
    from roost.doctor.round_verification import load_stored_updates, verify_round  # noqa: PLC0415 - not to start a round

    scratch = click.get_current_context().with_resource(TemporaryDirectory(prefix="roost-"))
    with call.connect() as connection:
        outcome = _get_outcome(connection, round_id)
        if outcome is None or outcome.model_topic is None:
            reason = "it is unknown" if outcome is None else f"it {outcome.outcome}"
            raise RoostError(f"round {round_id} produced no model: {reason}")
        if outcome.fit is not None:
            raise RoostError(
                f"cannot verify round {round_id}: it fitted boosted trees, and the coordinator "
                "deletes their histograms after use. To check the model, repeat the experiment: "
                "the same rows and settings give the same digest"
            )
        updates = load_stored_updates(call.state, round_id, Path(scratch))
        summed = verify_round(connection, outcome, updates, call.timeout_s, call.state)
    rows = [
        {
            "participant": update.participant,
            "samples": update.num_samples,
            "digest": update.digest(),
            "staleness": update.late.staleness if update.late else 0,
        }
        for update in updates
    ]
    verified = {"round_id", "base_model", "model_topic", "model_digest"}
    call.out.result({**outcome.model_dump(mode="json", include=verified), "updates": rows})
    model, base, digest = outcome.model_topic, outcome.base_model, outcome.model_digest
    strategy = outcome.strategy or DEFAULT_STRATEGY
    call.out.line(
        success_messages.ROUND_VERIFIED(model=model, strategy=strategy, base=base, digest=digest)
    )
    if summed is not None:
        devices, agreed = summed
        call.out.line(
            f"  its update is the sum of {devices} devices' masked inputs, unmasked after {agreed} "
            "of them signed off on it"
        )
    if outcome.privacy is not None:
        call.out.line("  the noise in the updates cannot be verified: only their devices know it")
    for row in rows:
        rounds = "1 round" if row["staleness"] == 1 else f"{row['staleness']} rounds"
        late = f", {rounds} late" if row["staleness"] else ""
        call.out.line("  {participant}: {samples} samples{}, {digest}".format(late, **row))


def _get_outcome(connection: BrokerConnection, round_id: str) -> RoundComplete | None:
    return get_retained(connection, ROUND_COMPLETE, RoundComplete, round_id=round_id)


def _report_outcome(
    call: CommandContext,
    connection: BrokerConnection,
    complete: RoundComplete,
    devices: Mapping[str, Metrics] | None = None,
    shown: Sequence[Notice] = (),
) -> int:
    state = get_retained(connection, ROUND_STATE, RoundState, round_id=complete.round_id)
    notices = Round(complete.round_id, state, complete).notices
    complete = complete.model_copy(update={"notices": notices})
    faults = describe_failures(connection, complete)
    lines = [
        format_round_outcome(complete, faults),
        *format_device_metrics(
            complete, devices or {}, _objective(connection, complete) if devices else None
        ),
        *format_reminders(notices),
    ]
    summary = complete.model_dump(mode="json", exclude_none=True)
    extra = {"devices": devices} if devices else {}
    call.out.result({**summary, **extra}, "\n".join(lines))
    NoticePrinter(call.out.note, shown).show_round(complete)
    return 0 if complete.outcome is RoundStatus.COMPLETED else 1


def _objective(connection: BrokerConnection, complete: RoundComplete) -> str | None:
    """Return the objective by which a round's version was ranked, if any."""
    index = model_index(connection)
    version = index.find(complete.model_topic or complete.base_model or "") if index else None
    return version.rank.objective if version and version.rank else None
