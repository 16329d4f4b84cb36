"""The steps of `roost demo`."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain
from typing import Any

import numpy as np
from roost.cli.output import CommandOutput
from roost.cli.rounds.progress import format_round_outcome
from roost.cli.simulation.demo_progress import DemoProgress
from roost.cli.wait_with_progress import ExperimentReporter
from roost.client.demo import HYPERPARAMS, LAYERS, SEED
from roost.client.digits import Split
from roost.client.errors import RoostError, UsageError
from roost.client.formatting.text_table import format_number
from roost.client.ids import generate_id
from roost.client.models import create_model, find_version, publish_initial_version
from roost.client.mqtt.connection import BrokerConnection, list_retained
from roost.client.mqtt.reachability import is_port_open
from roost.client.state.queries import experiment_states, model_index
from roost.modeling.architectures import accuracy
from roost.protocol.round.formats.model import parse_model
from roost.protocol.round.messages import (
    DEFAULT_MODEL_NAME,
    ExperimentStart,
    ExperimentStatus,
    RoundComplete,
)
from roost.protocol.round.timeouts import round_timeout_s
from roost.protocol.round.topics import ROUND_COMPLETE
from roost.simulation.digits_data import MOUNT, TEST_SPLIT, partition_digits
from roost.site.broker import BrokerLaunchPlan, parse_broker_url
from roost.site.ports import find_port_owner, free_port
from roost.site.state_dir import StateDir
from roost.site.store.location import uses_postgresql
from roost.supervisor.background import BackgroundRoost, local_storage_environment, running_roost
from roost.supervisor.local_roost import DEFAULT_PORT
from roost.supervisor.startup_hints import format_next_steps, roost_command

TARGET_ACCURACY = 0.95
DEFAULT_PROPLETS = 5
_EXPERIMENT_PREFIX = "demo-v"
_ROUND_S = 120.0
_FETCH_S = 20.0


def run_demo(
    out: CommandOutput,
    state: StateDir,
    *,
    rounds: int,
    port: int | None,
    broker: str,
    stays: bool,
    proplets: int = DEFAULT_PROPLETS,
    slow: float | None = None,
    work_s: float | None = None,
) -> int:
    """Run the demo, from preparing the data to printing the result.

    Args:
        out: The command's output.
        state: The state folder.
        rounds: The number of rounds.
        port: The broker's loopback port, or None to choose a free one.
        broker: `auto`, `embedded` or `mosquitto`.
        stays: Whether to keep running after the last round, until Ctrl-C.
        proplets: The number of devices that share the digits.
        slow: The simulated slowdown factor of the last device.
        work_s: Each device's training time per round in seconds, or None to train by epochs.

    Returns:
        0 if the final model reached the target accuracy, otherwise 1.

    Raises:
        RoostError: If any step fails.
    """
    if (pid := state.running_pid()) is not None:
        raise UsageError(
            f"Roost is already running in {state.root} (pid {pid}): stop it with "
            f"`roost down{state.option}`, or give the demo another folder with --state"
        )
    if uses_postgresql(state):
        raise UsageError(
            f"{state.root} belongs to a site whose state is in PostgreSQL: give the demo another "
            "folder with --state"
        )
    test = _prepare_data(out, state, proplets)
    options = ["--proplets", str(proplets)]
    if state.site is None:  # A team uses the site's broker.
        options += ["--broker", broker, "--port", str(port or choose_port(out, state))]
    options += ["--slow", str(slow)] if slow else []
    with running_roost(state, *options, env=local_storage_environment()) as roost:
        roost.on_ended = lambda event: out.note(_exit_message(event, state))
        out.status(f"starting broker, manager, model server, coordinator and {proplets} proplets …")
        ready = roost.ready(state)
        plan = _broker_plan(state)
        out.line(
            f"All services are running ({plan.kind} broker on port {plan.port}; logs in "
            f"{state.logs})."
        )
        url = ready["dashboard"]
        if url:
            out.line(f"Watch the training in the dashboard: {url}")
        with BrokerConnection.connect(plan.url) as connection:
            _prepare_model(out, connection)
            progress = DemoProgress.load(state)
            experiment = _resume_or_plan(out, connection, rounds, ready, progress, work_s)
            final_accuracy, model = _train(out, connection, test, experiment, progress, proplets)
        reached_target = _report_result(out, final_accuracy, model)
        if stays:
            _wait_for_interrupt(out, roost, url)
    _print_next_steps(out, state, plan, {**ready, "model": model})
    return 0 if reached_target else 1


def _prepare_data(out: CommandOutput, state: StateDir, proplets: int) -> Split:
    """Partition the digits among the proplets unless already done, and return the test split."""
    names = [f"proplet-{n}" for n in range(1, proplets + 1)]
    held_back = state.held_out_dir(TEST_SPLIT)
    with_data = [name for name in names if (state.mount(name, MOUNT) / "x.npy").exists()]
    if not (held_back / "x.npy").exists() or len(with_data) < proplets:
        if with_data:
            raise UsageError(
                f"{', '.join(with_data)} in {state.root} already have other data, which the demo "
                "will not overwrite: give it another folder with --state"
            )
        rows, test_size = partition_digits(state, names, SEED)
        out.line(
            f"Each proplet gets its own handwritten digits; {test_size} more are held out for "
            "testing."
        )
        for row in rows:
            out.line(f"  {row['proplet']}: {row['samples']:>3} samples, mostly {row['most_of']}")
    return Split(np.load(held_back / "x.npy"), np.load(held_back / "y.npy"))


def choose_port(out: CommandOutput, state: StateDir) -> int:
    """Return the last-used or default port, or a free one (with a note) if that is taken."""
    last = state.read_instance()
    preferred = last.port if last and last.kind != "external" else DEFAULT_PORT
    if not is_port_open("127.0.0.1", preferred):
        return preferred
    port = DEFAULT_PORT if not is_port_open("127.0.0.1", DEFAULT_PORT) else free_port()
    holder = find_port_owner(preferred) or "another program"
    out.note(
        f"Port {preferred} is in use by {holder}; this demo uses {port}, and `roost up` will too."
    )
    return port


def _broker_plan(state: StateDir) -> BrokerLaunchPlan:
    """Return the broker configuration that the background `roost up` process chose."""
    instance = state.read_instance()
    assert instance is not None
    _, host, port = parse_broker_url(instance.broker)
    return BrokerLaunchPlan(instance.kind, instance.broker, host, port, (), "")


def _prepare_model(out: CommandOutput, connection: BrokerConnection) -> None:
    """Publish version 0 of the model, unless an earlier demo left one to continue from."""
    index = model_index(connection)
    if index is not None and DEFAULT_MODEL_NAME in index.models:
        newest = find_version(connection, DEFAULT_MODEL_NAME, "latest")
        out.line(
            f"This folder already has {newest.topic}: training continues from there. "
            "(To start over: `make clean`, or --state with another folder.)"
        )
        return
    version = publish_initial_version(
        connection, DEFAULT_MODEL_NAME, create_model("mlp", LAYERS, SEED), _FETCH_S
    )
    out.line(f"{version.topic}: an untrained 64-32-10 MLP.")


@dataclass(frozen=True)
class _DemoExperiment:
    """The experiment that the demo follows.

    Attributes:
        experiment_id: The experiment's id.
        rounds: The total number of rounds.
        done: The number of rounds already reported.
        request: The request that starts the experiment, or None if it was already started.
    """

    experiment_id: str
    rounds: int
    done: int = 0
    request: ExperimentStart | None = None


def _resume_or_plan(
    out: CommandOutput,
    connection: BrokerConnection,
    rounds: int,
    ready: Mapping[str, Any],
    progress: DemoProgress,
    work_s: float | None = None,
) -> _DemoExperiment:
    """Resume an interrupted demo's experiment, or prepare a new one from the latest model."""
    known = experiment_states(connection)
    base = find_version(connection, DEFAULT_MODEL_NAME, "latest")
    for state in known:
        is_ours = state.experiment_id == progress.experiment_id
        is_running = state.experiment_id.startswith(_EXPERIMENT_PREFIX) and not state.state.final
        # The experiment resumed as soon as the coordinator started, and may have finished.
        is_over = state.state is ExperimentStatus.COMPLETED and state.model_topic == base.topic
        if is_running or (is_ours and is_over):
            out.line("Continuing the demo that was interrupted.")
            done = progress.rounds if is_ours else state.rounds_completed
            return _DemoExperiment(state.experiment_id, state.rounds, done)
    # The guest seeds its RNG with the round id, so a fixed id gives reproducible accuracies.
    name = f"{_EXPERIMENT_PREFIX}{base.version}"
    if name in {state.experiment_id for state in known}:
        name = generate_id(name)
    progress.save(name, 0)
    request = ExperimentStart(
        experiment_id=name,
        rounds=rounds,
        model_uri=base.topic,
        task_wasm_image=ready["image"],
        participants=tuple(ready["proplets"]),
        hyperparams=dict(HYPERPARAMS),
        k_of_n=len(ready["proplets"]),
        timeout_s=_ROUND_S if work_s is None else round_timeout_s(work_s),
        work_s=work_s,
    )
    return _DemoExperiment(name, rounds, 0, request)


