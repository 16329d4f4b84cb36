"""The commands of `roost experiment` that start, follow, change and compare experiments."""

import warnings
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from pathlib import Path
from typing import Any, Final

import click
from roost.cli.help_sections import SectionedCommand
from roost.cli.options import CommandContext, with_broker_options
from roost.cli.project_options import PROJECT_SECTION, pop_project, project_options
from roost.cli.request_fields import merge_request_fields
from roost.cli.rounds.comparison import comparison_rows, have_different_populations
from roost.cli.rounds.curve_export import CurveDestinations, export_options
from roost.cli.rounds.experiment_summary import (
    best_version,
    epsilon_breakdown,
    format_fit,
    format_missing_score,
    format_next_steps,
    format_promotion,
)
from roost.cli.rounds.only_experiment import experiment_argument, find_only_experiment
from roost.cli.rounds.options import (
    TRAINING_SECTIONS,
    architecture_option,
    experiment_options,
    resume_options,
    round_options,
)
from roost.cli.rounds.progress import (
    format_best_version,
    format_experiment,
    format_experiment_transfers,
    format_held_out,
    format_ignored_fields,
    format_round_outcome,
    format_score,
)
from roost.cli.rounds.settings_command import SettingsCommand, options_by_key, settings_path
from roost.cli.rounds.settings_export import format_settings
from roost.cli.rounds.tracking import LiveCurve, TrackingTargets, tracking_options
from roost.client.dry_run import plan_experiment, plan_resume
from roost.client.errors import RoostError, UsageError
from roost.client.experiment_control import resume_experiment, stop_experiment
from roost.client.experiments import CurveRow, Experiment, Experiments, describe_base_version
from roost.client.formatting.notices import NoticePrinter, format_failure, format_reminders
from roost.client.ids import require_id
from roost.client.mqtt.connection import BrokerConnection, get_retained
from roost.client.requests.draft import QueryContext
from roost.client.requests.idempotency import check_repeated_request
from roost.client.results.summary import format_comparison
from roost.client.results.verdict import may_recommend
from roost.client.state.participant_failures import describe_failures
from roost.client.state.queries import model_index
from roost.client.state.waiting import approval_hint, has_wait_news, preparation_error
from roost.client.state.watch import experiment_changes, subscribe_experiment
from roost.client.training_requests import (
    find_accuracy_error,
    parse_request,
    prepare_experiment,
    publish_request,
)
from roost.protocol.round.messages import (
    ExperimentState,
    ExperimentStatus,
    MeasureOn,
    ModelLine,
    ModelVersion,
    RoundComplete,
)
from roost.protocol.round.model_types.registry import find_model_type
from roost.protocol.round.model_types.tree_progress import describe_fit_progress, running_fit
from roost.protocol.round.notices import Notice, NoticeCode
from roost.protocol.round.topics import EXPERIMENT_STATE, MODEL
from roost.wire.ids import DERIVED_SEPARATOR
from roost.wire.transfers import TransferProgress

_TREES_PER_NOTE: Final = 25


