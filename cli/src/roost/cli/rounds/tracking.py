"""Live experiment tracking: writing a learning curve to TensorBoard and MLflow as rounds end."""

import os
import threading
import time
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

import click
from roost.cli.options import combine_options
from roost.cli.output import CommandOutput
from roost.client.curve_export import (
    CurveWriter,
    MlflowWriter,
    RunStatus,
    TensorBoardWriter,
    require_mlflow,
    require_tensorboard,
)
from roost.client.errors import NotFound, RoostError
from roost.client.experiments import CurveRow, Experiment
from roost.client.mlflow_destination import check_destination, describe_destination
from roost.client.mqtt.connection import BrokerConnection

_DELAY_S: Final = 1.0
"""The delay after a round, which batches fast rounds and lets its evaluation reach the index."""
_MLFLOW_DEFAULTS: Final = {
    "MLFLOW_HTTP_REQUEST_MAX_RETRIES": "1",  # By default, a wrong URL fails only after minutes.
    "MLFLOW_HTTP_REQUEST_TIMEOUT": "20",
    "MLFLOW_SUPPRESS_PRINTING_URL_TO_STDOUT": "true",  # It would corrupt the output of --json.
    "MLFLOW_DISABLE_TELEMETRY": "true",
}

tracking_options = combine_options(
    click.option(
        "--tensorboard",
        type=click.Path(path_type=Path, file_okay=False),
        metavar="DIR",
        help="Write the learning curve to a subfolder of DIR for TensorBoard, as rounds end.",
    ),
    click.option(
        "--mlflow",
        metavar="URL",
        help="Write the learning curve to this MLflow server, or to a database in this folder, as "
        "rounds end.",
    ),
)


class LiveCurve:
    """A background writer of an experiment's curve. A failing destination never stops training.

    Args:
        out: Receives warnings.
        writers: The destinations. Without any, it does nothing.
        read_rows: Returns the curve so far.

    Attributes:
        status: The status with which the run ends, unless an exception ends it.
    """

    def __init__(
        self,
        out: CommandOutput,
        writers: Sequence[CurveWriter] = (),
        read_rows: Callable[[], Sequence[CurveRow]] = tuple,
    ) -> None:
        self.status: RunStatus = "FINISHED"
        self._out, self._writers, self._read_rows = out, writers, read_rows
        self._changed, self._closed = threading.Event(), threading.Event()
        self._failing = set[object]()
        self._thread = threading.Thread(target=self._run, name="tracking", daemon=True)
        if writers:
            self._thread.start()

    def refresh(self) -> None:
        """Write the curve's new points soon. Call this whenever a round ends."""
        self._changed.set()

    def close(self) -> None:
        """Write the remaining points, and end the runs."""
        if not self._writers:
            return
        self._closed.set()
        self._changed.set()
        self._thread.join()
        self._failing.clear()  # Repeat the warnings, because this is the last attempt.
        self._write()
        for writer in self._writers:
            with self._warn_on_failure(writer):
                writer.close(self.status)

    def _run(self) -> None:
        while self._changed.wait() and not self._closed.wait(_DELAY_S):
            self._changed.clear()
            self._write()
            if self._closed.is_set():
                return

    def _write(self) -> None:
        with self._warn_on_failure(self):
            rows = self._read_rows()
            for writer in self._writers:
                with self._warn_on_failure(writer):
                    writer.write(rows, time.time())

    @contextmanager
    def _warn_on_failure(self, source: object) -> Iterator[None]:
        """Report an error as a warning, once for each source until it works again."""
        try:
            yield
        except NotFound:  # The experiment never started.
            pass
        except (RoostError, OSError) as error:
            if source not in self._failing:
                self._failing.add(source)
                self._out.warn(f"the learning curve is not up to date: {error}")
        else:
            self._failing.discard(source)


@dataclass(frozen=True)
class TrackingTargets:
    """The values of `--tensorboard` and `--mlflow`.

    Attributes:
        tensorboard: The folder that gets a subfolder for each run, or None.
        mlflow: The MLflow server or folder, or None.
        run_name: The run's name, or None for the experiment's id.

    Raises:
        UsageError: If a destination's package is not installed.
    """

    tensorboard: Path | None = None
    mlflow: str | None = None
    run_name: str | None = None

    def __post_init__(self) -> None:
        """Check that the packages are installed, before anything starts."""
        if self.tensorboard is not None:
            require_tensorboard()
        if self.mlflow is not None:
            check_destination(self.mlflow)
            require_mlflow()

    @contextmanager
    def open(
        self,
        out: CommandOutput,
        site: str | Callable[[], AbstractContextManager[BrokerConnection]],
        experiment_id: str,
        settings: Mapping[str, object],
    ) -> Iterator[LiveCurve]:
        """Track an experiment during the block, given a broker's URL or a function that connects.

        Raises:
            UsageError: If a destination cannot be opened.
        """
        name, writers = self.run_name or experiment_id, list[CurveWriter]()
        if self.tensorboard is not None:
            writers.append(TensorBoardWriter(self.tensorboard / name))
            out.note(f"TensorBoard run: {self.tensorboard / name}")
        if self.mlflow is not None:
            for variable, value in _MLFLOW_DEFAULTS.items():
                os.environ.setdefault(variable, value)
            writers.append(run := MlflowWriter(name, settings, self.mlflow))
            out.note(f"MLflow run: {name} ({run.run_id}) at {describe_destination(self.mlflow)}")
        if writers:  # Those rounds were written while they were retained.
            warnings.filterwarnings("ignore", ".* no longer retained")
        connect = partial(BrokerConnection.connect, site) if isinstance(site, str) else site
        experiment = Experiment(experiment_id, connect)
        curve = LiveCurve(out, writers, experiment.rows)
        try:
            yield curve
        except BaseException as error:
            curve.status = "FAILED" if isinstance(error, Exception) else "KILLED"
            raise
        finally:
            curve.close()
