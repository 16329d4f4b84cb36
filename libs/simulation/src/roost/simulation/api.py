"""`simulate`: federated training on simulated devices, from Python."""

import json
import os
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

from roost.client.errors import RoostError, UsageError
from roost.client.formatting.notices import NoticePrinter, format_failure
from roost.client.state.watch import experiment_changes, subscribe_experiment
from roost.client.training_requests import DEFAULT_ROUNDS, publish_request
from roost.coordinator.core.strategies import Strategy
from roost.protocol.round.messages import MAX_PARTICIPANTS, ExperimentStatus, RoundComplete
from roost.simulation.config import (
    DEFAULT_DEVICES,
    MAX_ROUNDS,
    MAX_WORKERS,
    RayCluster,
    SimulationConfig,
)
from roost.simulation.custom_strategies import resolve_strategy
from roost.simulation.function_script import function_sources
from roost.simulation.program_sources import read_program
from roost.simulation.python_interpreter import ScriptInterpreter
from roost.simulation.round_failures import explain_failure
from roost.simulation.runner import SimulationRun, start_simulation
from roost.simulation.runs.locks import lock_run
from roost.simulation.runs.results import Run, read_run, state_folder
from roost.simulation.runs.store import RunStore, generate_name
from roost.simulation.seeds import seeded_simulations
from roost.simulation.session_state import changed_constants
from roost.site.state_dir import StateDir

_ANSWER_S: Final = 60.0


def simulate(  # noqa: PLR0913 - one for each option of `roost try`
    program: str | os.PathLike[str] | Callable[[], object],
    *,
    devices: int = DEFAULT_DEVICES,
    rounds: int = DEFAULT_ROUNDS,
    per_round: int | None = None,
    hyperparams: Mapping[str, Any] | None = None,
    strategy: str | Strategy | type[Strategy] | None = None,
    seed: int | None = None,
    evaluate_every: int | None = None,
    objective: str | None = None,
    local_baselines: bool = False,
    update_type: str | None = None,
    epsilon: float | None = None,
    args: Sequence[str] = (),
    name: str | None = None,
    workers: int | None = None,
    ray: str | None = None,
    worker_cpus: int | None = None,
    worker_gpus: float | None = None,
    isolate: bool = False,
    timeout_s: float | None = None,
    state: str | Path | None = None,
    on_round: Callable[[RoundComplete], None] | None = None,
) -> Run:
    """Train on simulated devices, and return the run with its history and its model.

    Args:
        program: A training script, notebook or project, or a function that does what a script
            would. It starts afresh for each device and round.
        devices: The number of devices.
        rounds: The number of rounds.
        per_round: The number of devices sampled per round, or None for all.
        hyperparams: The values of `fl.settings`.
        strategy: A name such as `fedavgm:momentum=0.5`, a class, an instance, or None for FedAvg.
        seed: The seed of the initial model, the script's random numbers and client sampling.
        evaluate_every: The number of rounds between evaluations on all devices. With None, each
            round's devices evaluate the previous round's model.
        objective: The metric that ranks versions, such as `max:f1`, or None for the script's.
        local_baselines: Whether each device then trains alone; see `results().sites` of the run.
        update_type: The encoding of updates, such as `I8`, `topk:0.05` or `sum`.
        epsilon: The differential privacy budget, or None to train without noise.
        args: The script's command-line arguments.
        name: The run's name. If a run has this name, it is resumed, or returned if it has finished.
            With more `rounds` than before, a finished run continues.
        workers: The number of devices that run concurrently, or None for one per processor.
        ray: The address of a Ray cluster to run the workers on, or None for this machine.
        worker_cpus: The CPUs and compute threads of each Ray worker, or None as in a local run.
        worker_gpus: The GPUs of each Ray worker, such as 1 or 0.25, or None for no GPU.
        isolate: Whether every task gets a fresh process, even with a function or `@fl.cache`.
        timeout_s: The timeout of a round in seconds, or None for at least an hour.
        state: The state folder, or None for ROOST_STATE or else `.roost`.
        on_round: Called with the outcome of each training round.

    Raises:
        UsageError: If an argument is invalid, or the named run has other code or settings.
        RoostError: If training fails. The message includes the script's own error.
    """
    if os.name == "nt":
        raise UsageError("simulated devices need Linux or macOS: run Python in WSL")
    if "ROOST_TASK" in os.environ:
        raise UsageError(
            "simulate() was called by the code that is being simulated; pass it a function, and "
            'put the call under `if __name__ == "__main__":` if other code imports this file'
        )
    _check_counts(MAX_PARTICIPANTS, devices=devices, per_round=per_round)
    _check_counts(MAX_ROUNDS, rounds=rounds, evaluate_every=evaluate_every)
    _check_counts(MAX_WORKERS, workers=workers, worker_cpus=worker_cpus)
    if isinstance(args, str):
        raise UsageError(f"args must be a list, such as {args.split()}, got {args!r}")
    out = _NoteReporter()
    script, sources = (
        function_sources(program)
        if callable(program)
        else (program, read_program(Path(program), out.note))
    )
    for warning in changed_constants(sources.files) if callable(program) else ():
        out.note(f"warning: {warning}")
    strategy_fields, strategy_sources = resolve_strategy(strategy)
    path = os.pathsep.join(os.path.abspath(folder) for folder in sys.path)  # noqa: PTH100 - of text
    config = SimulationConfig(
        Path(script),
        tuple(map(str, args)),
        ScriptInterpreter(sys.executable, {"PYTHONPATH": path} if callable(program) else {}),
        devices,
        rounds,
        _to_json({**(hyperparams or {}), **({} if seed is None else {"seed": seed})}),
        round_s=timeout_s,
        strategy=strategy_fields,
        strategy_sources=strategy_sources,
        per_round=per_round,
        update_type=update_type,
        epsilon=epsilon,
        workers=workers,
        stay=False,
        evaluate_every=evaluate_every,
        objective=objective,
        local_baselines=local_baselines or None,
        sources=sources,
        isolate=isolate,
        cluster=RayCluster.from_options(ray, worker_cpus, worker_gpus),
        is_function=callable(program),
        shares_imports=not (isolate or ray),
    )
    for line in config.describe_arguments():
        out.note(line)
    if seed is not None:
        (config,) = seeded_simulations(config, 1).values()
    name = generate_name(config) if name is None else name
    store = RunStore(state_folder(state), out.note)
    with lock_run(folder := store.folder(name)):
        journal = store.open(folder, name, config, resume=True)
        if journal.record.status != "finished":
            journal.set_once(is_small=False)  # Results must not depend on this machine's memory.
            try:
                with start_simulation(out, StateDir(folder), config, journal) as run:
                    run.finish(_train(run, out.note, on_round))
            except KeyboardInterrupt:
                out.note(f"interrupted; to resume, repeat the call with name={name!r}")
                raise
        else:
            NoticePrinter(out.note, warnings_only=True).show(
                journal.record.notices, config.proplets
            )
        return read_run(folder)


