"""What the demo does, step by step."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain
from typing import Any

import numpy as np
from roost.cli.background import BackgroundRoost, running_roost
from roost.cli.broker import BrokerPlan, parse_url
from roost.cli.broker.embedded import LACKS
from roost.cli.demo_told import Told
from roost.cli.digits_data import MOUNT, TEST_SPLIT, deal_digits
from roost.cli.errors import CliError, UsageProblem
from roost.cli.follow import ExperimentTeller
from roost.cli.local import DEFAULT_PORT
from roost.cli.output import Output
from roost.cli.ports import free_port, holder_of
from roost.cli.progress import complete_text
from roost.cli.state import StateDir
from roost.cli.welcome import first_steps, own_name
from roost.client.architectures import accuracy
from roost.client.connection import Wire, all_kept
from roost.client.demo import HYPERPARAMS, LAYERS, SEED
from roost.client.digits import Split
from roost.client.finding import is_open
from roost.client.ids import fresh_id
from roost.client.models import find_version, fresh_model, publish_first
from roost.client.retained import experiment_states, model_index
from roost.client.words import percent
from roost.client.work import patience_s
from roost.protocol.round.messages import (
    DEFAULT_MODEL_NAME,
    ExperimentStart,
    ExperimentStatus,
    RoundComplete,
)
from roost.protocol.round.model import parse_model
from roost.protocol.round.topics import ROUND_COMPLETE

TARGET = 0.95
PROPLETS = 5
_ID = "demo-v"
_ROUND_S = 120.0
_FETCH_S = 20.0


def run_demo(
    out: Output,
    state: StateDir,
    *,
    rounds: int,
    port: int | None,
    broker: str,
    stays: bool,
    proplets: int = PROPLETS,
    slow: float | None = None,
    work_s: float | None = None,
) -> int:
    """Run the demo from data to last line.

    Args:
        out: where to tell.
        state: the folder that keeps everything.
        rounds: how many.
        port: loopback port of the broker; None for a free one.
        broker: `auto`, `embedded` or `mosquitto`.
        stays: whether everything runs on after the last round, until Ctrl-C.
        proplets: how many devices share the digits.
        slow: how many times slower the last one plays to be.
        work_s: each takes the steps that fit so many seconds; None: its epochs.

    Returns:
        0 if the last model reached the target.

    Raises:
        CliError: something did not work; the message says what.
    """
    if (pid := state.running_pid()) is not None:
        raise UsageProblem(
            f"Roost already runs on {state.root} (pid {pid}): end it with Ctrl-C there, or give "
            "the demo a folder of its own with --state"
        )
    test = _prepare_data(out, state, proplets)
    options = ["--proplets", str(proplets)]
    if state.site is None:  # a team has the site's broker
        options += ["--broker", broker, "--port", str(port or choose_port(out, state))]
    options += ["--slow", str(slow)] if slow else []
    options += [] if stays else ["--forked"]
    with running_roost(state, *options) as roost:
        roost.on_ended = lambda event: out.note(_ended(event, state))
        out.status(f"starting broker, manager, model server, coordinator and {proplets} proplets …")
        found = roost.ready(state)
        plan = _plan(state)
        out.line(f"Everything runs ({plan.kind} broker on port {plan.port}; logs in {state.logs}).")
        if plan.about:
            out.line(plan.about)
        url = found["dashboard"]
        if url:
            out.line(f"Watch it learn in a browser: {url}")
        with Wire.connect(plan.url) as wire:
            _prepare_model(out, wire)
            told = Told.of(state)
            course = _course(out, wire, rounds, found, told, work_s)
            measured, model = _learn(out, wire, test, course, told, proplets)
        is_good = _judge(out, measured, model)
        if stays:
            _stay(out, roost, url)
    _tell_what_follows(out, state, plan, {**found, "model": model})
    return 0 if is_good else 1


def _prepare_data(out: Output, state: StateDir, proplets: int) -> Split:
    """Deal the digits unless that was done before; the test split."""
    names = [f"proplet-{n}" for n in range(1, proplets + 1)]
    held_back = state.held_back(TEST_SPLIT)
    given = [name for name in names if (state.mount(name, MOUNT) / "x.npy").exists()]
    if not (held_back / "x.npy").exists() or len(given) < proplets:
        if given:
            raise UsageProblem(
                f"{', '.join(given)} in {state.root} have other data than the demo's, which it "
                "will not replace: give the demo a folder of its own with --state"
            )
        rows, tests = deal_digits(state, names, SEED)
        out.line(f"Each proplet gets its own handwritten digits; {tests} more are kept for tests.")
        for row in rows:
            out.line(f"  {row['proplet']}: {row['samples']:>3} samples, most of {row['most_of']}")
    return Split(np.load(held_back / "x.npy"), np.load(held_back / "y.npy"))


def choose_port(out: Output, state: StateDir) -> int:
    """The port used last, the usual one, or else a free one; says so if it is another."""
    last = state.read_instance()
    wanted = last.port if last and last.kind != "external" else DEFAULT_PORT
    if not is_open("127.0.0.1", wanted):
        return wanted
    port = DEFAULT_PORT if not is_open("127.0.0.1", DEFAULT_PORT) else free_port()
    who = holder_of(wanted) or "another program"
    out.note(f"Port {wanted} is in use by {who}; this demo uses {port}, and `roost up` will too.")
    return port


def _plan(state: StateDir) -> BrokerPlan:
    """The broker that the background Roost has chosen."""
    instance = state.read_instance()
    assert instance is not None
    _, host, port = parse_url(instance.broker)
    about = f"The embedded broker lacks: {LACKS}." if instance.kind == "embedded" else ""
    return BrokerPlan(instance.kind, instance.broker, host, port, (), about)


def _prepare_model(out: Output, wire: Wire) -> None:
    """Publish version 0, or go on from what an earlier demo has learned."""
    index = model_index(wire)
    if index is not None and DEFAULT_MODEL_NAME in index.models:
        newest = find_version(wire, DEFAULT_MODEL_NAME, "latest")
        out.line(
            f"This folder already has {newest.topic}: learning continues from there. "
            "(A fresh start: `make clean`, or --state with another folder.)"
        )
        return
    version = publish_first(wire, DEFAULT_MODEL_NAME, fresh_model("mlp", LAYERS, SEED), _FETCH_S)
    out.line(f"{version.topic}: a network of 64-32-10 that has learned nothing.")


@dataclass(frozen=True)
class _Course:
    """The experiment that the demo watches.

    Attributes:
        experiment_id: its id.
        rounds: how many it has.
        done: how many of them were told before.
        order: starts it; None if it was running already.
    """

    experiment_id: str
    rounds: int
    done: int = 0
    order: ExperimentStart | None = None


def _course(
    out: Output,
    wire: Wire,
    rounds: int,
    found: Mapping[str, Any],
    told: Told,
    work_s: float | None = None,
) -> _Course:
    """An experiment from the newest model, or the one that an interrupted demo left running."""
    known = experiment_states(wire)
    base = find_version(wire, DEFAULT_MODEL_NAME, "latest")
    for state in known:
        is_ours = state.experiment_id == told.experiment_id
        runs = state.experiment_id.startswith(_ID) and not state.state.final
        # It went on as soon as the coordinator was there, and may be over by now.
        is_over = state.state is ExperimentStatus.COMPLETED and state.model_topic == base.topic
        if runs or (is_ours and is_over):
            out.line("Continuing the demo that was interrupted.")
            done = told.rounds if is_ours else state.rounds_completed
            return _Course(state.experiment_id, state.rounds, done)
    # The guest draws its random numbers by round id: with the same id, the same accuracies.
    name = f"{_ID}{base.version}"
    if name in {state.experiment_id for state in known}:
        name = fresh_id(name)
    told.note(name, 0)
    order = ExperimentStart(
        experiment_id=name,
        rounds=rounds,
        model_uri=base.topic,
        task_wasm_image=found["image"],
        participants=tuple(found["proplets"]),
        hyperparams=dict(HYPERPARAMS),
        k_of_n=len(found["proplets"]),
        timeout_s=_ROUND_S if work_s is None else patience_s(work_s),
        work_s=work_s,
    )
    return _Course(name, rounds, 0, order)


def _learn(
    out: Output, wire: Wire, test: Split, course: _Course, told: Told, proplets: int = PROPLETS
) -> tuple[float, str]:
    """Watch the experiment, a line for each round; the last accuracy and model topic.

    Raises:
        CliError: a round or the experiment failed.
    """
    seen = set(range(course.done + 1))
    teller = ExperimentTeller(out, course.rounds, proplets)

    round_s = course.order.timeout_s if course.order else _ROUND_S
    earlier = all_kept(wire, ROUND_COMPLETE, RoundComplete) if course.order is None else []
    ended = teller.follow(wire, course.experiment_id, course.order, round_s)
    for complete in chain(earlier, ended):
        experiment, _, name = complete.round_id.rpartition(":")
        if experiment != course.experiment_id or not name.isdecimal():  # it only measured
            continue
        number = int(name)
        if number in seen:  # retained, from before the interruption
            continue
        seen.add(number)
        if complete.model_topic is None:
            raise CliError(complete_text(complete))
        told.note(course.experiment_id, number)
        teller.tell(complete, {"accuracy": _measure(wire, complete.model_topic, test)})
    told.forget()
    return _measure(wire, teller.model, test), teller.model


def _measure(wire: Wire, topic: str, test: Split) -> float:
    """Accuracy on the test split, from the bytes that the model's topic holds."""
    return accuracy(parse_model(wire.fetch(topic, _FETCH_S)).tensors, test.x, test.y)


