"""What `roost try` does: a script learns on several devices that this machine plays."""

import os
import re
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from roost.cli.background import running_roost
from roost.cli.errors import CliError, UsageProblem
from roost.cli.follow import ExperimentTeller
from roost.cli.output import Output, saving
from roost.cli.ports import free_port
from roost.cli.programs import allow
from roost.cli.progress import complete_text, share_text
from roost.cli.script_python import ScriptPython
from roost.cli.state import StateDir
from roost.cli.warned import Warned
from roost.cli.written import shared_folders, tell_written, written_folders
from roost.client.connection import Wire
from roost.client.faults import still_ran, task_fault
from roost.client.first_version import make_first_version
from roost.client.orders import Fields, decode_order, with_epsilon, with_work
from roost.client.retained import model_index, states_of
from roost.proplet.guest.folders import remove
from roost.proplet.runtimes.program.entries import Entry
from roost.proplet.runtimes.program.identity import login_name
from roost.protocol.round.messages import Evaluation, ExperimentStart, RoundComplete
from roost.protocol.task.state import TaskState, TaskStatus
from roost.train.printing import PRINTED
from roost.wire.ids import derive

_FETCH_S = 30.0
#: More than a machine has: the script shall fail here as it would by hand.
_MEMORY_MB = 2**30
_WINDOWS = ("DISPLAY", "WAYLAND_DISPLAY")


@dataclass(frozen=True)
class Trial:
    """What to try.

    Attributes:
        script: the training script.
        args: its arguments.
        python: what runs it.
        devices: how many devices there are.
        rounds: how many rounds they learn.
        hyperparams: for the script, as `fl.settings`.
        round_s: how long a round may take.
        model: file that gets the last model; None: beside the logs.
        broker: `auto`, `embedded` or `mosquitto`.
        strategy: fields of the order that say how to average.
        per_round: how many devices learn in each round; None: all.
        update_type: how updates travel.
        epsilon: how much the model may tell of one row; None: there is no noise.
        work_s: each device takes the steps that fit so many seconds; None: the script decides.
        slow: how many times slower the last device plays to be.
    """

    script: Path
    args: tuple[str, ...]
    python: ScriptPython
    devices: int
    rounds: int
    hyperparams: Mapping[str, Any] = field(default_factory=dict)
    round_s: float = 3600.0
    model: Path | None = None
    broker: str = "auto"
    strategy: Fields = field(default_factory=dict)
    per_round: int | None = None
    update_type: str | None = None
    epsilon: float | None = None
    work_s: float | None = None
    slow: float | None = None

    @property
    def learning(self) -> int:
        """How many devices learn in a round."""
        return min(self.per_round or self.devices, self.devices)

    @property
    def name(self) -> str:
        """The script's name, as model and program have it."""
        name = re.sub(r"[^A-Za-z0-9_-]+", "-", self.script.stem).strip("-_")
        return name[:48] or "script"

    @property
    def image(self) -> str:
        """What tasks call it."""
        return f"program:{self.name}"

    @property
    def proplets(self) -> list[str]:
        """The devices' ids."""
        return [f"proplet-{n}" for n in range(1, self.devices + 1)]


def run_trial(out: Output, site: StateDir, trial: Trial) -> int:
    """Run a script on all devices, from its first model to the last round.

    Args:
        out: where to tell.
        site: a folder for this trial alone; what an earlier one left there goes.
        trial: what to try.

    Returns:
        0; all failures are raised.

    Raises:
        CliError: something did not work; the message says what, with the script's own error.
    """
    if (pid := site.running_pid()) is not None:
        raise UsageProblem(
            f"another `roost try` runs on {site.root} (pid {pid}): wait for its end, or give this "
            "one a folder of its own with --state"
        )
    remove(site.root)
    _allow(site, trial)
    options = ["--proplets", str(trial.devices), "--broker", trial.broker]
    options += ["--dashboard-port", "off", "--forked"]
    options += ["--slow", str(trial.slow)] if trial.slow else []
    # A plot's window, one for each device and round, would wait for a person.
    shell = {name: value for name, value in os.environ.items() if name not in _WINDOWS}
    out.line(f"{trial.script} on {trial.devices} devices (logs in {site.logs})")
    out.step(f"starting {trial.devices} devices …")
    with running_roost(site, "--port", str(free_port()), *options, env=shell) as roost:
        roost.ready(site)
        instance = site.read_instance()
        assert instance is not None
        began = time.time()
        try:
            with Wire.connect(instance.broker) as wire:
                return _learn(out, wire, site, trial)
        finally:
            tell_written(out, site, trial.name, trial.proplets, began)


def _allow(site: StateDir, trial: Trial) -> None:
    """Let the devices run the script as it runs by hand, but for what it changes.

    Each device changes files of its own: all of them save the same `best.pt`.
    """
    folder, beside, kept = Path.cwd(), trial.script.absolute().parent, site.root / "kept"
    kept.mkdir(parents=True)
    entry = Entry(
        command=(
            str(Path(trial.python.path).absolute()),
            *("-m", "roost.train", str(trial.script.absolute()), *trial.args),
        ),
        folder=str(folder),
        env={
            "ROOST_KEPT": str(kept),
            # Sets of texts have the same order each time, and so has a vocabulary made of them.
            "PYTHONHASHSEED": os.environ.get("PYTHONHASHSEED", "0"),
            **trial.python.env,
        },
        write=(str(site.root), *map(str, shared_folders(Path.home(), os.environ, folder))),
        overlay=tuple(map(str, {folder, beside, Path.home(), *written_folders()})),
        memory_mb=_MEMORY_MB,
        user=login_name(),
        stay=True,
        unconfined=True,
    )
    allow(site.programs, trial.name, entry)