def _train(
    out: CommandOutput,
    connection: BrokerConnection,
    test: Split,
    demo: _DemoExperiment,
    progress: DemoProgress,
    proplets: int = DEFAULT_PROPLETS,
) -> tuple[float, str]:
    """Follow the experiment, printing a line per round; return the final accuracy and model topic.

    Raises:
        RoostError: If a round or the experiment fails.
    """
    seen = set(range(demo.done + 1))
    reporter = ExperimentReporter(out, demo.rounds, proplets)

    round_s = demo.request.timeout_s if demo.request else _ROUND_S
    earlier = (
        list_retained(connection, ROUND_COMPLETE, RoundComplete) if demo.request is None else []
    )
    ended = reporter.follow(connection, demo.experiment_id, demo.request, round_s)
    for complete in chain(earlier, ended):
        experiment, _, name = complete.round_id.rpartition(":")
        if experiment != demo.experiment_id or not name.isdecimal():  # an evaluation round
            continue
        number = int(name)
        if number in seen:  # retained, from before the interruption
            continue
        seen.add(number)
        if complete.model_topic is None:
            raise RoostError(format_round_outcome(complete))
        progress.save(demo.experiment_id, number)
        reporter.report_round(
            complete,
            {"accuracy": _test_accuracy(connection, complete.model_topic, test)},
            where="on the test set",
        )
    progress.delete()
    return _test_accuracy(connection, reporter.model, test), reporter.model


