"""`roost try`: federated training of a script on devices simulated on this machine."""

import os
import re
import time
from collections.abc import Iterable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from roost.chassis.transfer.blobs import BlobFolder
from roost.cli.background import running_roost
from roost.cli.device.allowed_programs import allow_program
from roost.cli.errors import CliError, UsageError
from roost.cli.output import CommandOutput
from roost.cli.ports import free_port
from roost.cli.rounds.progress import format_metrics_percent, format_round_outcome
from roost.cli.rounds.script_warnings import WarningReporter
from roost.cli.simulation.disk_usage import (
    MAX_HISTORY_BYTES,
    SERVICE_SETTINGS,
    disk_space_warning,
    remove_model_copies,
)
from roost.cli.simulation.python_interpreter import ScriptInterpreter
from roost.cli.simulation.script_output_files import (
    report_written_files,
    shared_cache_folders,
    writable_root_folders,
)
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
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.proplet.runtimes.program.config import ProgramEntry
from roost.proplet.runtimes.program.run_as_user import login_name
from roost.protocol.round.messages import Evaluation, ExperimentStart, ModelVersion, RoundComplete
from roost.protocol.round.timeouts import default_timeout_s
from roost.protocol.task.state import TaskState, TaskStatus
from roost.site.output_file import is_stream, open_output_file
from roost.site.state_dir import StateDir
from roost.train.progress_output import PRINTED
from roost.wire.ids import derive_id

_FETCH_S = 30.0
_ROUND_S = 3600.0
_DEADLINE_S = 86_400.0
_MODEL_FOLDER = "model"
_DISPLAY_VARIABLES = ("DISPLAY", "WAYLAND_DISPLAY")


@dataclass(frozen=True)
class SimulationConfig:
    """The configuration of a simulation.

    Attributes:
        script: The training script.
        args: The script's arguments.
        python: The interpreter that runs the script.
        devices: The number of simulated devices.
        rounds: The number of rounds.
        hyperparams: The hyperparameters, available to the script as `fl.settings`.
        round_s: The timeout of a round in seconds, or None for at least an hour.
        model: The file or directory for the final model, or None to save it in the state folder.
        broker: `auto`, `embedded` or `mosquitto`.
        strategy: The request fields that select the aggregation strategy.
        per_round: The number of devices sampled per round, or None for all.
        update_type: The encoding of updates.
        epsilon: The differential privacy budget, or None to train without noise.
        work_s: Each device's training time per round in seconds, or None to let the script decide.
        slow: The simulated slowdown factor of the last device.
    """

    script: Path
    args: tuple[str, ...]
    python: ScriptInterpreter
    devices: int
    rounds: int
    hyperparams: Mapping[str, Any] = field(default_factory=dict)
    round_s: float | None = None
    model: str | Path | None = None
    broker: str = "auto"
    strategy: RequestFields = field(default_factory=dict)
    per_round: int | None = None
    update_type: str | None = None
    epsilon: float | None = None
    work_s: float | None = None
    slow: float | None = None

    @property
    def devices_per_round(self) -> int:
        """The number of devices that train in each round."""
        return min(self.per_round or self.devices, self.devices)

    @property
    def timeout_s(self) -> float:
        """The time that the script may take per round, in seconds."""
        return self.round_s or _ROUND_S

    @property
    def name(self) -> str:
        """The name of the model and the program, derived from the script's name."""
        name = re.sub(r"[^A-Za-z0-9_-]+", "-", self.script.stem).strip("-_")
        return name[:48] or "script"

    @property
    def image(self) -> str:
        """The image reference by which tasks run the script."""
        return f"program:{self.name}"

    @property
    def proplets(self) -> list[str]:
        """The devices' ids."""
        return [f"proplet-{n}" for n in range(1, self.devices + 1)]


