"""Run sensors, two fog nodes and a cloud on this machine: `python run.py`.

All output goes to the folder `./edge-fog-cloud`: every global model, checkpoints, logs,
and the loss after each round in `loss.csv`.
"""

import argparse
import csv
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager
from importlib.util import find_spec
from itertools import count, islice
from pathlib import Path

import detector
import local_kafka
from java_runtime import MIN_JAVA, java_version

HERE = Path(__file__).parent
STATE = Path("edge-fog-cloud")
REQUIREMENTS = {
    "roost": 'pip install "roost[streaming] @ git+URL", with the address of its repository as URL',
    "pyspark": "pip install pyspark==4.3.0",
    "confluent_kafka": "pip install confluent-kafka",
}
TOPICS = ("sensor-data-node-1", "sensor-data-node-2", "global-model", "model-weights")
START_TIMEOUT_S = 600
MAX_FAILED_ROUNDS = 3
"""The number of consecutive rounds without a new model after which the example stops."""
MAX_PARTIAL_ROUNDS = 8
"""The same for rounds that miss a node. A restarted node may miss several."""


def missing():
    """Yield each missing dependency with its install command."""
    yield from (f"{name}: {fix}" for name, fix in REQUIREMENTS.items() if find_spec(name) is None)
    if (version := java_version()) < MIN_JAVA:
        here = f" (found Java {version})" if version else ""
        yield f"Java {MIN_JAVA} or newer, for Spark: apt install default-jre-headless{here}"


def free_port():
    """Return a free loopback port."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        return server.getsockname()[1]


@contextmanager
def running(name, *argv):
    """Run a process with its own log file, and stop it on exit."""
    paths = os.pathsep.join(filter(None, [str(HERE), os.environ.get("PYTHONPATH")]))
    spark = {"SPARK_LOCAL_IP": "127.0.0.1"}
    env = {**os.environ, "PYTHONPATH": paths, **spark}
    with (STATE / f"{name}.log").open("a") as log:
        process = subprocess.Popen(
            list(map(str, argv)), stdout=log, stderr=log, env=env, start_new_session=True
        )
        try:
            yield process
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGTERM)
            process.wait()


def prepare_streams(servers):
    """Create the topics and download Spark's connector, so that failures are not hidden in logs."""
    from fog import download_connector  # noqa: PLC0415 - may not be installed
    from roost.streaming.kafka import Kafka  # noqa: PLC0415
    from roost.streaming.record_log import LogUnavailableError  # noqa: PLC0415

    kafka = Kafka(servers, "example")
    try:
        for topic in TOPICS:
            kafka.ensure_topic(topic)
    except LogUnavailableError as error:
        sys.exit(str(error))
    download_connector()


def pause(deadline, problem):
    """Wait before the next attempt, or exit with `problem` after the deadline."""
    if time.monotonic() > deadline:
        sys.exit(f"{problem} within {START_TIMEOUT_S} s; see the logs in {STATE}")
    time.sleep(0.5)


class Fog:
    """A supervised fog node that resumes from its checkpoint after a restart."""

    def __init__(self, stack, servers, node):
        self.folder = STATE / f"fog-{node}"
        more = ("--servers", servers, "--node", node, "--folder", self.folder)
        self._argv = (self.folder.name, sys.executable, HERE / "fog.py", *more)
        self._stack, self._process, self._exits = stack, None, 0

    def ensure_running(self):
        """Start the node if it is not running; exit if it keeps failing before its first batch."""
        if self._process is None or self._process.poll() is not None:
            if self._process is not None:
                self._exits += 1
                back = f"restarted {self.folder.name} from its checkpoint"
                print(f"             {back}", flush=True)
            if self._exits > 2 and not self.alone:
                sys.exit(f"{self.folder.name} failed to start; see {self.folder}.log")
            self._process = self._stack.enter_context(running(*self._argv))

    def kill(self):
        """Kill the node and its child processes."""
        os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()

    @property
    def alone(self):
        """The node's local-only model, or None before its first batch."""
        file = self.folder / "node.json"
        return json.loads(file.read_text())["alone"] if file.exists() else None


def start_cloud(servers):
    """Start a Roost whose two proplets are proxies for the fog nodes."""
    roost = [sys.executable, "-m", "roost.cli"]
    state = ["--state", str(STATE / "cloud")]
    cloud = running("cloud", *roost, "up", "--proplets", "2", "--port", free_port(), *state)
    for node in ("1", "2"):
        ask = ["kafka", "ask", "--servers", servers, "--node", f"fog-{node}"]
        topics = ["--tasks", "global-model", "--answers", "model-weights"]
        allow = ["program", "allow", "fog", "--on", f"proplet-{node}", "--network", "--stay"]
        command = [*roost, *allow, *state, "--", *roost, *ask, *topics]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    return cloud