@click.command(
    "start",
    cls=SettingsCommand,
    sections={
        **TRAINING_SECTIONS,
        "Model and training": f"{TRAINING_SECTIONS['Model and training']} --arch",
        **PROJECT_SECTION,
        "Experiment tracking": "--tensorboard --mlflow",
    },
)
@click.argument("project", required=False)
@click.argument("args", nargs=-1)
@architecture_option
@experiment_options
@round_options
@project_options
@click.option(
    "--detach", is_flag=True, help="Return when the coordinator has accepted the experiment."
)
@click.option(
    "--dry-run",
    is_flag=True,
    help="Print the plan (base version, participants, quorum, approvals and privacy) and exit. "
    "Runs no task and spends no privacy budget.",
)
@tracking_options
@with_broker_options
def start(
    call: CommandContext, detach: bool, dry_run: bool, file: Path | None, **options: Any
) -> int:
    """Start an experiment and watch it until it finishes.

    PROJECT is a folder of Python code to train with. It is sent to the devices, and the experiment
    starts when enough owners have approved it, even if this command has exited. Put -- before the
    script's ARGS.

    Options default to [tool.roost.experiment] in the pyproject.toml of PROJECT or of this folder.
    """
    folder, args = options["project"], options.pop("args")
    options["project"] = pop_project(call, folder, options, args, settings_path())
    tracking = TrackingTargets(options.pop("tensorboard"), options.pop("mlflow"))
    if detach and tracking != TrackingTargets():
        raise UsageError(
            "--tensorboard and --mlflow write only while this command runs; with --detach, pass "
            "them to `roost experiment watch` instead"
        )
    given = parse_request("experiment", merge_request_fields(file, options))
    if options["until"] and (problem := find_accuracy_error(given)):
        raise UsageError(problem)
    experiment_id = given.experiment_id
    with call.connect() as connection:
        if dry_run:
            plan = plan_experiment(connection, given, call.timeout_s, call.out.note)
            call.out.result(plan.model_dump(mode="json"), str(plan))
            return 0
        if (earlier := _final_state(connection, experiment_id)) is not None:
            project, hyperparams = given.project, given.hyperparams
            if project and project.args and (values := project.add_variable_arguments(hyperparams)):
                given = given.replace(hyperparams=values)
            check_repeated_request(given.fields, earlier, connection)
            call.out.note(f"experiment {experiment_id} was started before; showing its outcome")
            with tracking.open(call.out, connection.url, experiment_id, _hyperparams(earlier)):
                _RoundReporter(call, connection).report_record(earlier)
                return _report_outcome(call, connection, earlier)
        request = prepare_experiment(connection, given, call.timeout_s, call.out.note)
        if request.experiment_id != experiment_id:
            experiment_id = request.experiment_id
            call.out.note(f"the same request is already waiting as experiment {experiment_id}")
        subscribe_experiment(connection, experiment_id)
        with (
            call.hint_on_interrupt(
                f"experiment watch {experiment_id}", f"experiment stop {experiment_id}"
            ),
            tracking.open(call.out, connection.url, experiment_id, request.hyperparams) as curve,
        ):
            return _follow(
                call,
                connection,
                experiment_id,
                curve,
                submit=lambda: publish_request(connection, request),
                detach=detach,
                shown=request.notices,
            )


@click.command("watch")
@experiment_argument
@tracking_options
@with_broker_options
def watch(
    call: CommandContext, experiment_id: str | None, tensorboard: Path | None, mlflow: str | None
) -> int:
    """Watch an experiment until it finishes.

    EXPERIMENT_ID is optional if the site has only one experiment.
    """
    experiment_id = find_only_experiment(call) if experiment_id is None else experiment_id
    require_id("experiment", experiment_id)
    tracking, settings = TrackingTargets(tensorboard, mlflow), dict[str, Any]()
    with call.connect() as connection:
        if tracking != TrackingTargets():  # Create no run for a misspelled id.
            settings = _hyperparams(Experiment(experiment_id, call.connect).state())
        subscribe_experiment(connection, experiment_id)
        with (
            call.timeout_as_not_found(connection, "experiment", experiment_id),
            tracking.open(call.out, connection.url, experiment_id, settings) as curve,
        ):
            return _follow(call, connection, experiment_id, curve, within_s=call.lookup_timeout_s)


@click.command("show")
@experiment_argument
@click.option(
    "--toml", is_flag=True, help="Print the file that repeats it with `experiment start --file`."
)
@with_broker_options
def show(call: CommandContext, experiment_id: str | None, toml: bool) -> None:
    """Show an experiment's progress or outcome.

    EXPERIMENT_ID is optional if the site has only one experiment.
    """
    experiment_id = find_only_experiment(call) if experiment_id is None else experiment_id
    with call.connect() as connection:
        state = Experiments(lambda: nullcontext(connection))(experiment_id).state()
        if toml:
            keys = {str(param.name): key for key, param in options_by_key(start).items()}
            text = format_settings(state, keys)
            call.out.result({"experiment_id": experiment_id, "toml": text}, text)
        else:
            _report_outcome(call, connection, state)


