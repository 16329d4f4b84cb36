"""`roost try`: federated training of a script on devices simulated on this machine."""

from collections.abc import Iterable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from roost.chassis.transfer.blobs import BlobFolder
from roost.cli.errors import CliError, UsageError
from roost.cli.output import CommandOutput
from roost.cli.rounds.progress import format_metrics_percent, format_round_outcome
from roost.cli.rounds.script_warnings import WarningReporter
from roost.cli.rounds.tracking import LiveCurve, TrackingTargets
from roost.cli.simulation.config import ROUND_S, SimulationConfig
from roost.cli.simulation.debugging import DebugSession
from roost.cli.simulation.disk_usage import (
    MAX_HISTORY_BYTES,
    disk_space_warning,
    remove_model_copies,
)
from roost.cli.simulation.script_workers import ScriptWorkers
from roost.cli.simulation.simulated_site import MODEL_FOLDER, simulated_site
from roost.cli.transfer_display import TransferDisplay
from roost.cli.wait_with_progress import ExperimentReporter
from roost.client.checkpoints.attachments import has_attachments
from roost.client.checkpoints.model_file import map_file, map_model
from roost.client.errors import RoostError
from roost.client.model_download import save_model, temporary_download
from roost.client.model_storage import delete_model
from roost.client.models import find_version
from roost.client.mqtt.connection import BrokerConnection
from roost.client.requests.defaults import (
    RequestFields,
    apply_epsilon,
    apply_time_budget,
    build_request,
)
from roost.client.requests.initial_model_creation import create_initial_model
from roost.client.state.participant_failures import describe_hang, describe_task_failure
from roost.client.state.queries import get_task_states, model_index
from roost.protocol.round.messages import Evaluation, ExperimentStart, ModelVersion, RoundComplete
from roost.protocol.round.timeouts import default_timeout_s
from roost.protocol.task.state import TaskState, TaskStatus
from roost.site.output_file import is_stream, open_output_file
from roost.site.state_dir import StateDir
from roost.train.progress_output import PRINTED
from roost.wire.ids import derive_id

_FETCH_S = 30.0
_DEADLINE_S = 86_400.0


def run_simulation(
    out: CommandOutput, site: StateDir, simulation: SimulationConfig, tracking: TrackingTargets
) -> Evaluation:
    """Train a script's model on simulated devices, from initialization to the last round.

    Args:
        out: The command's output.
        site: A state folder for this simulation only. Any existing content is deleted.
        simulation: The simulation to run.
        tracking: The destinations of the learning curve.

    Returns:
        The final model's evaluation, or the last training metrics if the script evaluates nothing.

    Raises:
        CliError: If any step fails. The message includes the script's own error.
    """
    with (
        ExitStack() as after_shutdown,
        simulated_site(out, site, simulation) as (url, workers),
        BrokerConnection.connect(url) as connection,
    ):
        with tracking.open(out, url, simulation.experiment_id, simulation.hyperparams) as curve:
            reporter, first = _train(out, connection, site, simulation, workers, curve)
            topic = reporter.experiment.model
        version = find_version(connection, simulation.name, topic)
        _save_model(out, connection, site, simulation, version)
        # Nothing confirms that the reader of a pipe has stored the model.
        is_piped = simulation.model and is_stream(Path(simulation.model))
        if _has_large_history(first, simulation) and not is_piped:
            try:
                delete_model(connection, simulation.name, None, _FETCH_S)
            except RoostError as error:
                out.note(f"warning: earlier versions remain in {site.root}: {error}")
            else:
                after_shutdown.callback(remove_model_copies, site)
    return version.evaluation or version.metrics


def debug_simulation(
    out: CommandOutput, site: StateDir, simulation: SimulationConfig, session: DebugSession
) -> int:
    """Train up to a device's round, run that in this terminal, and return the script's exit code.

    If the simulation fails earlier, the task that failed is run instead.

    Raises:
        CliError: If the simulation fails for another reason than the script.
    """
    with (
        simulated_site(out, site, simulation, session) as (url, workers),
        BrokerConnection.connect(url) as connection,
    ):
        try:
            _train(out, connection, site, simulation, workers, LiveCurve(out))
        except RoostError:
            if not session.has_task():
                raise
    return session.run(out, workers)


def _has_large_history(first: ModelVersion, simulation: SimulationConfig) -> bool:
    """Return whether a run keeps only its final model, or its newest versions if it fails."""
    return first.size * (simulation.rounds + 1) > MAX_HISTORY_BYTES


