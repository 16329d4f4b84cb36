"""Round latency, from publishing the request to receiving `complete`.

The real guest trains on a single sample, so its own work is negligible. Two lower bounds are
measured in the same run: the guest processes alone, run concurrently without any service, and the
transfer floor (see floor.py) for the remaining overhead. Services on one machine normally exchange
large files through a shared folder; alternating runs disable that, as on separate machines.
"""

import itertools
import json
import os
import random
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from types import MappingProxyType
from typing import Any, Protocol

import numpy as np
from roost.chassis.effects import Publish
from roost.chassis.mqtt.session import Session
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings
from roost.chassis.transfer.blobs import blob_messages, build_manifest, manifest_message
from roost.chassis.transfer.fetcher import RetainedFetcher, publish_all
from roost.client_wasm import guest_path
from roost.proplet.guest import GuestRun, ModuleCache, run_guest
from roost.protocol.round import topics
from roost.protocol.round.formats.model import Model, ModelFormat, encode_model
from roost.protocol.round.messages import RoundComplete, RoundStart, RoundStatus
from roost.protocol.task import topics as task_topics
from roost.wire.blob import INLINE_LIMIT

from benchmarks.comparison import alternating_medians, numbered
from benchmarks.rounds.floor import run_floor

METHOD = (
    "Round latency, from publishing the request to receiving `complete`, with every service in "
    "its own process. The transfer floor moves the same bytes with bare paho clients, averages "
    "them and calls fsync once; it validates nothing and stores no recovery state. The overhead "
    "of 1M-parameter rounds, with its target, is in [large-speed](#large-speed)."
)
BIN = Path(sys.executable).parent
DEADLINE_S = 120.0
ROUNDS = 15
CASES = (
    ("4 × 10k parameters", 4, (64, 128, 10), 0.5),
    ("4 × 1M parameters", 4, (784, 1000, 200, 10), 0.7),
    ("10 × 1M parameters", 10, (784, 1000, 200, 10), 1.5),
)
BROKER_ALONE = {"ROOST_BLOBS_DIR": os.devnull}


class RunRound(Protocol):
    """A callable that runs one round."""

    def __call__(self, n: int, **request: Any) -> float:
        """Run a round on version `n` with extra request fields, and return its seconds."""


def measure() -> list[dict[str, Any]]:
    """Return two rows per case."""
    return [row for case in CASES for row in measure_case(*case)]


def measure_case(
    name: str, proplets: int, layers: tuple[int, ...], budget_s: float
) -> list[dict[str, Any]]:
    """Measure one case's rounds and their lower bounds."""
    names = [f"proplet-{n}" for n in range(1, proplets + 1)]
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        state = Path(folder)
        model = write_model(state / "model", layers)
        variants = [("here", {})]
        if model.stat().st_size > INLINE_LIMIT:
            variants.append(("alone", BROKER_ALONE))
        sites = [
            stack.enter_context(site(state / variant, names, model, layers[0], env))
            for variant, env in variants
        ]
        runs = [numbered(run) for _, run in sites]
        value, *through_broker = alternating_medians(runs, ROUNDS, warm_up_turns=1)
        floor = None if through_broker else run_floor(sites[0][0], proplets, model, state)
        stack.close()
        # Skip the first run, which includes compilation.
        here = state / "here"
        alone = statistics.median([run_alone(here, names, model) for _ in range(6)][1:])
    if through_broker:
        label = f"{name}, all files through the broker"
        baseline = "large files through a shared folder", value
        detail = time_row(label, through_broker[0], baseline, budget_s)
    else:  # No target, because the floor of a small model transfers almost nothing.
        label = f"{name}, overhead beyond the guests"
        detail = time_row(label, value - alone, ("transfer floor", floor), None)
    return [time_row(name, value, ("guest processes only", alone), budget_s), detail]


def time_row(
    name: str, seconds: float, baseline: tuple[str, float], budget_s: float | None
) -> dict[str, Any]:
    """Return a result row, without a target if `budget_s` is None."""
    return {
        "row": name,
        "value": seconds,
        "unit": "s",
        "peer": baseline[0],
        "peer_value": baseline[1],
        "ratio": seconds / baseline[1],
        "budget": "–" if budget_s is None else f"≤ {budget_s:g} s",
        "met": budget_s is None or seconds <= budget_s,
    }


@contextmanager
def site(
    state: Path,
    names: list[str],
    model: Path,
    features: int,
    env: Mapping[str, str],
    *,
    broker: str = "",
) -> Iterator[tuple[int, RunRound]]:
    """Start Roost, and yield the broker's port and a function that runs a round."""
    for proplet in names:
        write_sample(state / "proplets" / proplet / "data" / "train", features)
    with roost_up(state, len(names), env, broker=broker) as url:
        session = Session(BrokerSettings(broker=url), "bench", rng=random.Random(1), clean=True)
        session.start()
        image = prepare(session, state, names, model)

        def run(n: int, **request: Any) -> float:
            return one_round(session, n, names, image, **request)

        yield int(url.rpartition(":")[2]), run
        session.stop()


def write_sample(folder: Path, features: int) -> None:
    """Write one training sample."""
    folder.mkdir(parents=True)
    np.save(folder / "x.npy", np.ones((1, features), np.float32))
    np.save(folder / "y.npy", np.zeros(1, np.int64))


def write_model(path: Path, layers: tuple[int, ...]) -> Path:
    """Write version 0 of an MLP."""
    rng = np.random.default_rng(0)
    tensors = {}
    for i, (inputs, outputs) in enumerate(itertools.pairwise(layers)):
        tensors[f"layers.{i}.weight"] = rng.normal(0, 0.05, (outputs, inputs)).astype(np.float32)
        tensors[f"layers.{i}.bias"] = np.zeros(outputs, np.float32)
    metadata = {"architecture": "mlp", "version": "0", "name": "global_model"}
    path.write_bytes(encode_model(Model(ModelFormat.SAFETENSORS, tensors, metadata)))
    return path