def _hyperparams(state: ExperimentState) -> dict[str, Any]:
    settings = (state.order or {}).get("hyperparams")
    return settings if isinstance(settings, dict) else {}


@click.command("stop")
@click.argument("experiment_id")
@click.option("--reason", default="stopped", help="Reason to record in the experiment's state.")
@click.option(
    "--now",
    is_flag=True,
    help="Cancel the current round. It creates no version, but its privacy spend counts.",
)
@with_broker_options
def stop(call: CommandContext, experiment_id: str, reason: str, now: bool) -> int:
    """Stop an experiment after its current round, or while it waits.

    Stopping a failed experiment dismisses it from the open problems. You can still resume it.
    """
    with call.connect() as connection:
        state = stop_experiment(connection, experiment_id, reason, call.timeout_s, now=now)
    call.out.result(
        state, "\n".join([format_experiment(state), *map(str, format_ignored_fields(state))])
    )
    if state.dismissed:
        call.out.note("the failure is dismissed, so it is no longer an open problem")
    if running_fit(state) and not now:
        call.out.note(
            f"the fit runs to its end; `roost experiment stop {experiment_id} --now` interrupts it"
        )
    return 0


@click.command("resume", cls=SectionedCommand, sections=PROJECT_SECTION)
@click.argument("experiment_id")
@click.argument("project", required=False)
@click.argument("args", nargs=-1)
@click.option(
    "--rounds",
    type=click.IntRange(min=1),
    help="New total number of rounds. By default, the planned rounds are finished.",
)
@click.option(
    "--epsilon",
    type=click.FloatRange(min=0, min_open=True),
    help="New total privacy budget, including what was spent. Required to extend a private run.",
)
@resume_options
@project_options
@click.option("--detach", is_flag=True, help="Return when the experiment has been resumed.")
@click.option(
    "--dry-run",
    is_flag=True,
    help="Print the plan (participants, quorum and the steps before the next round) and exit.",
)
@with_broker_options
def resume(
    call: CommandContext,
    experiment_id: str,
    rounds: int | None,
    epsilon: float | None,
    detach: bool,
    dry_run: bool,
    **options: Any,
) -> int:
    """Continue a failed, stopped or completed experiment.

    It trains on from its last version, and keeps its curve, results, optimizer state and privacy
    spend. To continue without a device that is gone, name the other devices with --on.

    If a new or replaced device lacks the experiment's project, pass the PROJECT folder and the ARGS
    that it started with. The command then sends the project, and waits for the owners' approval.
    """
    project = pop_project(call, options.pop("project"), options, options.pop("args"))
    if project and dry_run:
        raise UsageError("--dry-run sends no project; omit PROJECT, or omit --dry-run to send it")
    selection = merge_request_fields(None, options)
    with call.connect() as connection:
        before = Experiment(experiment_id, lambda: nullcontext(connection)).state()
        if dry_run:
            context = QueryContext(connection, call.timeout_s, call.out.note)
            plan = plan_resume(context, before, {"rounds": rounds, "epsilon": epsilon}, selection)
            call.out.result(plan.model_dump(mode="json"), str(plan))
            return 0
        note = call.out.note
        state = resume_experiment(
            connection, experiment_id, rounds, epsilon, call.timeout_s, selection, note, project
        )
    hints = f"experiment watch {experiment_id}", f"experiment stop {experiment_id}"
    with (
        call.connect() as connection,
        call.hint_on_interrupt(*hints),
        TrackingTargets().open(call.out, connection.url, experiment_id, {}) as curve,
    ):
        subscribe_experiment(connection, experiment_id)
        return _follow(
            call,
            connection,
            experiment_id,
            curve,
            detach=detach,
            shown=before.notices,
            first_round=state.rounds_ended + 1,
        )


