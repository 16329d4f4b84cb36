"""Peak memory and disk use of every process, for each feature that handles whole models."""

import re
import sys
from dataclasses import dataclass, replace
from functools import cache, partial
from pathlib import Path

import numpy as np

from benchmarks.large.cases import Case, Options, Row, memory_rows, row, run_cases
from benchmarks.large.deployment import PROGRAM, SCRIPTS, CommandError, Deployment
from benchmarks.large.synthetic_runs import (
    DEFAULT_MILLIONS,
    add_devices,
    check_mean,
    largest_tensor_mb,
    push_model,
    read_changes,
    script_row,
    training_alone_mb,
)
from benchmarks.large.usage import UsageMonitor, disk_mb

METHOD = (
    "Peak anonymous memory (`RssAnon`, sampled every 20 ms) with default settings, from creating "
    "version 0 to `roost model pull`. Enrolled devices connect over TLS and train a float32 NumPy "
    "model whose largest tensor holds 47% of the parameters, as in distilgpt2. Each figure is for "
    "one process. A script may use the memory of training alone, plus its largest tensor and "
    "100 MB. Disk space is measured after the last round."
)


@dataclass(frozen=True)
class Scenario:
    """An experiment to measure.

    Attributes:
        title: The name in the table.
        options: Options of `roost experiment start`.
        tolerance: The allowed deviation from the exact mean, or None if the result is no mean.
        may_reject: Whether Roost may reject the request because of the model's size.
    """

    title: str
    options: tuple[str, ...] = ()
    devices: int = 2
    rounds: int = 2
    millions: int = DEFAULT_MILLIONS
    tolerance: float | None = 1e-5
    may_reject: bool = False

    @property
    def name(self) -> str:
        """The title with the experiment's dimensions."""
        return f"{self.title}, {self.devices} × {self.millions}M, {self.rounds} rounds"


SCENARIOS = {
    "fedavg": Scenario("FedAvg", rounds=3),
    "eight": Scenario("FedAvg", devices=8),
    "i8": Scenario(
        "I8 model and updates", ("--update-type", "I8", "--model-type", "I8"), tolerance=0.01
    ),
    "topk": Scenario("top-k updates", ("--update-type", "topk:0.05"), tolerance=None),
    "fedadam": Scenario("FedAdam", ("--strategy", "fedadam"), tolerance=None),
    "median": Scenario("median", ("--strategy", "median"), devices=3, may_reject=True),
    "sum": Scenario("secure aggregation", ("--update-type", "sum"), 3, 1, may_reject=True),
    "site": Scenario("a site"),
    "verify": Scenario("FedAvg", rounds=1),
    "many-44MB": Scenario("FedAvg", rounds=30, millions=11),
    "many-8MB": Scenario("FedAvg", rounds=60, millions=2),
}


def measure(options: Options) -> list[Row]:
    """Run the selected scenarios, each on a new deployment."""
    cases: dict[str, Case] = {}
    for key, default in SCENARIOS.items():
        scenario = replace(default, rounds=options.rounds or default.rounds)
        if options.millions and default.millions == DEFAULT_MILLIONS:
            scenario = replace(scenario, millions=options.millions)
        run = {"site": through_site, "verify": verify_and_back_up}.get(key, experiment)
        cases[key] = partial(run, scenario)
    return run_cases(cases, options)


def experiment(scenario: Scenario, folder: Path) -> list[Row]:
    """Measure an experiment on enrolled devices."""
    with Deployment(folder) as server:
        add_devices(server, scenario.devices, scenario.millions)
        with UsageMonitor() as usage:
            try:
                server.train(scenario.rounds, *scenario.options)
            except CommandError as error:
                if scenario.may_reject and (reason := _size_rejection(error)):
                    return [row(f"{scenario.name}: {reason}", "rejected")]
                raise
            model = server.pull(folder / "model.safetensors")
        disk = _disk_row(scenario, server)
    _check(scenario, model)
    return [*_process_rows(scenario, usage), disk]


def through_site(scenario: Scenario, folder: Path) -> list[Row]:
    """Measure an experiment whose only participant is a site with its own devices."""
    with (
        Deployment(folder / "upstream") as upstream,
        Deployment(folder / "site", "--upstream", upstream.invite("north")) as site,
    ):
        # The site's owner chooses the program in this file.
        programs = site.state / "upstream/data/programs.toml"
        text, edits = re.subn(
            r'("roost\.cli\.upstream[\w.]*")',
            rf'\1, "--program", "{PROGRAM}"',
            programs.read_text(),
        )
        assert edits == 1, text
        programs.write_text(text)
        add_devices(site, scenario.devices, scenario.millions)
        site.await_devices()
        upstream.devices.append("north")
        with UsageMonitor() as usage:
            push_model(upstream, scenario.millions)
            upstream.train(scenario.rounds, program="site")
            model = upstream.pull(folder / "model.safetensors")
        disk = _disk_row(scenario, site)
    _check(scenario, model)
    return [*_process_rows(scenario, usage), disk]


def verify_and_back_up(scenario: Scenario, folder: Path) -> list[Row]:
    """Measure `roost round verify` and `roost backup` after an experiment."""
    rows = []
    with Deployment(folder) as server:
        add_devices(server, scenario.devices, scenario.millions)
        round_id = server.train(scenario.rounds)[-1]["round_id"]
        commands = {"round verify": round_id, "backup": folder / "backup"}
        for command, argument in commands.items():
            with UsageMonitor() as usage:
                server.roost(*command.split(), argument)
            assert "command" in usage.peak_mb, "the command was not sampled"
            rows += memory_rows(f"`roost {command}`, {scenario.millions}M", usage)
    return rows


def _size_rejection(error: CommandError) -> str | None:
    """Return the reason if the request was rejected for its size before any device trained."""
    if any(event.get("verdicts") for event in error.events):
        return None
    reasons = (str(event.get(key)) for event in error.events for key in ("error", "reason"))
    size = re.compile(r"\d ?([MG]i?B|(M|million)? ?parameters)")
    return next(filter(size.search, reasons), None)


def _check(scenario: Scenario, model: Path) -> None:
    if scenario.tolerance is not None:
        # Rounding errors add up over the rounds.
        tolerance = scenario.tolerance * scenario.rounds
        check_mean(model, scenario.millions, scenario.rounds, scenario.devices, tolerance)
        return
    blocks = read_changes(model, scenario.millions)
    changes = [np.abs(block).max() for block in blocks]
    assert 0 < np.max(changes) < 1, f"the largest change is {np.max(changes)}"


@cache
def _alone_mb(millions: int) -> float:
    return training_alone_mb(sys.executable, SCRIPTS / "no_training.py", millions, 1)


def _process_rows(scenario: Scenario, usage: UsageMonitor) -> list[Row]:
    alone, tensor = _alone_mb(scenario.millions), largest_tensor_mb(scenario.millions)
    return [*memory_rows(scenario.name, usage), script_row(scenario.name, usage, alone, tensor)]


def _disk_row(scenario: Scenario, server: Deployment) -> Row:
    device = max(disk_mb(server.device_folder(name)) for name in server.devices)
    name = f"{scenario.name}: server's disk (a device's: {device:,.0f} MB)"
    return row(name, disk_mb(server.state), "MB", ("the model", scenario.millions * 4))
