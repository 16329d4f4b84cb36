"""Federated training of a script on devices simulated on this machine."""

import shutil
import time
import warnings
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from roost.chassis.transfer.blobs import BlobFolder
from roost.checkpoints.attachments import has_attachments
from roost.checkpoints.model_file import map_file, map_model
from roost.client.errors import NotFound, RoostError, UsageError
from roost.client.experiments import Experiment
from roost.client.formatting.notices import NoticePrinter
from roost.client.model_download import save_model
from roost.client.model_storage import delete_model
from roost.client.models import find_version
from roost.client.mqtt.connection import BrokerConnection
from roost.client.requests.initial_model_creation import create_initial_model
from roost.client.results.record import ExperimentRecord
from roost.client.results.summary import format_comparison
from roost.client.training_requests import parse_request, prepare_experiment
from roost.client.version_download import temporary_download
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.protocol.round.improvement import stated_total
from roost.protocol.round.messages import (
    Evaluation,
    ExperimentStart,
    ExperimentStatus,
    ModelVersion,
    RoundComplete,
)
from roost.protocol.round.notices import Notice, NoticeCode, merge_notices
from roost.protocol.round.objective import DEFAULT_OBJECTIVES, ExperimentResult, metric_of
from roost.protocol.round.timeouts import default_timeout_s
from roost.simulation.config import BEST_FOLDER, MODEL_FOLDER, ROUND_S, SimulationConfig
from roost.simulation.custom_strategies import addresses_clients, fewest_updates
from roost.simulation.disk_usage import MAX_HISTORY_BYTES, disk_space_warning, remove_model_copies
from roost.simulation.isolation.change_watch import ChangeWatch
from roost.simulation.runs.record import RunJournal, merge_metrics, write_results
from roost.simulation.runs.settings import SIZED_SCHEDULE
from roost.simulation.simulated_site import Connect, TaskObserver, simulated_site
from roost.site.output_file import is_stream, open_output_file
from roost.site.reporting import Reporter, TransferDisplay
from roost.site.state_dir import StateDir
from roost.wire.notes import Note

_IMPORTS_ESTIMATOR = rb"\bsklearn\b[^#\n]*\b(linear_model|neural_network)\b"
_FETCH_S = 30.0
_DEADLINE_S = 86_400.0
_SAVE_INTERVAL_S = 5.0
_COMPARED_VERSIONS = 10