@click.command("export")
@experiment_argument
@export_options
@with_broker_options
def export(
    call: CommandContext,
    experiment_id: str | None,
    table: Path | None,
    events: Path | None,
    mlflow: str | None,
) -> None:
    """Export a learning curve to CSV, TensorBoard or MLflow.

    The curve has one point per round, for at most the last 2,000 rounds. EXPERIMENT_ID is optional
    if the site has only one experiment.
    """
    destinations = CurveDestinations(table, events, mlflow)
    experiment_id = find_only_experiment(call) if experiment_id is None else experiment_id
    with call.connect() as connection:
        experiment = Experiments(lambda: nullcontext(connection))(experiment_id)
        rows, state = _load_curve(call, experiment), experiment.state()
    destinations.write(call.out, experiment_id, rows, _hyperparams(state))


@click.command("compare")
@click.argument("experiment_ids", metavar="EXPERIMENT_ID…", nargs=-1, required=True)
@with_broker_options
def compare(call: CommandContext, experiment_ids: tuple[str, ...]) -> None:
    """Compare the settings and results of experiments."""
    with call.connect() as connection:
        experiments = Experiments(lambda: nullcontext(connection))
        selected = [experiments(name) for name in dict.fromkeys(experiment_ids)]
        results = [(experiment.state(), _load_curve(call, experiment)) for experiment in selected]
    rows = comparison_rows(results)
    if have_different_populations(state for state, _ in results):
        call.out.warn(
            "these experiments were evaluated on different devices or data, so their "
            "scores cannot be compared"
        )
    call.out.table(list(dict.fromkeys(name for row in rows for name in row)), rows, empty="")


def _load_curve(call: CommandContext, experiment: Experiment) -> Sequence[CurveRow]:
    """Return an experiment's learning curve, with a note if some rounds are no longer retained.

    Raises:
        RoostError: If the curve is empty.
    """
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        rows = experiment.rows()
    notes = [str(warning.message) for warning in caught]
    if not rows:
        name = experiment.experiment_id
        raise RoostError("; ".join(notes) or f"no round of experiment {name} has finished yet")
    for note in notes:
        call.out.note(note)
    return rows


def _follow(
    call: CommandContext,
    connection: BrokerConnection,
    experiment_id: str,
    curve: LiveCurve,
    *,
    submit: Callable[[], None] | None = None,
    detach: bool = False,
    within_s: float | None = None,
    shown: Sequence[Notice] = (),
    first_round: int = 0,
) -> int:
    """Watch an experiment, printing a line per round from `first_round` on, and a status line."""
    rounds = _RoundReporter(call, connection, shown, first_round)
    timeout_s = within_s or call.timeout_s
    latest: ExperimentState | None = None

    def show_transfers(transfers: Mapping[str, TransferProgress]) -> None:
        if latest is not None:
            call.out.status(format_experiment_transfers(latest, transfers))

    for change in experiment_changes(
        connection,
        experiment_id,
        timeout_s,
        order=submit,
        tell=call.out.note,
        on_transfers=show_transfers if call.out.shows_status and not detach else None,
    ):
        curve.refresh()
        if isinstance(change, RoundComplete):
            rounds.report(change)
            continue
        _report_start(call, latest, change, is_new=submit is not None)
        _report_promotion(call, latest, change)
        _report_fit(call, latest, change)
        if _has_new_wait(latest, change) and not detach:
            call.out.note(f"{experiment_id} {change.message}")
        rounds.report_record(change)
        if hint := approval_hint(latest, change):
            call.out.note(hint)
        latest = change
        call.out.status(format_experiment(latest))
        if detach:
            break
    assert latest is not None
    if latest.failed_while is not None:
        curve.status = "FAILED"
        raise preparation_error(connection, latest)
    code = _report_outcome(call, connection, latest, rounds.last_message)
    curve.status = "FAILED" if code else "FINISHED"
    return code