def _request_fields(simulation: SimulationConfig, model: str, *, is_small: bool) -> RequestFields:
    """Return the fields of the experiment request, starting from `model`."""
    fields = {
        "experiment_id": simulation.experiment_id,  # A fixed id gives reproducible random numbers.
        "rounds": simulation.rounds,
        "model_uri": model,
        "task_wasm_image": simulation.image,
        "participants": list(simulation.proplets),
        "hyperparams": dict(simulation.hyperparams),
        "k_of_n": simulation.devices_per_round,
        "on_timeout": "aggregate",  # A failed device only loses its own update.
    }
    if simulation.round_s is None and simulation.update_type != "sum":
        fields["deadline_s"] = _DEADLINE_S
    if simulation.devices_per_round < simulation.devices:
        fields["participants_per_round"] = simulation.devices_per_round
        if is_small:  # All devices are cheap to ask, and the few sampled ones give a noisy result.
            fields["evaluate_every"] = 1
    if simulation.evaluate_every is not None:
        fields["evaluate_every"] = simulation.evaluate_every
    if simulation.update_type is not None:
        fields["update_type"] = simulation.update_type
    return {
        **fields,
        **simulation.strategy,
        "epsilon": simulation.epsilon,
        "work_s": simulation.work_s,
    }


def _train(
    out: CommandOutput,
    connection: BrokerConnection,
    site: StateDir,
    simulation: SimulationConfig,
    workers: ScriptWorkers,
    curve: LiveCurve,
) -> tuple["_RoundReporter", ModelVersion]:
    """Create version 0 and run the rounds. Return their reporter and version 0."""
    connection.blobs, connection.scratch = BlobFolder(site.blobs), site.root
    connection.on_transfer = TransferDisplay(out)
    out.step(f"initializing the model with {simulation.script} …")
    warned = WarningReporter(out, connection)
    first = create_initial_model(
        connection,
        simulation.name,
        simulation.image,
        simulation.proplets[:1],
        hyperparams=simulation.hyperparams,
        timeout_s=simulation.timeout_s,
        tell=warned.report,
    )
    if not _has_large_history(first, simulation):
        connection.blobs = BlobFolder()  # The stored version stays, so do not link to it.
    if warning := disk_space_warning(site, first.size, simulation.devices_per_round):
        out.note(warning)
    fields = _request_fields(simulation, first.topic, is_small=workers.is_small)
    if not workers.is_small and simulation.stay is None:
        sampled = "participants_per_round" in fields and "evaluate_every" not in fields
        out.line(
            f"{simulation.worker_count} at a time; the script starts afresh for each device and "
            f"round{', and only sampled devices evaluate' if sampled else ''}"
        )
    out.step("training …")
    timeout_s = simulation.round_s or max(ROUND_S, default_timeout_s(first.size))
    fields = apply_time_budget(connection, {**fields, "timeout_s": timeout_s})
    request = build_request(ExperimentStart, apply_epsilon(connection, fields, out.note))
    reporter = _RoundReporter(
        ExperimentReporter(out, simulation.rounds, simulation.devices_per_round),
        connection,
        simulation,
        warned,
        suggests_debugging=not simulation.is_debugging,
    )
    for complete in reporter.experiment.follow(
        connection, request.experiment_id, request, timeout_s
    ):
        curve.refresh()
        reporter.on_round(complete)
    reporter.finish()
    return reporter, first


def _save_model(
    out: CommandOutput,
    connection: BrokerConnection,
    site: StateDir,
    simulation: SimulationConfig,
    version: ModelVersion,
) -> None:
    """Save the final model, by default also as a directory if it is a Hugging Face model."""
    target = simulation.model or site.root / f"{simulation.name}.safetensors"
    path, folder = Path(target), None
    with temporary_download(connection, version, _FETCH_S) as file:
        try:
            if is_stream(path):
                with open_output_file(path) as stream:
                    stream.write(map_file(file))
            elif save_model(connection, file, target, _FETCH_S, out.note):
                folder = path
            elif simulation.model is None and has_attachments(map_model(file).metadata):
                folder = site.root / MODEL_FOLDER
                save_model(connection, file, folder, _FETCH_S, out.note)
        except OSError as error:
            raise UsageError(f"cannot write {path}: {error.strerror}") from error
    shown = str(_relative_to_cwd(folder or path))
    how = f"`from_pretrained({shown!r})`" if folder else f"`fl.load(model, {shown!r})`"
    out.result(
        {"event": "finished", "model": str(path), **({"directory": str(folder)} if folder else {})},
        f"\nThe model is in {shown}. Load it in your script with {how}.",
    )


