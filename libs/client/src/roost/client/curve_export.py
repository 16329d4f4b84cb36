"""Exporting an experiment's learning curve to CSV, TensorBoard and MLflow."""

import io
import os
import re
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from importlib.util import find_spec
from pathlib import Path
from typing import BinaryIO, Literal, TypeAlias

from roost.chassis.csv_output import write_rows
from roost.client.errors import UsageError
from roost.client.experiments import CURVE_COLUMNS, CurveRow, unused_name
from roost.client.mlflow_destination import experiment_name, hide_credentials, tracking_uri

RunStatus: TypeAlias = Literal["FINISHED", "FAILED", "KILLED"]
_Point: TypeAlias = tuple[int, str, float]
_BATCH_SIZE = 500
"""The number of metrics per request. MLflow accepts at most 1,000."""
_MAX_NAME = 240
"""MLflow accepts 250 characters, which leaves room for a suffix."""
_NON_METRIC_COLUMNS = ("round", "outcome", "model")
_FORBIDDEN_CHARACTERS = re.compile(r"[^\w ./-]" if os.name == "nt" else r"[^\w .:/-]")
"""Characters that MLflow forbids in metric names, which training scripts choose freely."""


def write_csv(rows: Sequence[CurveRow], out: BinaryIO) -> None:
    """Write one UTF-8 CSV row per round, leaving missing metrics empty."""
    names = dict.fromkeys([*CURVE_COLUMNS, *(name for row in rows for name in row)])
    text = io.TextIOWrapper(out, encoding="utf-8", newline="", write_through=True)
    write_rows(text, [names, *(map(row.get, names) for row in rows)])
    text.detach()


class _DistinctNames:
    """A one-to-one mapping to the names that a destination accepts."""

    def __init__(self, make_valid: Callable[[str], str]) -> None:
        self._make_valid = make_valid
        self._assigned: dict[str, str] = {}

    def assign(self, names: Iterable[str]) -> Mapping[str, str]:
        """Extend the mapping, in which valid names take precedence, and return it."""
        new = set(names) - self._assigned.keys()
        for name in sorted(new, key=lambda name: (self._make_valid(name) != name, name)):
            self._assigned[name] = unused_name(self._make_valid(name), self._assigned.values())
        return self._assigned


class CurveWriter(ABC):
    """A destination for a learning curve that is still growing."""

    def __init__(self, make_valid: Callable[[str], str] = str) -> None:
        self._names = _DistinctNames(make_valid)
        self._written: dict[int, set[str]] = {}

    def write(self, rows: Sequence[CurveRow], at: float) -> None:
        """Write the metrics that are new since the last call, using the round number as the step.

        Args:
            rows: The whole curve so far. A round's evaluation may be added after its other metrics.
            at: The Unix time to log for the new metrics.

        Raises:
            UsageError: If the destination fails. The next call retries the remaining metrics.
        """
        points = [p for p in _iter_metrics(rows) if p[1] not in self._written.get(p[0], ())]
        names = self._names.assign(name for _, name, _ in points)
        for start in range(0, len(points), _BATCH_SIZE):
            batch = points[start : start + _BATCH_SIZE]
            self._write_points([(step, names[name], value) for step, name, value in batch], at)
            for step, name, _ in batch:
                self._written.setdefault(step, set()).add(name)
        first = int(rows[0]["round"] or 0) if rows else 0
        self._written = {step: names for step, names in self._written.items() if step >= first}

    @abstractmethod
    def _write_points(self, points: Sequence[_Point], at: float) -> None: ...

    @abstractmethod
    def close(self, status: RunStatus = "FINISHED") -> None:
        """Finish the run.

        Raises:
            UsageError: If the destination fails.
        """


class TensorBoardWriter(CurveWriter):
    """A writer of TensorBoard event files.

    Raises:
        UsageError: If tensorboardX is not installed, or the folder is not writable.
    """

    def __init__(self, folder: Path) -> None:
        super().__init__(_tensorboard_name)
        require_tensorboard()
        from tensorboardX import SummaryWriter  # noqa: PLC0415 - an extra

        try:
            self._writer = SummaryWriter(str(folder), flush_secs=1)
        except OSError as error:
            raise UsageError(f"cannot write {folder}: {error.strerror}") from error

    def _write_points(self, points: Sequence[_Point], at: float) -> None:
        for step, name, value in points:
            self._writer.add_scalar(name, value, step, at)

    def close(self, status: RunStatus = "FINISHED") -> None:  # noqa: ARG002 - it has no status
        """Flush and close the event file."""
        self._writer.close()