def _has_new_wait(before: ExperimentState | None, state: ExperimentState) -> bool:
    """Return whether an experiment reports a new wait, before a round or during a long one."""
    is_same_round = before is not None and before.current_round == state.current_round
    is_long_round = is_same_round and state.state is ExperimentStatus.RUNNING
    is_new = state.message != (before and before.message)
    if state.waiting is not None:
        is_new = is_new and has_wait_news(before, state)
    return bool(state.message and is_new and (state.waits or is_long_round))


def _report_fit(
    call: CommandContext, before: ExperimentState | None, state: ExperimentState
) -> None:
    """Note a fit's progress every few trees, where no status line shows it."""
    fit, earlier = running_fit(state), before.fit.trees if before and before.fit else 0
    is_due = fit is not None and fit.trees // _TREES_PER_NOTE > earlier // _TREES_PER_NOTE
    if fit and is_due and not call.out.shows_status:
        call.out.note(describe_fit_progress(fit))


def _report_promotion(
    call: CommandContext, before: ExperimentState | None, state: ExperimentState
) -> None:
    """Note a new decision on a candidate, unless a warning or the final summary reports it."""
    decision = state.promotion
    is_new = before is None or before.promotion != decision
    if decision and is_new and not (decision.needs_attention or state.state.final):
        call.out.note(decision.text)


def _report_start(
    call: CommandContext, before: ExperimentState | None, state: ExperimentState, *, is_new: bool
) -> None:
    """Note the version that a new experiment continues, and a running one's ignored fields.

    The version is noted again if another one became the base while the experiment waited.
    """
    has_new_base = before is None or (before.waiting and before.continues != state.continues)
    if is_new and has_new_base and (base := describe_base_version(state)) is not None:
        action = find_model_type((state.order or {}).get("architecture")).describe_start(base)
        call.out.note(f"{state.experiment_id} {action}")
    for warning in () if before or state.state.final else format_ignored_fields(state):
        call.out.note(warning)


class _RoundReporter:
    """A reporter that prints one line for each round of an experiment.

    Attributes:
        last_message: The message of the last round that was printed.
    """

    def __init__(
        self,
        call: CommandContext,
        connection: BrokerConnection,
        shown: Sequence[Notice] = (),
        first_round: int = 0,
    ) -> None:
        self._call, self._connection, self._first_round = call, connection, first_round
        self._notices = NoticePrinter(call.out.note, shown)
        self._evaluated: set[str | None] = set()
        self._printed_rounds = set[str]()
        self.last_message = ""

    def report_record(self, state: ExperimentState) -> None:
        """Print the experiment's new notices and, at its end, the failures of unprinted rounds."""
        for failure in reversed(state.device_failures) if state.state.final else ():
            if failure.round_id not in self._printed_rounds and self._is_reported(failure.round_id):
                hint = f"; see `roost task show {failure.task_id}`" if failure.task_id else ""
                self._call.out.note(f"round {failure.round_id}: {format_failure(failure)}{hint}")
        self._notices.skip(_advice_to_continue(state))  # The summary prints it.
        self._notices.skip_reminders(state)
        self._notices.show_experiment(state)

    def _is_reported(self, round_id: str) -> bool:
        """Return whether a round exists, and does not precede the one that a resumption began."""
        number = round_id.rpartition(DERIVED_SEPARATOR)[2].partition(".")[0]
        return bool(round_id) and not (number.isdecimal() and int(number) < self._first_round)

    def report(self, complete: RoundComplete) -> None:
        if not self._is_reported(complete.round_id):
            return
        self.last_message = complete.message or ""
        self._printed_rounds.add(complete.round_id)
        faults = describe_failures(self._connection, complete)
        # Do not repeat a version's evaluation when it is the base of the next round.
        is_new = complete.measure_on is not None or complete.base_model not in self._evaluated
        shown = complete if is_new else complete.model_copy(update={"base_evaluation": {}})
        if complete.measure_on is MeasureOn.HELD_OUT:
            self._evaluated.add(complete.base_model)
        self._call.out.result(complete, format_round_outcome(shown, faults))
        self._notices.show_round(complete)


