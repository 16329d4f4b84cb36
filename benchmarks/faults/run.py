"""Fault recovery: the delay that a fault adds, and the outcomes of that round and the next.

.venv/bin/python -m benchmarks.faults.run hangs     # only faults whose names contain "hangs"
"""

import json
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from roost.proplet.adapters.startup_delay import AFTER_CONNECT_S
from roost.protocol.round.messages import RoundComplete, RoundStatus

from benchmarks.faults.desk import Client
from benchmarks.faults.fleet import Fleet
from benchmarks.faults.probes import (
    COMPLETED,
    GUEST_S,
    PROBES,
    PROPLETS,
    RESTART_S,
    TOLERANCE_S,
    VICTIM,
    Probe,
    restart_victim,
)
from benchmarks.rounds.run import write_model


def priority() -> str:
    """Return a note if these processes have a non-default scheduling priority."""
    file = Path("/proc/self/autogroup")
    nice = file.read_text().split()[-1] if file.exists() else "0"
    return "" if nice == "0" else f" Autogroup niceness: {nice}."


METHOD = (
    "Fault recovery: the delay that a fault adds to a round, relative to a fault-free round in "
    f"the same run. The round has {len(PROPLETS)} proplets, 10k parameters and a guest that "
    f"sleeps for {GUEST_S:g} s. Each fault is injected halfway through three consecutive rounds, "
    "followed by a fault-free round. Delays are medians; the target also requires the same "
    "outcome in all three rounds, attributed only to the faulty device. Killed processes restart "
    f"after {RESTART_S:g} s, as previously healthy ones do under `roost up`. A permanently "
    "killed proplet is restarted just before the fault-free round, which may therefore be "
    f"{AFTER_CONNECT_S:g} s late: a proplet first waits that long for pending cancellations."
    f"{priority()}"
)
LAYERS = (64, 128, 10)
REPEATS = 3
ROUND_TIMEOUT_S = 60.0
HERE = Path(__file__).parent


@dataclass(frozen=True)
class FinishedRound:
    """A finished round."""

    seconds: float
    outcome: RoundComplete

    @property
    def result(self) -> tuple[str, int]:
        """`completed` or the reason of the failure, and the number of updates."""
        done = self.outcome.outcome is RoundStatus.COMPLETED
        return (COMPLETED if done else str(self.outcome.reason)), self.outcome.updates

    @property
    def blames(self) -> dict[str, str]:
        """The verdicts on participants whose updates were not accepted."""
        return {
            device: verdict
            for device, verdict in self.outcome.verdicts.items()
            if verdict != "accepted"
        }

    @property
    def blames_only_victim(self) -> bool:
        """Whether a failure's message names the faulty device, and no other device is blamed."""
        named = VICTIM in (self.outcome.message or "") or self.result[0] == COMPLETED
        return named and self.blames.keys() <= {VICTIM}

    def __str__(self) -> str:
        if self.result[0] == COMPLETED:
            return f"completed with {self.outcome.updates} of {len(PROPLETS)}"
        blames = "; ".join(
            f"{device}: {verdict.partition(':')[0]}" for device, verdict in self.blames.items()
        )
        return f"failed, {self.result[0]} ({blames})"


@dataclass(frozen=True)
class Harness:
    """A running Roost and an operator's connection to it."""

    fleet: Fleet
    desk: Client

    def run(self, round_id: str, probe: Probe | None = None) -> FinishedRound:
        """Run a round, with a fault or without."""
        policy: Mapping[str, Any] = {
            "participants": PROPLETS,
            "k_of_n": probe.k if probe else len(PROPLETS),
            "timeout_s": ROUND_TIMEOUT_S,
            "hyperparams": {"seconds": GUEST_S, **(probe.guest if probe else {})},
            **(probe.policy if probe else {}),
        }
        begin = self.desk.start(round_id, policy)
        if probe is not None:
            if self.fleet.runs(VICTIM):
                self.desk.await_running(round_id, VICTIM)
                time.sleep(GUEST_S / 2)
            probe.inject(self.fleet, self.desk)
        end, outcome = self.desk.await_outcome(round_id)
        if probe is not None:
            probe.recover(self.fleet, self.desk)
        return FinishedRound(end - begin, outcome)


def measure(probes: Sequence[Probe] = PROBES) -> list[dict[str, Any]]:
    """Return a row for the fault-free round, then one row per fault."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        guest = build_guest(folder / "guest.wasm")
        with Fleet(folder / "state", PROPLETS).running() as fleet:
            desk = Client(fleet.url, guest, PROPLETS)
            desk.publish_model(write_model(folder / "model", LAYERS))
            harness = Harness(fleet, desk)
            harness.run("cold")
            normal = [harness.run(f"normal-{n}").seconds for n in range(REPEATS + 2)]
            reference = statistics.median(normal)
            rows = [measure_one(harness, probe, reference) for probe in probes]
            desk.close()
    return [undisturbed(reference), *rows]


def build_guest(output: Path) -> Path:
    """Compile the guest of the probes."""
    flags = ["-target", "wasm32-wasi", "-std=gnu23", "-Os", "-s", "-Wall", "-Wextra", "-Werror"]
    command = [sys.executable, "-m", "ziglang", "cc", *flags, str(HERE / "guest.c")]
    subprocess.run([*command, "-o", str(output)], check=True)
    return output


def undisturbed(reference: float) -> dict[str, Any]:
    """Return the row of the round without a fault."""
    return {
        "row": "fault-free round",
        "value": f"{reference:.2f} s total",
        "unit": "s",
        "peer": "guest run time",
        "peer_value": f"{GUEST_S:g} s",
        "ratio": reference / GUEST_S,
        "budget": "–",
        "met": True,
    }


def measure_one(harness: Harness, probe: Probe, reference: float) -> dict[str, Any]:
    """Inject a fault in three consecutive rounds, then run a fault-free round."""
    name = f"round-{PROBES.index(probe)}"
    ended = [harness.run(f"{name}-{n}", probe) for n in range(REPEATS)]
    restart_victim(harness.fleet, harness.desk)
    after = harness.run(f"{name}-after")
    late = after.seconds - reference
    is_complete = after.result == (COMPLETED, len(PROPLETS))
    lost = max(0.0, statistics.median(outcome.seconds for outcome in ended) - reference)
    same = {outcome.result for outcome in ended} == {(probe.expected, probe.updates)}
    what = [f"{outcome.seconds - reference:.2f} s: {outcome}" for outcome in ended]
    print(f"  {probe.name}: {what}, then {late:.2f} s: {after}", flush=True)
    summary = str(ended[-1]) if same else " / ".join(map(str, ended))
    return {
        "row": probe.name,
        "value": f"{lost:.2f} s; {summary}; next round "
        + ("normal" if is_complete and late <= TOLERANCE_S else f"{late:.2f} s late, {after}"),
        "unit": "s",
        "peer": "–",
        "peer_value": None,
        "ratio": None,
        "budget": f"{probe.max_delay_s:g} s: {probe.why}",
        "met": lost <= probe.max_delay_s
        and same
        and is_complete
        and late <= probe.next_delay_s + TOLERANCE_S
        and all(outcome.blames_only_victim for outcome in ended),
    }


if __name__ == "__main__":
    chosen = [probe for probe in PROBES if any(word in probe.name for word in sys.argv[1:] or [""])]
    print(json.dumps(measure(chosen), indent=1, ensure_ascii=False))
