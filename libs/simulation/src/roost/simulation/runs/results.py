"""Reading stored runs, which needs no server."""

import os
from contextlib import suppress
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from functools import cached_property
from pathlib import Path
from typing import Any

from numpy.typing import NDArray
from roost.client.errors import NotFound, UsageError
from roost.client.experiments import CurveRow
from roost.client.mqtt.broker_discovery import DEFAULT_STATE
from roost.client.results.record import ExperimentRecord
from roost.protocol.round.notices import DeviceFailure, Notice
from roost.protocol.round.objective import ExperimentResult
from roost.simulation.runs.locks import is_running
from roost.simulation.runs.record import (
    RECORD_FILE,
    RESULTS_FILE,
    SOURCES_FOLDER,
    read_metrics,
    read_record,
)
from roost.site.state_dir import StateDir
from roost.train.weights.model_files import read_model


@dataclass(frozen=True)
class Run:
    """A stored simulation run.

    Attributes:
        name: The run's name.
        status: `running`, `interrupted`, `finished` or `failed`.
        result: The final model's evaluation, or else the last training metrics.
        folder: The run's folder.
        settings: The settings that determine its result.
        history: The learning curve, with one row per round, as from `Experiment.rows`.
        script: The script that it ran, which also runs on real devices.
        verdict: The objective and the best version, as in an experiment's `state().result`. None
            if the run is unfinished or from an earlier release.
        notices: The experiment's notes and warnings.
        device_failures: The latest failure of each device and cause, newest first.
    """

    name: str
    status: str
    result: dict[str, float]
    folder: Path = field(repr=False)
    settings: dict[str, Any] = field(repr=False)
    history: list[CurveRow] = field(repr=False)
    script: Path = field(repr=False)
    verdict: ExperimentResult | None = field(default=None, repr=False)
    notices: tuple[Notice, ...] = field(default=(), repr=False)
    device_failures: tuple[DeviceFailure, ...] = field(default=(), repr=False)

    @property
    def model_file(self) -> Path:
        """The final model's file, for `fl.load`.

        Raises:
            NotFound: If the run has none.
        """
        if (name := read_record(self.folder).model) and (self.folder / name).exists():
            return self.folder / name
        reason = "it was saved elsewhere, or deleted to stay within ROOST_RUNS_GB"
        reason = reason if self.status == "finished" else f"its status is {self.status}"
        raise NotFound(f"run {self.name} has no final model: {reason}")

    def results(self) -> ExperimentRecord:
        """Return every metric by version, device and split, and any comparison with training alone.

        Raises:
            NotFound: If the run is unfinished, or another release stored it.
        """
        try:
            return ExperimentRecord.model_validate_json((self.folder / RESULTS_FILE).read_bytes())
        except (OSError, ValueError) as error:
            reason = "another release stored it, or the file is damaged; run it again"
            reason = reason if self.status == "finished" else f"its status is {self.status}"
            raise NotFound(f"cannot read {RESULTS_FILE} of run {self.name}: {reason}") from error

    @cached_property
    def model(self) -> dict[str, NDArray[Any]]:
        """The final model's tensors by name."""
        return read_model(self.model_file)


def state_folder(state: str | Path | None) -> Path:
    """Return the given state folder, or the one that the `roost` command uses."""
    return StateDir.at(state or os.environ.get("ROOST_STATE") or DEFAULT_STATE).root


def read_run(folder: Path) -> Run:
    """Read the run in a folder."""
    record = read_record(folder)
    status: str = record.status
    if status == "unfinished":
        status = "running" if is_running(folder) else "interrupted"
    script, history = folder / SOURCES_FOLDER / record.entry, read_metrics(folder)
    return Run(
        record.name,
        status,
        record.result,
        folder,
        record.settings,
        history,
        script,
        record.verdict,
        record.notices,
        record.device_failures,
    )


def load_runs(*names: str, state: str | Path | None = None) -> list[Run]:
    """Return stored runs, oldest first.

    Args:
        names: Names, or shell patterns such as `fedavg-*`. Without any, all runs are returned.
        state: The state folder, or None for ROOST_STATE or else `.roost`.

    Raises:
        NotFound: If a name matches no run.
    """
    root, stored = state_folder(state), []
    for pattern in ("runs/*", "try", "try/seed-*"):
        for file in root.glob(f"{pattern}/{RECORD_FILE}"):
            with suppress(UsageError):
                record = read_record(file.parent)
                stored.append((record.started, record.name, file.parent))
    for pattern in names:
        if not any(fnmatchcase(name, pattern) for _, name, _ in stored):
            raise NotFound(f"no run in {root} matches {pattern!r}; see `roost simulation list`")
    return [
        read_run(folder)
        for _, name, folder in sorted(stored)
        if any(fnmatchcase(name, pattern) for pattern in names or "*")
    ]
