"""The largest models, with default settings: 1B parameters in bfloat16, and a model of 5 GB."""

import shutil
import sys
from functools import cache, partial
from pathlib import Path

from safetensors import safe_open

from benchmarks.large.cases import Options, Row, memory_rows, row, run_cases
from benchmarks.large.deployment import SCRIPTS, Deployment, roost
from benchmarks.large.synthetic_runs import (
    add_devices,
    check_mean,
    largest_tensor_mb,
    script_row,
    training_alone_mb,
)
from benchmarks.large.usage import MB, UsageMonitor, disk_mb

METHOD = (
    "Default settings, with no limit or timeout given. Two devices each take one step of plain SGD "
    "on a bfloat16 MLP of 60 layers, under `roost try` and enrolled over TLS. One enrolled device "
    "adds a constant to a float32 model of 5 GB. Memory is peak anonymous memory, as in "
    "`large-memory`. The services of `roost try` are forks of `roost up`, and are listed under "
    "that name."
)
DEVICES, SGD_MILLIONS, HUGE_MILLIONS = 2, 1000, 1250
MACHINE_MB = 24_000
SGD_SCRIPT = SCRIPTS / "plain_sgd.py"
SGD_LAYERS = 60
DISK_MODELS = 9
"""The free disk space that a case requires, in multiples of its model's size."""


def measure(options: Options) -> list[Row]:
    """Run the selected cases."""
    millions, rounds = options.millions or SGD_MILLIONS, options.rounds or 1
    cases = {
        "1B-try": partial(sgd_simulated, millions, rounds),
        "1B-enrolled": partial(sgd_enrolled, millions, rounds),
        "5GB": partial(huge_model, options.millions or HUGE_MILLIONS, rounds),
    }
    return run_cases(cases, options)


def simulate(
    name: str, folder: Path, rounds: int, python: object, *script: object
) -> tuple[Path, UsageMonitor, list[Row]]:
    """Run `roost try`, and return the final model, the usage and the result rows."""
    options = ["--devices", DEVICES, "--rounds", rounds, "--python", python]
    with UsageMonitor() as usage:
        events = roost("try", *options, *script, cwd=folder)
    outcomes = [
        {**event, "duration_s": event["seconds"]}
        for event in events
        if event.get("event") == "round"
    ]
    assert [outcome["updates"] for outcome in outcomes] == [DEVICES] * rounds, events
    model = folder / events[-1]["model"]
    baseline = "the model", model.stat().st_size / MB
    disk = row(f"{name}: disk left", disk_mb(folder), "MB", baseline, at_most=baseline[1] + 50)
    return model, usage, [time_row(name, outcomes), *memory_rows(name, usage), disk]


def time_row(name: str, outcomes: list[Row]) -> Row:
    """Return the duration of the last round."""
    return row(f"{name}: round {len(outcomes)}", outcomes[-1]["duration_s"], "s")


def sgd_simulated(millions: int, rounds: int, folder: Path) -> list[Row]:
    """Train the bfloat16 model with `roost try`."""
    _require_disk(folder, millions * 2)
    name = f"{DEVICES} × {millions:,}M bfloat16, `roost try`"
    model, usage, rows = simulate(name, folder, rounds, sys.executable, SGD_SCRIPT, millions)
    return rows + _check_sgd(name, model, millions, usage)


def sgd_enrolled(millions: int, rounds: int, folder: Path) -> list[Row]:
    """Train the bfloat16 model on enrolled devices."""
    _require_disk(folder, millions * 2)
    name = f"{DEVICES} × {millions:,}M bfloat16, enrolled"
    with Deployment(folder) as server:
        for _ in range(DEVICES):
            server.add_device([sys.executable, SGD_SCRIPT, millions])
        with UsageMonitor() as usage:
            outcomes = server.train(rounds)
            model = server.pull(folder / "model.safetensors")
    rows = [time_row(name, outcomes), *memory_rows(name, usage)]
    return rows + _check_sgd(name, model, millions, usage)


def huge_model(millions: int, rounds: int, folder: Path) -> list[Row]:
    """Send the float32 model through rounds on one enrolled device."""
    _require_disk(folder, millions * 4)
    name = f"1 × {millions * 4 / 1000:g} GB float32, enrolled"
    with Deployment(folder) as server:
        add_devices(server, 1, millions)
        with UsageMonitor() as usage:
            outcomes = server.train(rounds)
            model = server.pull(folder / "model.safetensors")
    check_mean(model, millions, rounds, 1)
    alone = training_alone_mb(sys.executable, SCRIPTS / "no_training.py", millions, 1)
    script = script_row(name, usage, alone, largest_tensor_mb(millions))
    return [time_row(name, outcomes), *memory_rows(name, usage), script]


def _require_disk(folder: Path, model_mb: float) -> None:
    free, needed = shutil.disk_usage(folder).free / MB, DISK_MODELS * model_mb
    assert free >= needed, f"{folder} has {free:,.0f} MB free, not {needed:,.0f}; set TMPDIR"


@cache
def _sgd_alone_mb(millions: int) -> float:
    return training_alone_mb(sys.executable, SGD_SCRIPT, millions)


def _check_sgd(name: str, model: Path, millions: int, usage: UsageMonitor) -> list[Row]:
    """Assert that every layer was trained in bfloat16, and return the remaining memory rows."""
    assert model.stat().st_size >= millions * 2 * MB, "the model is too small"
    with safe_open(model, "pt") as file:
        for layer in range(SGD_LAYERS):
            assert file.get_slice(f"{layer}.weight").get_dtype() == "BF16", "the model was widened"
            assert 0 < file.get_tensor(f"{layer}.bias").abs().max() < 1, (
                f"layer {layer} is untrained"
            )
    return [
        script_row(name, usage, _sgd_alone_mb(millions), millions * 2 / SGD_LAYERS),
        row(f"{name}: all processes together", usage.total_peak_mb, "MB", at_most=MACHINE_MB),
    ]