def _judge(out: Output, measured: float, model: str) -> bool:
    """Hold the last model against the goal."""
    good = measured >= TARGET
    verdict = "done" if good else "missed"
    out.result(
        {"event": "finished", "accuracy": measured, "target": TARGET, "model": model},
        f"\n{percent(measured)} of the test digits are recognised, the goal was {TARGET:.0%}: "
        f"{verdict}",
    )
    return good


def _stay(out: Output, roost: BackgroundRoost, url: str | None) -> None:
    """Let a person look at it, until Ctrl-C."""
    page = f": see it, and start more, in a browser: {url}" if url else "."
    out.line(f"\nEverything still runs{page}\nCtrl-C ends it.")
    with suppress(KeyboardInterrupt):
        roost.process.wait()


def _tell_what_follows(
    out: Output, state: StateDir, plan: BrokerPlan, found: Mapping[str, Any]
) -> None:
    go_on = f"{own_name()} up{state.option}"
    out.line(f"\nThe state is kept. Continue with\n  {go_on}\nand then, in another terminal:")
    for line in first_steps(plan, found, state):
        out.line(line)


def _ended(event: Mapping[str, Any], state: StateDir) -> str:
    name = event["service"]
    return f"{name} exited with {event['code']} and is restarted: see {state.logs / name}.log"