@dataclass
class _RoundReporter:
    """A reporter of each round's outcome.

    A version is evaluated by the next round before it trains, or by an evaluation round. If the
    script evaluates at all, a round is therefore reported only after that evaluation.
    """

    experiment: ExperimentReporter
    wire: BrokerConnection
    simulation: SimulationConfig
    warnings: WarningReporter
    suggests_debugging: bool = False
    _pending: RoundComplete | None = None
    _rounds: int = 0
    _evaluates: bool = False

    def on_round(self, complete: RoundComplete) -> None:
        """Handle a finished round, and report any results that are now complete.

        Raises:
            CliError: If the round failed, for example because of an error in the script.
        """
        measured, pending = complete.base_evaluation, self._pending
        if pending is not None:
            self._report(pending, measured)
        elif measured and not self._rounds:
            self.experiment.out.line(f"initial    {format_metrics_percent(measured)}")
        if complete.measure_on is not None:
            self._pending = None
            return
        self._rounds += 1
        self._evaluates |= bool(measured)  # A round's devices may all lack held-out samples.
        self._pending = complete if self._evaluates and complete.model_topic is not None else None
        if complete.model_topic is None:
            raise CliError(self._explain_failure(complete))
        if self._pending is None:
            self._report(complete, {})

    def finish(self) -> None:
        """Report the final round, whose model is evaluated only after training has finished."""
        last, self._pending = self._pending, None
        if last is not None and last.model_topic is not None:
            index = model_index(self.wire)
            version = index.find(last.model_topic) if index else None
            self._report(last, version.evaluation if version else {})

    def _report(self, complete: RoundComplete, measured: Evaluation) -> None:
        is_known = measured or complete.metrics
        self.experiment.report_round(
            complete, measured, "" if is_known else self._last_output(complete)
        )
        self.warnings.report_from_tasks(complete.round_id, self._invited(complete))

    def _invited(self, complete: RoundComplete) -> list[str]:
        """Return the devices that took part in a round, in their order."""
        devices = self.simulation.proplets
        return [name for name in devices if name in complete.verdicts] or devices

    def _tasks(self, round_id: str, proplets: Iterable[str]) -> dict[str, TaskState]:
        return get_task_states(self.wire, {name: derive_id(round_id, name) for name in proplets})

    def _last_output(self, complete: RoundComplete) -> str:
        """Return the script's last output on the first device, shown if it reports no metrics."""
        tasks = self._tasks(complete.round_id, self._invited(complete)[:1]).values()
        return "".join(str((task.progress or {}).get(PRINTED, "")) for task in tasks)

    def _suggest_debugging(self, complete: RoundComplete, proplet: str) -> None:
        number, device = int(complete.round_id.rpartition(":")[2]), proplet.rpartition("-")[2]
        if self.suggests_debugging:
            self.experiment.out.note(
                f"to debug this task, repeat the command with --debug-round {number} "
                f"--debug-device {device} before the script's name"
            )

    def _explain_failure(self, complete: RoundComplete) -> str:
        """Explain why a round failed, with the script's traceback or last output if relevant."""
        # Skip devices whose updates were accepted: their stderr holds only warnings.
        suspects = [
            name for name in self._invited(complete) if complete.verdicts.get(name) != "accepted"
        ]
        tasks = self._tasks(complete.round_id, suspects)
        with_stderr = {proplet: state for proplet, state in tasks.items() if state.stderr_tail}
        if with_stderr and any(state.state is TaskStatus.FAILED for state in tasks.values()):
            # Prefer a failed task; the others were cancelled when the round failed.
            proplet, state = min(with_stderr.items(), key=_failed_first)
            self._suggest_debugging(complete, proplet)
            return f"{self.simulation.script} failed on {proplet}: {describe_task_failure(state)}"
        for proplet, state in tasks.items():
            if complete.duration_s >= self.simulation.timeout_s and (
                detail := describe_hang(state)
            ):
                timeout_s = self.simulation.round_s or round(complete.duration_s)
                return (
                    f"{self.simulation.script} was still running on {proplet} when the round "
                    f"timed out after {timeout_s:g} s (--round-time). "
                    f"{detail}"
                )
        return format_round_outcome(complete)


def _failed_first(item: tuple[str, TaskState]) -> bool:
    return item[1].state is not TaskStatus.FAILED


def _relative_to_cwd(file: Path) -> Path:
    """Return the path relative to the working directory if it is inside it."""
    return file.relative_to(Path.cwd()) if file.is_relative_to(Path.cwd()) else file