def run_simulation(out: CommandOutput, site: StateDir, simulation: SimulationConfig) -> int:
    """Train a script's model on simulated devices, from initialization to the last round.

    Args:
        out: The command's output.
        site: A state folder for this simulation only. Any existing content is deleted.
        simulation: The simulation to run.

    Returns:
        Always 0; failures are raised.

    Raises:
        CliError: If any step fails. The message includes the script's own error.
    """
    if (pid := site.running_pid()) is not None:
        raise UsageError(
            f"another `roost try` is running in {site.root} (pid {pid}): wait for it to finish, or "
            "choose another folder with --state"
        )
    _check_inputs_survive(site, simulation)
    remove_tree(site.root)
    _allow_script(site, simulation)
    options = ["--proplets", str(simulation.devices), "--broker", simulation.broker]
    options += ["--dashboard-port", "off", "--forked"]
    options += ["--slow", str(simulation.slow)] if simulation.slow else []
    # Hide the display: a plot window would block each device in each round until closed.
    env = {name: value for name, value in os.environ.items() if name not in _DISPLAY_VARIABLES}
    env = {**SERVICE_SETTINGS, **env, "ROOST_BLOBS_DIR": str(site.blobs)}
    out.line(f"{simulation.script} on {simulation.devices} devices (logs in {site.logs})")
    out.step(f"starting {simulation.devices} devices …")
    with (
        ExitStack() as after_shutdown,
        running_roost(site, "--port", str(free_port()), *options, env=env) as roost,
    ):
        roost.ready(site)
        instance = site.read_instance()
        assert instance is not None
        started_at = time.time()
        try:
            with BrokerConnection.connect(instance.broker) as connection:
                _run_steps(out, connection, site, simulation, after_shutdown)
        finally:
            report_written_files(out, site, simulation.name, simulation.proplets, started_at)
    return 0


def _check_inputs_survive(site: StateDir, simulation: SimulationConfig) -> None:
    """Check that no argument of the script names the previous run's model, which gets deleted.

    Raises:
        UsageError: If one does.
    """
    root = site.root.resolve()
    saved = [path for path in (root / _MODEL_FOLDER, *root.glob("*.safetensors")) if path.exists()]
    for argument in simulation.args:
        path = Path(os.path.realpath(argument.rpartition("=")[2]))
        if any(map(path.is_relative_to, saved)):
            raise UsageError(
                f"{argument} is the previous run's model, but each run starts by emptying "
                f"{site.root}; move the model elsewhere first, or choose another --state"
            )


def _allow_script(site: StateDir, simulation: SimulationConfig) -> None:
    """Allow a training script to run as it would from a shell, but with per-device writes.

    Without separate files, all devices would save to the same `best.pt`.
    """
    folder, script_dir, kept_dir = (
        Path.cwd(),
        simulation.script.absolute().parent,
        site.root / "kept",
    )
    kept_dir.mkdir(parents=True)
    entry = ProgramEntry(
        command=(
            str(Path(simulation.python.path).absolute()),
            *("-m", "roost.train", str(simulation.script.absolute()), *simulation.args),
        ),
        folder=str(folder),
        env={
            "ROOST_KEPT": str(kept_dir),
            # Fix the order of string sets, and so of any vocabulary built from them.
            "PYTHONHASHSEED": os.environ.get("PYTHONHASHSEED", "0"),
            **simulation.python.env,
        },
        write=(str(site.root), *map(str, shared_cache_folders(Path.home(), os.environ, folder))),
        overlay=tuple(map(str, {folder, script_dir, Path.home(), *writable_root_folders()})),
        user=login_name(),
        stay=True,
        unconfined=True,
    )
    allow_program(site.programs, simulation.name, entry)


