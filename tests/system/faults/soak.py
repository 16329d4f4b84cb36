"""100 random kills of random processes across 20 rounds: ``make soak``.

The 20 rounds run once without faults, then again while mosquitto and the services are killed at
random with `kill -9`. Each round starts from the previous round's model, so one lost or duplicated
update would change every later model. Before some kills, mosquitto saves its store; it loses any
later messages. Leftover state is checked after all task deadlines have passed.
"""

import argparse
import datetime as dt
import os
import random
import statistics
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import structlog
from roost.protocol.round import topics
from roost.protocol.round.messages import RoundComplete

from benchmarks.__main__ import machine
from tests.support.processes import FORK_SERVER, fork_server
from tests.support.waiting import DEADLINE_S

from .fleet import Fleet
from .processes import SERVICES
from .rounds import await_cleanup, await_outcome, check_round, publish_base, start

RESULTS: Final = Path(__file__).parents[3] / "benchmarks" / "soak.md"
MODEL: Final = "soak"
SIZE: Final = "large"
EPOCHS: Final = 40
ROUND_TIMEOUT_S: Final = 120.0
START_AGAIN_S: Final = 2.0
LONGEST_PAUSE_S: Final = 0.8
SAVES: Final = 0.3


@dataclass
class SoakRecord:
    """The record of one fleet's rounds.

    Attributes:
        outcomes: The rounds' outcomes, in order.
        seconds: From the start of each to its outcome.
        kills: The number of kills by process.
        in_flight: How many kills came before their round's outcome.
        saves: The number of times that the broker saved its store.
        again: How often a start had to be sent again.
        problems: Why this is no success.
    """

    outcomes: list[RoundComplete] = field(default_factory=list)
    seconds: list[float] = field(default_factory=list)
    kills: Counter[str] = field(default_factory=Counter)
    in_flight: int = 0
    saves: int = 0
    again: int = 0
    problems: list[str] = field(default_factory=list)


class Soak:
    """The rounds of one fleet."""

    def __init__(self, fleet: Fleet, rng: random.Random, story: SoakRecord) -> None:
        self.fleet, self.rng, self.story = fleet, rng, story

    def run(self, rounds: int, kills: int, wanted: Sequence[RoundComplete] = ()) -> None:
        """Run all rounds.

        Args:
            rounds: The number of rounds.
            kills: The total number of kills, spread evenly.
            wanted: The outcomes of the same rounds without kills.
        """
        publish_base(self.fleet, MODEL, SIZE)
        for number in range(rounds):
            share = kills * (number + 1) // rounds - kills * number // rounds
            outcome = self.run_round(number, share)
            self.story.outcomes.append(outcome)
            if wanted:
                check_round(self.fleet, outcome, wanted[number])
        await_cleanup(self.fleet)

    def run_round(self, number: int, kills: int) -> RoundComplete:
        """Run one round with kills."""
        round_id = f"{MODEL}-{number + 1:02d}"
        begin = time.monotonic()
        self.send_start(number, round_id)
        killed = []
        for _ in range(kills):
            pause(self.rng.uniform(0.0, LONGEST_PAUSE_S))
            killed.append(f"{self.kill_one(round_id)} at {time.monotonic() - begin:.1f} s")
        outcome = self.await_outcome(number, round_id)
        seconds = time.monotonic() - begin
        self.story.seconds.append(seconds)
        who = ", ".join(killed) or "nobody"
        print(f"{round_id}: {outcome.outcome} after {seconds:.1f} s, killed: {who}", flush=True)
        return outcome

    def send_start(self, number: int, round_id: str) -> None:
        """Request the round. Repeating the request has no effect."""
        model_uri = topics.MODEL.format(name=MODEL, version=number)
        start(self.fleet, round_id, model_uri, SIZE, epochs=EPOCHS, timeout_s=ROUND_TIMEOUT_S)

    def kill_one(self, round_id: str) -> str:
        """Kill a random process, restart it, and return its name."""
        life = self.fleet.process_named(self.rng.choice(("broker", *SERVICES)))
        if life is self.fleet.broker and self.rng.random() < SAVES:
            self.fleet.broker.save()
            self.story.saves += 1
            pause(self.rng.uniform(0.0, LONGEST_PAUSE_S))
        life.kill()
        self.story.kills[life.name] += 1
        self.story.in_flight += self.fleet.operator.outcome(round_id) is None
        life.start()
        return life.name

    def await_outcome(self, number: int, round_id: str) -> RoundComplete:
        """Wait for the outcome; a start that nobody had committed has to be sent again."""
        operator, state = self.fleet.operator, topics.ROUND_STATE.format(round_id=round_id)
        told_at = time.monotonic()

        def look() -> bool:
            nonlocal told_at
            if operator.last(state) is not None or operator.outcome(round_id) is not None:
                return True
            if time.monotonic() - told_at > START_AGAIN_S:
                told_at = time.monotonic()
                self.story.again += 1
                self.send_start(number, round_id)
            return False

        self.fleet.until(look, f"somebody has heard of {round_id}")
        return await_outcome(self.fleet, round_id, ROUND_TIMEOUT_S)


