"""Federated training of a script on devices simulated on this machine."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from roost.chassis.transfer.blobs import BlobFolder
from roost.client.checkpoints.attachments import has_attachments
from roost.client.checkpoints.model_file import map_file, map_model
from roost.client.errors import RoostError, UsageError
from roost.client.model_download import save_model, temporary_download
from roost.client.model_storage import delete_model
from roost.client.models import find_version
from roost.client.mqtt.connection import BrokerConnection
from roost.client.requests.defaults import RequestFields
from roost.client.requests.initial_model_creation import create_initial_model
from roost.client.training_requests import parse_request, prepare_experiment
from roost.protocol.round.messages import Evaluation, ExperimentStart, ModelVersion
from roost.protocol.round.timeouts import default_timeout_s
from roost.simulation.config import ROUND_S, SimulationConfig
from roost.simulation.device_pool import TaskObserver
from roost.simulation.disk_usage import MAX_HISTORY_BYTES, disk_space_warning, remove_model_copies
from roost.simulation.script_workers import ScriptWorkers
from roost.simulation.simulated_site import MODEL_FOLDER, simulated_site
from roost.site.output_file import is_stream, open_output_file
from roost.site.reporting import Reporter, TransferDisplay
from roost.site.state_dir import StateDir

_FETCH_S = 30.0
_DEADLINE_S = 86_400.0


class SimulationRun:
    """A simulation whose site is running. Create it with `start_simulation`.

    Call `prepare`, run the request that it returns on `connection`, and call `finish`.
    """

    def __init__(
        self,
        out: Reporter,
        site: StateDir,
        config: SimulationConfig,
        connection: BrokerConnection,
        workers: ScriptWorkers,
    ) -> None:
        self._out, self._site = out, site
        self.config, self.connection, self.workers = config, connection, workers
        self._has_large_history = self.is_history_deleted = False

    def prepare(self, warn: Callable[[str], None]) -> tuple[ExperimentStart, float]:
        """Create version 0, and return the experiment request and a round's timeout in seconds.

        Args:
            warn: Receives the warnings of the script.
        """
        out, site, connection, simulation = self._out, self._site, self.connection, self.config
        connection.blobs, connection.scratch = BlobFolder(site.blobs), site.root
        connection.on_transfer = TransferDisplay(out)
        out.step(f"initializing the model with {simulation.script} …")
        first = create_initial_model(
            connection,
            simulation.name,
            simulation.image,
            simulation.proplets[:1],
            hyperparams=simulation.hyperparams,
            timeout_s=simulation.timeout_s,
            tell=warn,
        )
        # With a large history, a run keeps only its final model, or its newest ones if it fails.
        self._has_large_history = first.size * (simulation.rounds + 1) > MAX_HISTORY_BYTES
        if not self._has_large_history:
            connection.blobs = BlobFolder()  # The stored version stays, so do not link to it.
        if warning := disk_space_warning(site, first.size, simulation.devices_per_round):
            out.note(warning)
        fields = _request_fields(simulation, first.topic, is_small=self.workers.is_small)
        if not self.workers.is_small and simulation.stay is None:
            sampled = "participants_per_round" in fields and "evaluate_every" not in fields
            out.line(
                f"{simulation.worker_count} at a time; the script starts afresh for each device "
                f"and round{', and only sampled devices evaluate' if sampled else ''}"
            )
        out.step("training …")
        timeout_s = simulation.round_s or max(ROUND_S, default_timeout_s(first.size))
        fields = parse_request("experiment", {**fields, "timeout_s": timeout_s})
        return prepare_experiment(connection, fields, _FETCH_S, out.note), timeout_s

    def finish(self, topic: str) -> Evaluation:
        """Save the version at `topic`, and return its evaluation, or else its training metrics."""
        out, site, connection, simulation = self._out, self._site, self.connection, self.config
        version = find_version(connection, simulation.name, topic)
        _save_model(out, connection, site, simulation, version)
        # Nothing confirms that the reader of a pipe has stored the model.
        is_piped = simulation.model and is_stream(Path(simulation.model))
        if self._has_large_history and not is_piped:
            try:
                delete_model(connection, simulation.name, None, _FETCH_S)
            except RoostError as error:
                out.note(f"warning: earlier versions remain in {site.root}: {error}")
            else:
                self.is_history_deleted = True
        return version.evaluation or version.metrics


@contextmanager
def start_simulation(
    out: Reporter, site: StateDir, config: SimulationConfig, observer: TaskObserver | None = None
) -> Iterator[SimulationRun]:
    """Start a simulation's site and devices. The arguments are those of `simulated_site`."""
    with (
        simulated_site(out, site, config, observer) as (url, workers),
        BrokerConnection.connect(url) as connection,
    ):
        yield (run := SimulationRun(out, site, config, connection, workers))
    if run.is_history_deleted:
        remove_model_copies(site)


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


def _save_model(
    out: Reporter,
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


def _relative_to_cwd(file: Path) -> Path:
    """Return the path relative to the working directory if it is inside it."""
    return file.relative_to(Path.cwd()) if file.is_relative_to(Path.cwd()) else file