def _request_fields(simulation: SimulationConfig, model: str) -> RequestFields:
    """Return the fields of the experiment request, starting from `model`."""
    fields = {
        "experiment_id": "try",  # A fixed id gives reproducible random numbers.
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
        # Evaluate on all devices: the few sampled for the next round would give a biased result.
        fields |= {"participants_per_round": simulation.devices_per_round, "evaluate_every": 1}
    if simulation.update_type is not None:
        fields["update_type"] = simulation.update_type
    return {
        **fields,
        **simulation.strategy,
        "epsilon": simulation.epsilon,
        "work_s": simulation.work_s,
    }


def _run_steps(
    out: CommandOutput,
    connection: BrokerConnection,
    site: StateDir,
    simulation: SimulationConfig,
    after_shutdown: ExitStack,
) -> None:
    """Create version 0, run the rounds, and save the final model.

    A run with a large history keeps only the final model, or its newest versions if it fails.
    """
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
    is_large = first.size * (simulation.rounds + 1) > MAX_HISTORY_BYTES
    if not is_large:  # The stored version stays, so the saved model must not be a link to it.
        connection.blobs = BlobFolder()
    if warning := disk_space_warning(site, first.size, simulation.devices_per_round):
        out.note(warning)
    topic = _train(out, connection, simulation, first, warned)
    _save_model(out, connection, site, simulation, find_version(connection, simulation.name, topic))
    # Nothing confirms that the reader of a pipe has stored the model.
    if is_large and not (simulation.model and is_stream(Path(simulation.model))):
        try:
            delete_model(connection, simulation.name, None, _FETCH_S)
        except RoostError as error:
            out.note(f"warning: earlier versions remain in {site.root}: {error}")
        else:
            after_shutdown.callback(remove_model_copies, site)


def _train(
    out: CommandOutput,
    connection: BrokerConnection,
    simulation: SimulationConfig,
    first: ModelVersion,
    warned: WarningReporter,
) -> str:
    """Run the rounds, and return the topic of the final version."""
    out.step("training …")
    fields = _request_fields(simulation, first.topic)
    timeout_s = simulation.round_s or max(_ROUND_S, default_timeout_s(first.size))
    fields = apply_time_budget(connection, {**fields, "timeout_s": timeout_s})
    request = build_request(ExperimentStart, apply_epsilon(connection, fields, out.note))
    reporter = _RoundReporter(
        ExperimentReporter(out, simulation.rounds, simulation.devices_per_round),
        connection,
        simulation,
        warned,
    )
    for complete in reporter.experiment.follow(
        connection, request.experiment_id, request, timeout_s
    ):
        reporter.on_round(complete)
    reporter.finish()
    return reporter.experiment.model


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
                folder = site.root / _MODEL_FOLDER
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
    _pending: RoundComplete | None = None
    _rounds: int = 0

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
        self._pending = complete if measured and complete.model_topic is not None else None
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
            complete, measured, "" if is_known else self._last_output(complete.round_id)
        )
        self.warnings.report_from_tasks(complete.round_id, self.simulation.proplets)

    def _tasks(self, round_id: str, proplets: Iterable[str]) -> dict[str, TaskState]:
        return get_task_states(self.wire, {name: derive_id(round_id, name) for name in proplets})

    def _last_output(self, round_id: str) -> str:
        """Return the script's last output on the first device, shown if it reports no metrics."""
        tasks = self._tasks(round_id, self.simulation.proplets[:1]).values()
        return "".join(str((task.progress or {}).get(PRINTED, "")) for task in tasks)

    def _explain_failure(self, complete: RoundComplete) -> str:
        """Explain why a round failed, with the script's traceback or last output if relevant."""
        # Skip devices whose updates were accepted: their stderr holds only warnings.
        suspects = [
            name for name in self.simulation.proplets if complete.verdicts.get(name) != "accepted"
        ]
        tasks = self._tasks(complete.round_id, suspects)
        with_stderr = {proplet: state for proplet, state in tasks.items() if state.stderr_tail}
        if with_stderr and any(state.state is TaskStatus.FAILED for state in tasks.values()):
            # Prefer a failed task; the others were cancelled when the round failed.
            proplet, state = min(with_stderr.items(), key=_failed_first)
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