class SimulationRun:
    """A simulation whose site is running. Create it with `start_simulation`.

    Call `prepare`, run the request that it returns on `connection`, pass each outcome to
    `record_round`, and call `finish`.
    """

    def __init__(
        self,
        out: Reporter,
        site: StateDir,
        config: SimulationConfig,
        connection: BrokerConnection,
        connect: Connect,
        journal: RunJournal,
        watch: ChangeWatch | None = None,
    ) -> None:
        self._out, self._site, self._journal, self._watch = out, site, journal, watch
        self.config, self.connection, self.connect = config, connection, connect
        self.experiment = Experiment(config.experiment_id, connect)
        self.resumed_after, self._saved_at = 0, 0.0
        self._has_large_history = self.is_history_deleted = False

    def prepare(self) -> tuple[ExperimentStart, float]:
        """Create version 0, and return the experiment request and a round's timeout in seconds."""
        out, site, connection, simulation = self._out, self._site, self.connection, self.config
        connection.blobs, connection.scratch = BlobFolder(site.blobs), site.root
        connection.on_transfer = TransferDisplay(out)
        if (stored := self._journal.record.request) is not None:
            request = ExperimentStart.decode(stored.encode())
            self._journal.update()  # The record may have been given more rounds.
            self._plan_storage(find_version(connection, simulation.name, request.model_uri))
            with suppress(NotFound):
                state = self.experiment.state()
                self.resumed_after = state.rounds_completed
                if state.state is ExperimentStatus.COMPLETED and state.rounds < simulation.rounds:
                    self.experiment.resume(rounds=simulation.rounds)
            out.note(f"resuming run {self._journal.record.name} after round {self.resumed_after}")
            return request, request.timeout_s
        out.step(f"initializing the model with {simulation.script} …")
        script_warnings: list[str] = []
        may_be_small = self._journal.record.is_small is None
        first = create_initial_model(
            connection,
            simulation.name,
            simulation.image,
            simulation.proplets[:1],
            hyperparams=simulation.hyperparams,
            timeout_s=simulation.timeout_s,
            tell=script_warnings.append,
        )
        creator = simulation.proplets[:1]
        notices = [Notice.of(NoticeCode.SCRIPT, text, creator) for text in script_warnings]
        if warning := simulation.sources.left_out_warning:
            notices.append(Notice.of(NoticeCode.LEFT_OUT, warning))
        if may_be_small and not self._journal.record.is_small:
            notices += [Notice.of(NoticeCode.SCRIPT, text) for text in _memory_effects(simulation)]
        NoticePrinter(out.note).show(notices, creator)
        self._plan_storage(first)
        is_small = bool(self._journal.record.is_small)
        fields = _request_fields(simulation, first.topic, is_small=is_small)
        if not is_small and simulation.stay is None:
            sampled = "participants_per_round" in fields and "evaluate_every" not in fields
            out.line(
                f"{simulation.worker_count} at a time; the script starts afresh for each device "
                f"and round{', and only sampled devices evaluate' if sampled else ''}"
            )
        out.step("training …")
        timeout_s = simulation.round_s or max(ROUND_S, default_timeout_s(first.size))
        given = parse_request("experiment", {**fields, "timeout_s": timeout_s})
        request = prepare_experiment(connection, given, _FETCH_S, out.note)
        self._journal.update(request=request.encode().decode())
        return request.with_notices(merge_notices(request.notices, notices)), timeout_s

    def _plan_storage(self, first: ModelVersion) -> None:
        # With a large history, a run keeps only its final model, or its newest ones if it fails.
        self._has_large_history = first.size * (self.config.rounds + 1) > MAX_HISTORY_BYTES
        if not self._has_large_history:
            self.connection.blobs = BlobFolder()  # The stored version stays, so do not link to it.
        if warning := disk_space_warning(self._site, first.size, self.config.devices_per_round):
            self._out.note(warning)

    def record_round(self, complete: RoundComplete) -> bool:
        """Record a round's outcome. Return False if it precedes the resumption."""
        if time.monotonic() - self._saved_at > _SAVE_INTERVAL_S:
            self.save_metrics()
        if complete.measure_on is None and complete.model_topic is None:
            self._journal.update(status="failed")
        return int(complete.round_id.rpartition(":")[2].partition(".")[0]) > self.resumed_after

    def save_metrics(self) -> None:
        """Store the learning curve and notices so far, and whether the experiment has failed."""
        warnings.filterwarnings("ignore", ".* no longer retained", module=__name__)
        with suppress(NotFound):
            merge_metrics(self._site.root, self.experiment.rows())
            state = self.experiment.state()
            self._journal.update(notices=state.notices, device_failures=state.device_failures)
            if state.state is ExperimentStatus.FAILED:
                self._journal.update(status="failed")
        self._saved_at = time.monotonic()

    def save_results(self) -> ExperimentRecord:
        """Store and return the experiment's record, which the report needs."""
        record = self.experiment.results()
        write_results(self._site.root, record)
        return record

    def finish(self, topic: str) -> Evaluation:
        """Save the version at `topic`, and return its evaluation, or else its training metrics."""
        out, site, connection, simulation = self._out, self._site, self.connection, self.config
        version = find_version(connection, simulation.name, topic)
        self.save_metrics()
        if self._watch:  # The model may be saved among the watched files.
            try:
                self._watch.check(is_last=True)
            except RoostError:
                self._journal.update(status="failed")
                raise
        _save_model(out, connection, site, simulation, version)
        result = version.evaluation or version.metrics
        verdict = self.experiment.state().result or ExperimentResult()
        if verdict.note:
            out.note(verdict.note)
        self._save_best(verdict, version)
        record = self.save_results()
        for line in format_comparison(record) if simulation.trains_alone else ():
            out.line(line)
        if verdict.sizes_schedule and stated_total(simulation.hyperparams) is None:
            self._journal.update(settings={**self._journal.record.settings, SIZED_SCHEDULE: True})
        self._journal.update(
            status="finished", result=result, verdict=verdict, model=_model_name(simulation)
        )
        # Nothing confirms that the reader of a pipe has stored the model.
        is_piped = simulation.model and is_stream(Path(simulation.model))
        if self._has_large_history and not is_piped:
            try:
                delete_model(connection, simulation.name, None, _FETCH_S)
            except RoostError as error:
                out.note(Note.warning(f"earlier versions remain in {site.root}: {error}"))
            else:
                self.is_history_deleted = True
                self._journal.set_once(restart_reason="its versions were deleted to save space")
        return result

    def _save_best(self, verdict: ExperimentResult, last: ModelVersion) -> None:
        """Name the best version, and save it too if it is not the last one."""
        best, file = verdict.best, self._site.root / BEST_FOLDER / _model_name(self.config)
        remove_tree(file.parent)  # The run may have been given more rounds.
        if not (best and verdict.objective):
            return
        if best.topic != last.topic or verdict.objective not in DEFAULT_OBJECTIVES:
            score = f"{metric_of(verdict.objective)} {best.value:.4g}"
            self._out.line(f"best version: {best.topic}, {score}")
        if best.topic == last.topic:
            return
        try:
            version = find_version(self.connection, self.config.name, best.topic)
            with temporary_download(self.connection, version, _FETCH_S) as source:
                file.parent.mkdir()
                shutil.copyfile(source, file)
            how = f"Load the best one with `fl.load(model, {str(_relative_to_cwd(file))!r})`"
        except (RoostError, OSError) as error:
            how = f"The best one could not be saved: {error}"
        self._out.line(f"The model above is the last version, {last.topic}. {how}.")


