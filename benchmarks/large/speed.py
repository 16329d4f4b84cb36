"""Round time of a large model in Roost, Flower and a bare paho loop, and of small models."""

import random
import shutil
import statistics
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache, partial
from itertools import count, pairwise
from pathlib import Path

import numpy as np
from roost.chassis.mqtt.session import Session
from roost.chassis.settings import BrokerSettings

from benchmarks.comparison import alternate
from benchmarks.large.cases import Options, Row, row, run_cases
from benchmarks.large.deployment import SCRIPTS, Deployment
from benchmarks.large.paho_loop import run_loop
from benchmarks.large.scripts.synthetic import check_trained
from benchmarks.large.synthetic_runs import DEFAULT_MILLIONS, add_devices, check_mean, push_model
from benchmarks.large.usage import UsageMonitor
from benchmarks.report import HEADLINE_RUNS
from benchmarks.rounds import run as small
from benchmarks.rounds.floor import run_floor
from benchmarks.training.flower import deployment as flower

METHOD = (
    "Time from the end of one round to the end of the next (median, without the first round), "
    "with float32 NumPy clients that only add a constant. For 82M parameters, the three systems "
    f"alternate, and each has the median of {HEADLINE_RUNS} runs. Every final model is checked. "
    "Devices "
    "share no directory with the server, and no system uses TLS. Flower runs deployed, with a "
    "SuperLink and SuperNodes, which restart the client every round; Roost's script is preloaded "
    "(`--stay`). The paho loop uses Roost's broker, a process per device, QoS 1 "
    "chunks, a float64 mean and one fsync. It omits hashes, validation, resumption, the sandbox "
    "and crash recovery, and holds whole models in memory. The 1M-parameter rows use the guest "
    "and the transfer floor of the `rounds` section; rounds, floor and guests alternate in five "
    "turns. The durable floor adds only a real round's digests and synced files to that loop, "
    "without tuning; the ratio to it varies between runs, and can fall on either side of the "
    "target. CPU seconds are per round, summed over the devices."
)
DEVICES, ROUNDS, FLOWER_ROUNDS = 2, 6, 3
OF_FLOWER, OF_LOOP, OF_DURABLE_FLOOR = 0.2, 1.3, 1.5
SMALL_TURNS, SMALL_RUNS = 5, 5
SMALL_LAYERS = (784, 1000, 200, 10)
_SAMPLE_S = 0.1


@dataclass(frozen=True)
class Timing:
    """The duration of each round in seconds, and the CPU seconds per round by role."""

    rounds: list[float]
    cpu: dict[str, float]

    @classmethod
    def of(cls, ends: list[float], usage: UsageMonitor) -> "Timing":
        """Summarize the rounds between the given monotonic times."""
        rounds = [end - start for start, end in pairwise(ends)]
        cpu = usage.cpu_seconds(ends[0], ends[-1])
        return cls(rounds, {role: seconds / len(rounds) for role, seconds in cpu.items()})

    @property
    def seconds(self) -> float:
        """The median duration."""
        return statistics.median(self.rounds)

    def cpu_row(self, name: str) -> Row:
        """Return the CPU time, with its split by role and the range of durations."""
        split = ", ".join(f"{role} {used:.2f}" for role, used in self.cpu.items() if used >= 0.01)
        spread = f"rounds of {min(self.rounds):.2f} to {max(self.rounds):.2f} s"
        return row(f"{name}, {spread}: CPU ({split})", sum(self.cpu.values()), "s")


def measure(options: Options) -> list[Row]:
    """Run the selected cases. Both baselines are compared with the same timing of Roost."""
    millions, rounds = options.millions or DEFAULT_MILLIONS, max(2, options.rounds or ROUNDS)
    name = f"{DEVICES} × {millions}M parameters"
    systems = {
        "roost": partial(time_in_new_folder, time_roost, millions, rounds),
        "paho": partial(time_in_new_folder, time_loop, millions, rounds),
        "flower": partial(time_in_new_folder, time_flower, millions, min(rounds, FLOWER_ROUNDS)),
    }
    selected = [name for name in systems if name == "roost" or name in (options.only or systems)]

    @cache
    def median_timings() -> dict[str, Timing]:
        runs = alternate([systems[name] for name in selected], HEADLINE_RUNS)
        return dict(zip(selected, map(median_timing, runs), strict=True))

    def against_loop(_: Path) -> list[Row]:
        loop, roost = median_timings()["paho"], median_timings()["roost"]
        return [
            row(name, roost.seconds, "s", ("bare paho loop", loop.seconds), max_ratio=OF_LOOP),
            roost.cpu_row("Roost"),
            loop.cpu_row("paho loop"),
        ]

    def against_flower(_: Path) -> list[Row]:
        other, roost = median_timings()["flower"], median_timings()["roost"]
        baseline = f"Flower {flower.VERSION}", other.seconds
        return [
            row(name, roost.seconds, "s", baseline, max_ratio=OF_FLOWER),
            other.cpu_row("Flower"),
        ]

    cases = {"paho": against_loop, "flower": against_flower}
    cases |= {f"{devices}x1M": partial(small_rounds, devices) for devices in (4, 10)}
    return run_cases(cases, options)