def connect_to_cloud(deadline):
    """Wait until both proplets are online, and return the client."""
    from roost.client import RoostError, connect  # noqa: PLC0415 - may not be installed

    while True:
        try:
            roost = connect(state=STATE / "cloud")
            if sum("fog" in proplet.programs for proplet in roost.proplets()) == 2:
                return roost
        except RoostError:
            pass
        pause(deadline, "the cloud did not start")


def show(round_, model, table):
    """Evaluate a model, print its metrics and append them to the CSV file."""
    recall, false = detector.evaluate(model)
    healthy = islice(detector.readings("healthy", 0, 1, faults=0), 500)
    loss = detector.loss(model, [(x, y) for x, y, _ in healthy])
    table.writerow([round_, round(loss, 4), round(recall, 4), round(false, 4)])
    alarms = f"recall {recall:4.0%}   false alarms {false:4.0%}"
    print(f"{round_:12} loss {loss:.3f}   {alarms}", flush=True)


def train(roost, nodes, rounds, kill, table):
    """Run at least `rounds` rounds, and continue until one includes every node."""
    wait_s = 60.0  # the first round also starts the nodes' proxies
    failed = partial = 0
    for number in count(1):
        policy = {"program": "fog", "timeout_s": wait_s, "on_timeout": "aggregate"}
        *_, ended = roost.rounds.watch(roost.rounds.start(f"fog-round-{number}", **policy))
        wait_s = min(max(10.0, 5 * ended.duration_s), 60.0)
        if ended.model_topic is None:
            print(f"round {number:<6} {ended.message}", flush=True)
        else:
            model = roost.models.pull(ended.model_topic)
            show(f"round {number}", {name: model[name].tolist() for name in ("w", "b")}, table)
        late = [name for name, verdict in ended.verdicts.items() if verdict != "accepted"]
        if late:
            print(f"             without {', '.join(late)}", flush=True)
        failed = failed + 1 if ended.model_topic is None else 0
        partial = partial + 1 if late or failed else 0
        if failed == MAX_FAILED_ROUNDS:
            sys.exit(f"{failed} rounds in a row failed; see the logs in {STATE}")
        if partial == MAX_PARTIAL_ROUNDS:
            sys.exit(f"{partial} rounds in a row missed a node; see the logs in {STATE}")
        if not partial and number >= rounds:
            return
        if number == kill:
            nodes[1].kill()
            print("             killed fog-2", flush=True)
            continue  # the next round runs without it
        for node in nodes:
            node.ensure_running()


def main():
    """Run the example."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--servers", help="Kafka's address; default: start a temporary Kafka")
    parser.add_argument("--rounds", type=int, default=4, help="minimum number of rounds")
    parser.add_argument("--kill", type=int, default=2, help="kill a fog node after this round")
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # so that child processes are stopped
    if missing_packages := list(missing()):
        sys.exit("this example needs\n  " + "\n  ".join(missing_packages))
    shutil.rmtree(STATE, ignore_errors=True)
    STATE.mkdir()
    with ExitStack() as stack, (STATE / "loss.csv").open("w", buffering=1) as file:
        table = csv.writer(file)
        table.writerow(["round", "loss", "faults found", "false alarms"])
        servers = args.servers or stack.enter_context(local_kafka.cluster(STATE, free_port))
        prepare_streams(servers)
        nodes = [Fog(stack, servers, node) for node in ("1", "2")]
        for node in nodes:
            node.ensure_running()
        print("starting Spark, which can take a minute …", flush=True)
        stack.enter_context(running("sensors", sys.executable, HERE / "sensors.py", servers))
        stack.enter_context(start_cloud(servers))
        deadline = time.monotonic() + START_TIMEOUT_S
        roost = connect_to_cloud(deadline)
        while not all(node.alone for node in nodes):
            for node in nodes:
                node.ensure_running()
            pause(deadline, "a fog node received no readings")
        dashboard = json.loads((STATE / "cloud/roost.json").read_text())["dashboard"]
        print(f"two fog nodes are training; dashboard: {dashboard}", flush=True)
        train(roost, nodes, args.rounds, args.kill, table)
        for node in nodes:
            show(f"{node.folder.name} alone", node.alone, table)
            node.kill()  # on SIGTERM, Spark would log many errors first


if __name__ == "__main__":
    main()
