"""The manager's CPU time with `roost.chassis.frozen.replace`, against `dataclasses.replace`.

Whole rounds vary by more than the difference, so one manager uses both functions at random.
"""

import dataclasses
import os
import random
import runpy
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path
from typing import Any

from roost.chassis import frozen

from benchmarks.large.cases import row
from benchmarks.scale.run import WORKLOADS, ask, stage

PARTICIPANTS = 2_000


def measure_manager(max_ratio: float) -> dict[str, Any]:
    """Run one round, and return the row that compares the two functions."""
    with (
        tempfile.TemporaryDirectory() as folder,
        stage(Path(folder), ("model_server", "coordinator")) as deployment,
    ):
        settings = {
            "ROOST_BROKER": deployment.url,
            "ROOST_STATE_DIR": f"{folder}/manager",
            "ROOST_WORKLOADS": str(WORKLOADS),
            "ROOST_LOG_LEVEL": "error",
        }
        command, pipe = [sys.executable, "-m", __name__], subprocess.PIPE
        env = {**os.environ, **settings}
        with (
            subprocess.Popen(command, env=env, stdin=pipe, stdout=pipe, text=True) as manager,
            deployment.fleet(PARTICIPANTS) as fleet,
        ):
            fleet.stdout.readline()
            deployment.prepare(PARTICIPANTS)
            ask(manager, "seconds")
            deployment.round(PARTICIPANTS)
            value, baseline = map(float, ask(manager, "seconds").split())
    name = f"copying frozen states; manager, {PARTICIPANTS:,} participants"
    return row(name, value, "s", ("`dataclasses.replace`", baseline), max_ratio=max_ratio)


def run_manager() -> None:
    """Run a manager that answers each input line with both estimates since the previous line."""
    functions, seconds = (frozen.replace, dataclasses.replace), [0.0, 0.0]
    rng = random.Random(0)

    def replace(state: Any, /, **changes: Any) -> Any:
        index, began = rng.getrandbits(1), time.thread_time()
        copy = functions[index](state, **changes)
        seconds[index] += time.thread_time() - began
        return copy

    def answer() -> None:
        began = 0.0
        for _ in sys.stdin:
            rest = time.process_time() - began - sum(seconds)
            print(*(rest + 2 * half for half in seconds), flush=True)
            began, seconds[:] = time.process_time(), [0.0, 0.0]
        os._exit(0)

    assert "roost.manager.core.changes" not in sys.modules, "it would keep the untimed function"
    frozen.replace = replace
    threading.Thread(target=answer, daemon=True).start()
    runpy.run_module("roost.manager", run_name="__main__")


if __name__ == "__main__":
    run_manager()