def pause(seconds: float) -> None:
    """Let some time pass: the instant of a random kill is what a soak is about."""
    threading.Event().wait(seconds)


def format_table(
    story: SoakRecord, rounds: int, kills: int, wanted: Sequence[RoundComplete]
) -> str:
    """Return the table of results."""
    pairs = zip(story.outcomes, wanted, strict=False)
    same = sum(ours.model_digest == theirs.model_digest for ours, theirs in pairs)
    by_whom = ", ".join(f"{name} {count}" for name, count in sorted(story.kills.items()))
    rows = {
        "rounds completed": f"{len(story.outcomes)} of {rounds}",
        "kills": f"{story.kills.total()} of {kills}: {by_whom}",
        "kills during a round": str(story.in_flight),
        "models identical to the fault-free run": f"{same} of {rounds}",
        "leftover state": "; ".join(story.problems) or "none",
        "start requests resent because no service had recorded them": str(story.again),
        "mosquitto kills shortly after it saved its store": str(story.saves),
        "slowest round": f"{max(story.seconds, default=0.0):.1f} s",
    }
    return "\n".join(
        ["| Measure | Value |", "| --- | --- |", *(f"| {a} | {b} |" for a, b in rows.items())]
    )


def main() -> int:
    """Run both, write the page, and return 1 unless all is as it was without kills."""
    args = options()
    structlog.configure(processors=[drop])  # the services' logs are in their files
    print(f"seed {args.seed}: {args.kills} kills across {args.rounds} rounds", flush=True)
    rng = random.Random(args.seed)
    # Forks restart at once, so the kills hit services that work, and not ones that import.
    with tempfile.TemporaryDirectory(prefix="roost-soak-") as folder, fork_server() as address:
        os.environ[FORK_SERVER] = address
        calm = soak(Path(folder) / "calm", rng, SoakRecord(), args.rounds, 0)
        story = SoakRecord(problems=list(calm.problems))
        if not story.problems:
            home = Path(folder) / "killed"
            story = soak(home, rng, story, args.rounds, args.kills, calm.outcomes)
    good = not story.problems and len(story.outcomes) == args.rounds
    page = report(args, calm, story, good=good)
    print(page)
    if not args.dry:
        RESULTS.write_text(page)
        print(f"wrote {RESULTS}")
    return 0 if good else 1


def options() -> argparse.Namespace:
    """Read the command line."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--seed", type=int, default=int(time.time()), help="default: the time")
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--kills", type=int, default=100)
    parser.add_argument("--dry", action="store_true", help="do not write the page")
    return parser.parse_args()


def soak(
    folder: Path,
    rng: random.Random,
    story: SoakRecord,
    rounds: int,
    kills: int,
    wanted: Sequence[RoundComplete] = (),
) -> SoakRecord:
    """Run the rounds on a new fleet, and record any failure."""
    fleet = Fleet(folder, persistence=True)
    try:
        fleet.start()
        Soak(fleet, rng, story).run(rounds, kills, wanted)
        if kills:
            print("waiting for the deadlines of the tasks", flush=True)
            await_cleanup(fleet, ROUND_TIMEOUT_S + DEADLINE_S, deadlines_passed=True)
        fleet.stop()
    except AssertionError as error:
        story.problems.append("; ".join(str(error).partition("\n---")[0].splitlines()))
        print(error, file=sys.stderr)
    finally:
        fleet.abandon()
    return story


def report(args: argparse.Namespace, calm: SoakRecord, story: SoakRecord, *, good: bool) -> str:
    """Return the page."""
    verdict = "the kills did not change any model" if good else "**a check failed; see the table**"
    command = f'make soak ARGS="--seed {args.seed} --rounds {args.rounds} --kills {args.kills}"'
    lines = [
        "# Soak test: random process kills",
        "",
        f"Generated by `{command}` on {dt.datetime.now(dt.UTC):%Y-%m-%d %H:%M} UTC.",
        "",
        (__doc__ or "").partition("\n\n")[2],
        f"Machine: {machine()}.\n",
        f"Result: {verdict}.",
        "",
        format_table(story, args.rounds, args.kills, calm.outcomes),
        f"| median round, without and with kills | {median(calm)} and {median(story)} |",
    ]
    return "\n".join(lines) + "\n"


def median(story: SoakRecord) -> str:
    """Return the median of the rounds' seconds."""
    return f"{statistics.median(story.seconds or [0.0]):.1f} s"


def drop(_logger: Any, _method: str, _event: Any) -> Any:
    """Discard a message."""
    raise structlog.DropEvent


if __name__ == "__main__":
    sys.exit(main())