class MlflowWriter(CurveWriter):
    """A writer of one MLflow run, in the experiment `MLFLOW_EXPERIMENT_NAME` or `roost`.

    Args:
        name: The name of the run.
        settings: The hyperparameters.
        where: The tracking server's URL, or a folder for MLflow's database.

    Attributes:
        run_id: The run's ID.

    Raises:
        UsageError: If MLflow is not installed or rejects the run.
    """

    def __init__(self, name: str, settings: Mapping[str, object], where: str) -> None:
        super().__init__(_mlflow_name)
        require_mlflow()
        from mlflow import MlflowClient  # noqa: PLC0415 - an extra
        from mlflow.entities import Param  # noqa: PLC0415

        self._where, title = hide_credentials(where), experiment_name()
        with self._converting_errors():
            self._client = client = MlflowClient(tracking_uri=tracking_uri(where))
            existing = client.get_experiment_by_name(title)
            experiment = existing.experiment_id if existing else client.create_experiment(title)
            self.run_id = str(client.create_run(experiment, run_name=name).info.run_id)
            keys = _DistinctNames(_mlflow_name).assign(settings)
            params = [Param(keys[key], str(value)) for key, value in settings.items()]
            client.log_batch(self.run_id, params=params)

    def _write_points(self, points: Sequence[_Point], at: float) -> None:
        from mlflow.entities import Metric  # noqa: PLC0415 - an extra

        metrics = [Metric(name, value, int(at * 1000), step) for step, name, value in points]
        with self._converting_errors():
            self._client.log_batch(self.run_id, metrics=metrics)

    def close(self, status: RunStatus = "FINISHED") -> None:
        """Mark the run as ended."""
        with self._converting_errors():
            self._client.set_terminated(self.run_id, status)

    @contextmanager
    def _converting_errors(self) -> Iterator[None]:
        from mlflow.exceptions import MlflowException  # noqa: PLC0415 - an extra

        try:
            yield
        except ImportError as error:  # mlflow-skinny supports only tracking servers.
            raise UsageError(
                f"exporting to {self._where} requires the full MLflow package: pip install mlflow"
            ) from error
        except (MlflowException, OSError) as error:
            raise UsageError(f"MLflow at {self._where} rejected the run: {error}") from error


def require_tensorboard() -> None:
    """Check that tensorboardX is installed, without importing it.

    Raises:
        UsageError: If it is not.
    """
    if find_spec("tensorboardX") is None:
        raise UsageError("exporting to TensorBoard requires tensorboardX: pip install tensorboardX")


def require_mlflow() -> None:
    """Check that MLflow is installed, without importing it.

    Raises:
        UsageError: If it is not.
    """
    if find_spec("mlflow") is None:
        raise UsageError("exporting to MLflow requires the mlflow package: pip install mlflow")


def export_to_tensorboard(rows: Sequence[CurveRow], folder: Path) -> None:
    """Write TensorBoard event files, using the round number as the step.

    Raises:
        UsageError: If tensorboardX is not installed, or the folder is not writable.
    """
    with closing(TensorBoardWriter(folder)) as writer:
        writer.write(rows, time.time())


def export_to_mlflow(
    rows: Sequence[CurveRow], name: str, settings: Mapping[str, object], where: str, at: float
) -> str:
    """Log an experiment as an MLflow run and return the run's ID.

    Args:
        rows: The learning curve.
        name: The name of the run.
        settings: The hyperparameters.
        where: The tracking server's URL, or a folder for MLflow's database.
        at: The Unix time to log for all metrics, since no message records when a round ended.

    Raises:
        UsageError: If MLflow is not installed or rejects the run.
    """
    writer = MlflowWriter(name, settings, where)
    writer.write(rows, at)
    writer.close()
    return writer.run_id


def _mlflow_name(name: str) -> str:
    """Return a name that MLflow accepts: a normalized relative path of allowed characters."""
    parts = _FORBIDDEN_CHARACTERS.sub("_", name[:_MAX_NAME]).split("/")
    return "/".join(re.sub(r"^\.\.|^\.?$", "_", part) for part in parts)[:_MAX_NAME].rstrip("/")


def _tensorboard_name(name: str) -> str:
    """Return a name that tensorboardX writes unchanged."""
    return re.sub(r"[^-/\w.]", "_", name).lstrip("/") or "_"


def _iter_metrics(rows: Sequence[CurveRow]) -> Iterator[_Point]:
    """Yield (round, name, value) for every plottable metric."""
    for row in rows:
        step = int(row["round"] or 0)
        for name, value in row.items():
            if name not in _NON_METRIC_COLUMNS and isinstance(value, int | float):
                yield step, name, float(value)