def time_in_new_folder(
    run: Callable[[Path, int, int], Timing], millions: int, rounds: int
) -> Timing:
    """Time one system's rounds in a temporary folder."""
    with tempfile.TemporaryDirectory(prefix="roost-bench-") as folder:
        timing = run(Path(folder), millions, rounds)
    print(f"  {run.__name__}: {timing.seconds:.3g} s per round", flush=True)
    return timing


def median_timing(timings: list[Timing]) -> Timing:
    """Return the run with the median duration, so that its CPU times belong together."""
    return sorted(timings, key=lambda timing: timing.seconds)[len(timings) // 2]


def time_loop(folder: Path, millions: int, rounds: int) -> Timing:
    """Time the paho loop's rounds."""
    with Deployment(folder, tls=False) as server, UsageMonitor(_SAMPLE_S) as usage:
        ends = run_loop(server.port, DEVICES, millions, rounds, folder)
    return Timing.of(ends[1:], usage)


def time_roost(folder: Path, millions: int, rounds: int) -> Timing:
    """Time an experiment's rounds."""
    with Deployment(folder, tls=False) as server:
        add_devices(server, DEVICES, millions)
        push_model(server, millions)
        with UsageMonitor(_SAMPLE_S) as usage:
            outcomes = server.train(rounds)
        check_mean(server.pull(folder / "model.safetensors"), millions, rounds, DEVICES)
    timing = Timing.of([outcome["printed_at"] for outcome in outcomes], usage)
    reported = statistics.median(outcome["duration_s"] for outcome in outcomes[1:])
    assert timing.seconds >= 0.8 * reported, f"outcomes were printed late: {outcomes}"
    return timing


def time_flower(folder: Path, millions: int, rounds: int) -> Timing:
    """Time Flower's rounds."""
    app = shutil.copytree(Path(__file__).with_name("flower"), folder / "app")
    shutil.copy(SCRIPTS / "synthetic.py", app)
    with UsageMonitor(_SAMPLE_S) as usage:
        result = flower.run_app(app, folder, DEVICES, f"rounds={rounds} millions={millions}")
    check_trained(np.array(result["changes"]), rounds * (DEVICES + 1) / 2)
    return Timing.of(result["ends"][1:], usage)


def small_rounds(devices: int, folder: Path) -> list[Row]:
    """Measure the overhead of a round of 1M parameters beyond its guests."""
    model = small.write_model(folder / "model", SMALL_LAYERS)
    with Deployment(folder, tls=False) as server:
        for _ in range(devices):
            server.add_device()
            small.write_sample(
                server.device_folder(server.devices[-1]) / "data/train", SMALL_LAYERS[0]
            )
        names = server.devices
        settings = BrokerSettings(broker=f"mqtt://127.0.0.1:{server.port}")
        session = Session(settings, "bench", rng=random.Random(1), clean=True)
        session.start()
        try:
            image = small.prepare(session, folder, names, model)
            versions, rounds, floors, durables, alone = count(), [], [], [], []
            run = partial(small.one_round, session, names=names, image=image)
            for _ in range(SMALL_TURNS):  # The first run of each turn has cold caches.
                rounds += [run(next(versions)) for _ in range(SMALL_RUNS + 1)][1:]
                floors.append(run_floor(server.port, devices, model, folder))
                durables.append(run_floor(server.port, devices, model, folder, durable=True))
                alone += [small.run_alone(folder, names, model) for _ in range(SMALL_RUNS + 1)][1:]
        finally:
            session.stop()
    seconds, floor, durable, guests = map(statistics.median, (rounds, floors, durables, alone))
    name = f"{devices} × 1M parameters, overhead beyond {guests:.2f} s of guests"
    return [
        row(name, seconds - guests, "s", ("transfer floor", floor)),
        row(name, seconds - guests, "s", ("durable floor", durable), max_ratio=OF_DURABLE_FLOOR),
    ]