@contextmanager
def start_simulation(
    out: Reporter,
    site: StateDir,
    config: SimulationConfig,
    journal: RunJournal,
    observer: TaskObserver | None = None,
) -> Iterator[SimulationRun]:
    """Start a simulation's site and devices. The arguments are those of `simulated_site`."""
    observer = observer or TaskObserver()
    with simulated_site(out, site, config, journal, observer) as connect, connect() as connection:
        run = SimulationRun(out, site, config, connection, connect, journal, observer.watch)
        try:
            yield run
        except BaseException as error:
            if (
                isinstance(error, RoostError)
                and error.details.get("code")
                and not run.resumed_after
            ):
                journal.update(status="failed")  # The coordinator rejected the request.
            with suppress(RoostError, OSError):
                run.save_metrics()
                if journal.record.status == "failed":
                    run.save_results()
            raise
    if journal.record.status == "finished":
        remove_tree(site.root / "undo")
    if run.is_history_deleted:
        remove_model_copies(site)


def _memory_effects(simulation: SimulationConfig) -> Iterator[str]:
    """Yield warnings about the results that would differ on a machine with more memory."""
    cause = f"{simulation.devices} processes do not fit in this machine's memory, so"
    if simulation.stay is None and simulation.sources.mention(rb"\brounds\("):
        yield (
            f"{cause} variables outside the loop, such as an optimizer, start afresh each round; "
            "pass --no-stay or --stay for the same result on every machine"
        )
    if simulation.devices_per_round < simulation.devices and simulation.evaluate_every is None:
        yield (
            f"{cause} only sampled devices evaluate; pass --evaluate-every for the same metrics on "
            "every machine"
        )


def _request_fields(simulation: SimulationConfig, model: str, *, is_small: bool) -> dict[str, Any]:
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
    if (fewest := fewest_updates(simulation)) > 1:
        fields["min_updates"] = min(fewest, simulation.devices_per_round)
    if simulation.round_s is None and not simulation.is_summed:
        fields["deadline_s"] = _DEADLINE_S
    if simulation.devices_per_round < simulation.devices:
        fields["participants_per_round"] = simulation.devices_per_round
        # All devices are cheap to ask, and the few sampled ones give a noisy result.
        if is_small and not addresses_clients(simulation):
            fields["evaluate_every"] = 1
        elif simulation.baselines:  # Pooled training is scored on the rows of all devices.
            fields["evaluate_every"] = max(1, simulation.rounds // _COMPARED_VERSIONS)
    if simulation.evaluate_every is not None:
        fields["evaluate_every"] = simulation.evaluate_every
    if simulation.trains_alone:
        fields["local_baselines"] = True
    if simulation.objective is not None:
        fields["objective"] = simulation.objective
    if simulation.update_type is not None:
        fields["update_type"] = simulation.update_type
    return {
        **fields,
        **simulation.strategy,
        "epsilon": simulation.epsilon,
        "work_s": simulation.work_s,
    }


def _model_name(simulation: SimulationConfig) -> str:
    return f"{simulation.name}.safetensors"


def _save_model(
    out: Reporter,
    connection: BrokerConnection,
    site: StateDir,
    simulation: SimulationConfig,
    version: ModelVersion,
) -> None:
    """Save the final model, by default also as a directory if it is a Hugging Face model."""
    own = site.root / _model_name(simulation)
    target = simulation.model or own
    path, folder = Path(target), None
    with temporary_download(connection, version, _FETCH_S) as file:
        try:
            if simulation.model and version.size <= MAX_HISTORY_BYTES:
                shutil.copyfile(file, own)  # The next run may overwrite the user's file.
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
    if not folder and simulation.sources.mention(_IMPORTS_ESTIMATOR):
        how += ".\nFit a scikit-learn estimator first, on any rows that include every class"
    out.result(
        {"event": "finished", "model": str(path), **({"directory": str(folder)} if folder else {})},
        f"\nThe model is in {shown}. Load it in your script with {how}.",
    )


def _relative_to_cwd(file: Path) -> Path:
    """Return the path relative to the working directory if it is inside it."""
    return file.relative_to(Path.cwd()) if file.is_relative_to(Path.cwd()) else file
