"""`simulate`: federated training on simulated devices, from Python."""

import json
import os
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from roost.client.errors import UsageError
from roost.client.formatting.notices import NoticePrinter
from roost.client.training_requests import DEFAULT_ROUNDS
from roost.coordinator.core.strategies import Strategy
from roost.protocol.round.messages import MAX_PARTICIPANTS, RoundComplete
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
from roost.simulation.runner import start_simulation
from roost.simulation.runs.locks import lock_run
from roost.simulation.runs.results import Run, read_run, state_folder
from roost.simulation.runs.store import RunStore, generate_name
from roost.simulation.seeds import seeded_simulations
from roost.simulation.session_state import changed_constants
from roost.simulation.summary import format_arguments, summarize
from roost.simulation.training import train_rounds
from roost.site.state_dir import StateDir
from roost.wire.notes import Note, NoteLike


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
    baselines: bool = False,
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
        baselines: Whether to compare with pooled training and with training alone. `compare`
            shows the result, which is in `results().pooled_baseline` of the run.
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
        out.note(Note.warning(warning))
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
        baselines=baselines,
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
                    run.finish(train_rounds(run, out.note, on_round))
            except KeyboardInterrupt:
                out.note(f"interrupted; to resume, repeat the call with name={name!r}")
                raise
        else:
            NoticePrinter(out.note, warnings_only=True).show(
                journal.record.notices, config.proplets
            )
        lines = summarize(out, folder, config, journal, format_arguments)
        if baselines:
            out.note("\n".join(lines))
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


class _NoteReporter:
    """A `Reporter` that prints only notes and warnings, each once, to standard error."""

    as_json = shows_status = False

    def __init__(self) -> None:
        self._seen = set[str]()

    def note(self, note: NoteLike) -> None:
        text = str(note)
        if (pattern := re.sub(r"(?<![\w-])[\d.]+", "0", text)) not in self._seen:
            self._seen.add(pattern)
            sys.stderr.write(f"{text.replace('--isolate', 'isolate=True')}\n")

    def line(self, text: str = "") -> None:
        """Ignore progress."""

    def result(self, value: Mapping[str, object], text: str | None = None) -> None:
        """Ignore a result, since the run holds it."""

    status = step = line