def _order(trial: Trial, model: str) -> Fields:
    """What all devices learn, from this model on."""
    fields = {
        "experiment_id": "try",  # the same each time, for the same random numbers
        "rounds": trial.rounds,
        "model_uri": model,
        "task_wasm_image": trial.image,
        "participants": list(trial.proplets),
        "hyperparams": dict(trial.hyperparams),
        "k_of_n": trial.learning,
        "on_timeout": "aggregate",  # a device that fails costs its own update alone
        "timeout_s": trial.round_s,
    }
    if trial.learning < trial.devices:
        # The few that learn next would say more of themselves than of the version.
        fields |= {"participants_per_round": trial.learning, "evaluate_every": 1}
    if trial.update_type is not None:
        fields["update_type"] = trial.update_type
    return {**fields, **trial.strategy, "epsilon": trial.epsilon, "work_s": trial.work_s}


def _learn(out: Output, wire: Wire, site: StateDir, trial: Trial) -> int:
    """Make version 0, run the rounds, and save the last version."""
    out.step(f"{trial.script} makes its model …")
    warned = Warned(out, wire)
    first = make_first_version(
        wire,
        trial.name,
        trial.image,
        trial.proplets,
        hyperparams=trial.hyperparams,
        timeout_s=trial.round_s,
        tell=warned.tell,
    )
    out.step("the devices learn …")
    fields = with_work(wire, _order(trial, first.topic))
    order = decode_order(ExperimentStart, with_epsilon(wire, fields, out.note))
    teller = _Teller(ExperimentTeller(out, trial.rounds, trial.learning), wire, trial, warned)
    for complete in teller.lines.follow(wire, order.experiment_id, order, trial.round_s):
        teller.on_round(complete)
    teller.finish()
    model = teller.lines.model
    file = trial.model or site.root / f"{trial.name}.safetensors"
    with saving(file) as target:
        target.write(wire.fetch(model, _FETCH_S))
    out.result(
        {"event": "finished", "model": str(file)},
        f"\nThe model is in {_near(file)}: `fl.load(model, {str(_near(file))!r})` puts it into "
        "the script's.",
    )
    return 0


@dataclass
class _Teller:
    """Tells a person how each round went.

    How good a version is says the round after it, which measures before it trains, or one that
    only measures: if the script measures at all, a round is told then.
    """

    lines: ExperimentTeller
    wire: Wire
    trial: Trial
    warned: Warned
    _untold: RoundComplete | None = None
    _rounds: int = 0

    def on_round(self, complete: RoundComplete) -> None:
        """Tell what is known now.

        Raises:
            CliError: the round failed, perhaps by an error of the script.
        """
        measured, before = complete.base_evaluation, self._untold
        if before is not None:
            self._tell(before, measured)
        elif measured and not self._rounds:
            self.lines.out.line(f"at first   {share_text(measured)}")
        if complete.measure_on is not None:
            self._untold = None
            return
        self._rounds += 1
        self._untold = complete if measured and complete.model_topic is not None else None
        if complete.model_topic is None:
            raise CliError(self._fault(complete))
        if self._untold is None:
            self._tell(complete, {})

    def finish(self) -> None:
        """Tell the last round, whose version was measured once all were over."""
        last, self._untold = self._untold, None
        if last is not None and last.model_topic is not None:
            index = model_index(self.wire)
            version = index.find(last.model_topic) if index else None
            self._tell(last, version.evaluation if version else {})

    def _tell(self, complete: RoundComplete, measured: Evaluation) -> None:
        is_known = measured or complete.metrics
        self.lines.tell(complete, measured, "" if is_known else self._printed(complete.round_id))
        self.warned.look(complete.round_id, self.trial.proplets)

    def _tasks(self, round_id: str, proplets: Iterable[str]) -> dict[str, TaskState]:
        return states_of(self.wire, {who: derive(round_id, who) for who in proplets})

    def _printed(self, round_id: str) -> str:
        """What the script printed last on the first device, if it reports no numbers."""
        found = self._tasks(round_id, self.trial.proplets[:1]).values()
        return "".join(str((each.progress or {}).get(PRINTED, "")) for each in found)

    def _fault(self, complete: RoundComplete) -> str:
        """Say why a round failed; if by the script, with its traceback or what it printed last."""
        # Who was accepted wrote warnings at most.
        without = [who for who in self.trial.proplets if complete.verdicts.get(who) != "accepted"]
        found = self._tasks(complete.round_id, without)
        ended = {proplet: state for proplet, state in found.items() if state.stderr_tail}
        if ended and any(state.state is TaskStatus.FAILED for state in found.values()):
            # The others were cut off when the round failed.
            proplet, state = min(ended.items(), key=_by_failure)
            return f"{self.trial.script} failed on {proplet}: {task_fault(state)}"
        for proplet, state in found.items():
            if complete.duration_s >= self.trial.round_s and (said := still_ran(state)):
                return (
                    f"{self.trial.script} still ran on {proplet} when the round's time was up, "
                    f"after {self.trial.round_s:g} s (--round-time). {said}"
                )
        return complete_text(complete)


def _by_failure(each: tuple[str, TaskState]) -> bool:
    return each[1].state is not TaskStatus.FAILED


def _near(file: Path) -> Path:
    """The file as the person would name it from here."""
    return file.relative_to(Path.cwd()) if file.is_relative_to(Path.cwd()) else file