@contextmanager
def roost_up(
    state: Path, proplets: int, env: Mapping[str, str] = MappingProxyType({}), *, broker: str = ""
) -> Iterator[str]:
    """Run `roost up` on the given broker or a free port, and yield the broker's URL."""
    port = free_port()
    command = [str(BIN / "roost"), "up", "--state", str(state.resolve())]
    command += ["--proplets", str(proplets)]
    with (state / "up.log").open("wb") as log:
        argv = [*command, *(["--broker", broker] if broker else ["--port", str(port)])]
        # In the repository, a release would load the working tree's workload bindings.
        process = subprocess.Popen(
            argv, stdout=log, stderr=log, env={**os.environ, **env}, cwd=state
        )
    try:
        yield broker or f"mqtt://127.0.0.1:{port}"
    finally:
        process.send_signal(signal.SIGINT)
        process.wait(30)


def free_port() -> int:
    """Return a loopback port that is free now."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        port: int = server.getsockname()[1]
        return port


def prepare(session: Session, state: Path, names: list[str], model: Path) -> str:
    """Wait for all services, publish the model, and return the guest's image reference."""
    assert session.wait_connected(DEADLINE_S)
    ready = (task_topics.WORKLOADS_STATE, topics.MODEL_INDEX, topics.COORDINATOR_STATE)
    await_topics(session, [topic.format() for topic in ready])
    await_topics(session, [task_topics.PRESENCE.format(proplet_id=name) for name in names])
    image = offer_file(session, guest_path(), state)
    publish_model(session, model)
    fetcher = RetainedFetcher(session)
    fetcher.fetch_topic(topics.MODEL.format(name="global_model", version=0), DEADLINE_S)
    return image


def await_topics(session: Session, wanted: list[str]) -> None:
    """Wait until each topic has a retained message."""
    fetcher = RetainedFetcher(session)
    for topic in wanted:
        fetcher.fetch_topic(topic, DEADLINE_S)


def offer_file(session: Session, path: Path, _state: Path) -> str:
    """Offer the guest as a blob and return its image reference."""
    manifest = build_manifest("bench", path)
    publish_all(session, blob_messages(manifest, path), DEADLINE_S)
    return f"blob:{manifest.owner}/{manifest.sha256}"


def publish_model(session: Session, model: Path) -> None:
    """Publish version 0, inline or as a blob."""
    topic = topics.MODEL_PUBLISH.format()
    if model.stat().st_size <= INLINE_LIMIT:
        publish_all(session, [Publish(topic, model.read_bytes())], DEADLINE_S)
        return
    manifest = build_manifest("bench", model)
    publish_all(session, blob_messages(manifest, model), DEADLINE_S)
    publish_all(session, [manifest_message(topic, manifest)], DEADLINE_S)


def one_round(session: Session, n: int, names: list[str], image: str, **request: Any) -> float:
    """Run a round on the newest version and return its seconds."""
    finished = threading.Event()
    outcome: list[RoundComplete] = []

    def take(received: ReceivedMessage, token: AckToken) -> None:
        session.ack(token)
        outcome.append(RoundComplete.decode(received.payload))
        finished.set()

    start = RoundStart(
        round_id=f"bench-{n}",
        model_uri=topics.MODEL.format(name="global_model", version=n),
        task_wasm_image=image,
        participants=tuple(names),
        hyperparams={"epochs": 1, "lr": 0.01, "batch_size": 1},
        k_of_n=len(names),
        timeout_s=DEADLINE_S,
        **request,
    )
    topic = topics.ROUND_COMPLETE.format(round_id=start.round_id)
    session.subscribe(topic, take)
    begin = time.perf_counter()
    session.publish(Publish(topics.ROUND_START.format(), start.encode()))
    assert finished.wait(DEADLINE_S), f"round {n} timed out"
    seconds = time.perf_counter() - begin
    session.unsubscribe(topic)
    assert outcome[0].outcome is RoundStatus.COMPLETED, outcome[0]
    return seconds


def run_alone(state: Path, names: list[str], model: Path) -> float:
    """Return the seconds to run the same guests concurrently, without any Roost service."""
    inputs = state / "alone-in"
    inputs.mkdir(exist_ok=True)
    shutil.copyfile(model, inputs / "model")
    cache = ModuleCache(state / "alone-cache")

    def run(name: str) -> None:
        work = state / "alone" / name
        work.mkdir(parents=True, exist_ok=True)
        data = state / "proplets" / name / "data" / "train"
        wanted = GuestRun(
            image=guest_path(),
            out=work / "out",
            stdout=work / "stdout",
            env=guest_env(name),
            inputs=inputs,
            mounts={"train": data},
        )
        outcome = run_guest(wanted, cache)
        assert outcome.exit_code == 0, outcome

    with ThreadPoolExecutor(len(names)) as pool:
        begin = time.perf_counter()
        list(pool.map(run, names))
        return time.perf_counter() - begin


def guest_env(name: str) -> dict[str, str]:
    """Return the environment that the binding gives the guest."""
    return {
        "ROUND_ID": "bench",
        "PROPLET_ID": name,
        "MODEL_URI": "fl/models/global_model_v0",
        "HYPERPARAMS": json.dumps({"epochs": 1, "lr": 0.01, "batch_size": 1}),
    }


if __name__ == "__main__":
    os.environ.setdefault("ROOST_LOG_LEVEL", "warning")
    print(json.dumps(measure(), indent=1))
