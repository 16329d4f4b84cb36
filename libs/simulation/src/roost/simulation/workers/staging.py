"""Conversion between a task's values and the files with which a local process runs it."""

import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, TypeAlias

from roost.proplet.guest import GuestOutcome
from roost.proplet.guest.output_capture import OnProgress
from roost.proplet.guest.process import WorkerLimits
from roost.proplet.runtimes.interface import RunRequest
from roost.simulation.file_sets import read_files, write_files
from roost.simulation.workers.interface import ClientResult, ClientTask, TaskControl
from roost.train.loaded_fork import LOAD_TIME_FILE
from roost.wire.message import MAX_SECONDS

_PROGRESS_INTERVAL_S: Final = 0.5

Execute: TypeAlias = Callable[[str, RunRequest, WorkerLimits, OnProgress], GuestOutcome]
"""A function that runs a device's staged task in some process."""


def run_staged(
    task: ClientTask, control: TaskControl, kept: Path, execute: Execute
) -> ClientResult:
    """Write a task's files into a new subfolder of its folder, run it, and collect its files.

    Args:
        task: The task.
        control: The caller's side of the task.
        kept: The processes' `ROOST_KEPT`, which holds the device's state during the task.
        execute: Runs the task.
    """
    folder, state = control.folder, kept / task.device
    while (folder / "in").exists():
        folder /= "again"
    write_files(folder / "in", task.inputs)
    write_files(state, task.state)
    run = RunRequest(
        task_id=task.task_id,
        attempt=1,
        args=task.args,
        env=task.env,
        inputs=folder / "in",
        out=folder / "out",
        stdout=folder / "stdout",
        mounts={},
        limits=task.limits,
        wall_s=task.limits.wall_s or MAX_SECONDS,
    )
    latest: dict[str, Any] = {}
    reported_at = time.monotonic()

    def on_progress(progress: dict[str, Any]) -> None:
        nonlocal latest
        latest = progress

    def report(_pid: int) -> None:
        nonlocal reported_at
        if time.monotonic() - reported_at >= _PROGRESS_INTERVAL_S:
            reported_at = time.monotonic()
            control.on_progress(latest)

    try:
        limits = WorkerLimits(run.wall_s, check=report, stopper=control.stopper)
        outcome = execute(task.device, run, limits, on_progress)
    finally:
        with suppress(FileNotFoundError):
            state.rename(folder / "state")
    outputs = read_files(run.out)
    if not outputs.keys() - {LOAD_TIME_FILE} and run.stdout.exists():
        outputs["stdout"] = run.stdout.read_bytes()
    return ClientResult(outcome, latest or None, outputs, read_files(folder / "state"))
