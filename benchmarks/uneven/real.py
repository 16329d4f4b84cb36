"""Real services and five proplets, the last of them slow, with a script that paces its steps."""

import getpass
import math
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from roost.client import connect
from roost.client.demo import HYPERPARAMS, MOUNT
from roost.client.deployment import Roost
from roost.client.digits import Split, write_xy
from roost.modeling.architectures import accuracy
from roost.protocol.round.messages import RoundComplete
from roost.site.ports import free_port
from roost.site.state_dir import StateDir
from roost.supervisor.background import running_roost

from .virtual import SLOWER, STEP_S

SCALE: Final = 0.1
"""Real seconds per virtual second."""
_PROGRAM: Final = "paced"


@contextmanager
def site(shares: Sequence[Split]) -> Iterator[Roost]:
    """Run Roost with one proplet per partition."""
    with tempfile.TemporaryDirectory() as folder:
        state = StateDir.at(Path(folder))
        for number, share in enumerate(shares, 1):
            write_xy(state.mount(f"proplet-{number}", MOUNT), share)
        script = Path(__file__).with_name(f"{_PROGRAM}.py")
        allow = ["program", "allow", _PROGRAM, "--stay", "--no-sandbox", "--dataset", MOUNT]
        allow += ["--user", getpass.getuser(), "--state", folder, "--", sys.executable, str(script)]
        subprocess.run([sys.executable, "-m", "roost.cli", *allow], check=True, capture_output=True)
        options = ["--proplets", str(len(shares)), "--slow", str(SLOWER)]
        options += ["--port", str(free_port()), "--dashboard-port", "off"]
        with running_roost(state, *options) as up:
            up.ready(state)
            yield connect(state=folder)


def reach(
    roost: Roost, fields: Mapping[str, Any], test: Split, target: float, limit_s: float
) -> float:
    """Return the seconds to the target accuracy, or infinity if it is not reached.

    `work_s` and `limit_s` are virtual seconds.
    """
    # Exclude Python's startup time. The previous request may have killed the straggler's script.
    at_once = {**HYPERPARAMS, "epochs": 1, "step_s": 0}
    list(roost.rounds.watch(roost.rounds.start(program=_PROGRAM, hyperparams=at_once)))
    order = dict(fields)
    hyperparams = {**HYPERPARAMS, "epochs": order.pop("epochs", 1), "step_s": STEP_S * SCALE}
    if "work_s" in order:
        order["work_s"] *= SCALE
    order |= {"program": _PROGRAM, "hyperparams": hyperparams, "rounds": 10_000, "fresh": True}
    began, found = time.monotonic(), math.inf
    experiment = roost.experiments.submit({**order, "until": {"seconds": limit_s * SCALE}})
    for change in experiment.watch():
        if isinstance(change, RoundComplete) and change.model_topic and found == math.inf:
            took = time.monotonic() - began
            model = dict(roost.models.pull(change.model_topic, _PROGRAM))
            if accuracy(model, test.x, test.y) >= target:
                found = took
                experiment.stop()
    return found