def _check_counts(limit: int, **counts: int | None) -> None:
    for name, value in counts.items():
        if value is not None and (type(value) is not int or not 1 <= value <= limit):
            raise UsageError(f"{name} must be an int from 1 to {limit:,}, got {value!r}")


def _to_json(hyperparams: dict[str, Any]) -> dict[str, Any]:
    """Convert hyperparameters, which may be NumPy values, to JSON values."""
    try:
        text = json.dumps(hyperparams, allow_nan=False, default=lambda value: value.tolist())
    except (AttributeError, TypeError, ValueError):
        raise UsageError(f"hyperparams must be JSON values, got {hyperparams!r:.200}") from None
    return dict(json.loads(text))


def _train(
    run: SimulationRun,
    note: Callable[[str], None],
    on_round: Callable[[RoundComplete], None] | None,
) -> str:
    """Run the rounds, report their warnings, and return the final model's topic."""
    connection, config = run.connection, run.config
    request, _ = run.prepare()
    notices = NoticePrinter(note, request.notices, warnings_only=True)
    subscribe_experiment(connection, request.experiment_id)
    start, end = partial(publish_request, connection, request), None
    for change in experiment_changes(
        connection, request.experiment_id, _ANSWER_S, order=start, tell=note
    ):
        if not isinstance(change, RoundComplete):
            notices.show_experiment(end := change)
        elif run.record_round(change) and change.measure_on is None:
            notices.show(change.notices, change.verdicts)
            faults = [format_failure(failure) for failure in change.device_failures]
            if change.model_topic is None:
                summary = "; ".join(
                    [f"round {change.round_id} failed: {change.message}", *faults[:3]]
                )
                raise RoostError(explain_failure(connection, config, change)[0] or summary)
            for text in faults:
                note(f"warning: {text}")
            if on_round is not None:
                on_round(change)
    assert end is not None
    if end.state is not ExperimentStatus.COMPLETED or end.model_topic is None:
        raise RoostError(f"the experiment ended early: {end.message or end.state}")
    return end.model_topic


class _NoteReporter:
    """A `Reporter` that prints only notes and warnings, each once, to standard error."""

    as_json = shows_status = False

    def __init__(self) -> None:
        self._seen = set[str]()

    def note(self, text: str) -> None:
        if (pattern := re.sub(r"(?<![\w-])[\d.]+", "0", text)) not in self._seen:
            self._seen.add(pattern)
            sys.stderr.write(f"{text.replace('--isolate', 'isolate=True')}\n")

    def line(self, text: str = "") -> None:
        """Ignore progress."""

    def result(self, value: Mapping[str, object], text: str | None = None) -> None:
        """Ignore a result, since the run holds it."""

    status = step = line