def _final_state(connection: BrokerConnection, experiment_id: str) -> ExperimentState | None:
    state = get_retained(connection, EXPERIMENT_STATE, ExperimentState, experiment_id=experiment_id)
    return state if state is not None and state.state.final and not state.failed_while else None


def _report_outcome(
    call: CommandContext, connection: BrokerConnection, state: ExperimentState, shown: str = ""
) -> int:
    """Print an experiment's outcome, without repeating the round's message that was `shown`."""
    summary = state.model_dump(mode="json", exclude_none=True)
    line = (
        _model_history(connection, state) if state.state.final and state.rounds_completed else None
    )
    lines, versions = (
        [
            format_experiment(state).removesuffix(f": {shown}"),
            *map(str, format_ignored_fields(state)),
        ],
        line.versions if line else (),
    )
    lines += [*format_fit(state), *format_promotion(state, line)]
    if state.promotion and line and line.production:
        summary["production_model"] = line.production.topic
    newest = next((version for version in versions if version.topic == state.model_topic), None)
    best = best_version(line, state) if line else None
    if best is not None:
        summary |= {"best_model": best.topic, "best_evaluation": best.test or best.evaluation}
        best = best if may_recommend(state, best.topic, line) else None
    if newest is not None and (breakdown := epsilon_breakdown(newest, state)):
        lines.append(breakdown)
    if newest is not None and newest.evaluation:
        summary["evaluation"] = newest.evaluation
        if best is None or newest.topic != best.topic:
            held_out = format_held_out(is_noisy=newest.privacy is not None)
            lines.append(format_score(newest.topic, newest.evaluation, held_out))
    if line is not None and best is not None:
        lines.append(format_best_version(best, line, state))
        lines += _fetch_hint(best, line, state)
    lines += format_missing_score(state, line)
    if state.result and state.result.note:
        lines.append(state.result.note)
    if line is not None and (state.order or {}).get("local_baselines"):
        record = Experiment(state.experiment_id, lambda: nullcontext(connection)).results()
        summary["sites"] = [site.model_dump(mode="json") for site in record.sites]
        lines += format_comparison(record)
    lines += format_reminders(state.notices) if state.state.final else ()
    lines += [notice.text for notice in _advice_to_continue(state)]
    lines += [*_resume_hint(state), *format_next_steps(connection, state, newest)]
    call.out.result(summary, "\n  ".join(lines))
    return 1 if state.state is ExperimentStatus.FAILED else 0


def _fetch_hint(best: ModelVersion, line: ModelLine, state: ExperimentState) -> list[str]:
    """Return the command that downloads the best version, if it is the user's next step."""
    name = (MODEL.match(best.topic) or {}).get("name")
    fetch = f"fetch it with `roost model pull {name}@{best.version}`"
    if line.best is None or line.best.topic != best.topic:
        return [f"{fetch}; `pull best` also considers versions from outside this experiment"]
    is_program = str((state.order or {}).get("task_wasm_image")).startswith("program:")
    return [fetch] if is_program and state.promotion is None else []


def _advice_to_continue(state: ExperimentState) -> list[Notice]:
    return [notice for notice in state.notices if notice.code == NoticeCode.STILL_IMPROVING]


def _resume_hint(state: ExperimentState) -> list[str]:
    has_trained = state.rounds_completed or any(
        failure.round_id for failure in state.device_failures
    )
    if state.state is not ExperimentStatus.FAILED or not has_trained or state.removed_devices:
        return []
    return [f"after a fix, continue with `roost experiment resume {state.experiment_id}`"]


def _model_history(connection: BrokerConnection, state: ExperimentState) -> ModelLine | None:
    """Return the version history of the experiment's model, or None if it has none."""
    ids, index = MODEL.match(state.model_topic or ""), model_index(connection)
    return index.models.get(ids["name"]) if ids and index else None