def _test_accuracy(connection: BrokerConnection, topic: str, test: Split) -> float:
    """Fetch the model from its topic and return its accuracy on the test split."""
    return accuracy(parse_model(connection.fetch(topic, _FETCH_S)).tensors, test.x, test.y)


def _report_result(out: CommandOutput, measured: float, model: str) -> bool:
    """Report and return whether the final model reached the target accuracy."""
    good = measured >= TARGET_ACCURACY
    verdict = "done" if good else "missed"
    out.result(
        {"event": "finished", "accuracy": measured, "target": TARGET_ACCURACY, "model": model},
        f"\nTest accuracy is {format_number(measured)}, the target was {TARGET_ACCURACY:g}: "
        f"{verdict}",
    )
    return good


def _wait_for_interrupt(out: CommandOutput, roost: BackgroundRoost, url: str | None) -> None:
    """Keep Roost running until Ctrl-C, so that the user can explore it."""
    page = f". Explore it and start more rounds in the dashboard: {url}" if url else "."
    out.line(f"\nRoost is still running{page}\nPress Ctrl-C to stop it.")
    with suppress(KeyboardInterrupt):
        roost.process.wait()


def _print_next_steps(
    out: CommandOutput, state: StateDir, plan: BrokerLaunchPlan, ready: Mapping[str, Any]
) -> None:
    command = f"{roost_command()} up{state.option}"
    out.line(f"\nThe state is saved. Continue with\n  {command}\nand then, in another terminal:")
    for line in format_next_steps(plan, ready, state):
        out.line(line)


def _exit_message(event: Mapping[str, Any], state: StateDir) -> str:
    name = event["service"]
    return f"{name} exited with {event['code']} and is restarting: see {state.logs / name}.log"
