"""A temporary Apache Kafka cluster on loopback, for this example and for Roost's tests.

`python local_kafka.py` only downloads Kafka.
"""

import subprocess
import sys
import time
import uuid
from contextlib import ExitStack, contextmanager

from java_runtime import QUICK_START, download, find_java

LIBRARIES = ("org.apache.kafka:kafka_2.13:4.4.0", "org.slf4j:slf4j-simple:1.7.36")
START_TIMEOUT_S = 240


@contextmanager
def cluster(folder, free_port, nodes=1, settings=None):
    """Run Kafka without automatic topic creation, and yield its bootstrap servers.

    Args:
        folder: The folder for each node's data, `kafka-N`, and log, `kafka-N.log`.
        free_port: A function that returns an unused port.
        nodes: The number of nodes. Each is a broker and a controller.
        settings: Additional broker settings. The listeners are `CLIENT` and `CONTROLLER`.
    """
    java = [find_java(), *QUICK_START, "-Xmx512m", "-cp", download(*LIBRARIES)]
    clients = {node: f"127.0.0.1:{free_port()}" for node in range(1, nodes + 1)}
    controllers = {node: f"127.0.0.1:{free_port()}" for node in clients}
    format_storage = [*java, "kafka.tools.StorageTool", "format", "-t", uuid.uuid4().hex[:21] + "A"]
    with ExitStack() as stack:
        processes = {}
        for node, address in clients.items():
            config, log_file = f"kafka-{node}.properties", folder / f"kafka-{node}.log"
            properties = _node_settings(node, address, controllers) | (settings or {})
            (folder / config).write_text("".join(f"{k}={v}\n" for k, v in properties.items()))
            log = stack.enter_context(log_file.open("w"))
            options = {"cwd": folder, "stdout": log, "stderr": log}
            if subprocess.call([*format_storage, "-c", config], **options):
                _fail(log_file)
            process = subprocess.Popen([*java, "kafka.Kafka", config], **options)
            processes[log_file] = stack.enter_context(process)
            stack.callback(process.kill)  # A clean shutdown would wait for the other nodes.
        deadline = time.monotonic() + START_TIMEOUT_S
        for log_file, process in processes.items():
            while b"Kafka Server started" not in log_file.read_bytes():
                if process.poll() is not None or time.monotonic() > deadline:
                    _fail(log_file)
                time.sleep(0.1)
        yield ",".join(clients.values())


def _node_settings(node, address, controllers):
    replicas = min(3, len(controllers))
    return {
        "process.roles": "broker,controller",
        "node.id": node,
        "controller.quorum.voters": ",".join(f"{n}@{voter}" for n, voter in controllers.items()),
        "listeners": f"CLIENT://{address},CONTROLLER://{controllers[node]}",
        "listener.security.protocol.map": "CLIENT:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "controller.listener.names": "CONTROLLER",
        "inter.broker.listener.name": "CLIENT",
        "log.dirs": f"kafka-{node}",
        "log.cleaner.dedupe.buffer.size": 2**22,
        "auto.create.topics.enable": "false",
        "num.partitions": len(controllers),
        "default.replication.factor": replicas,
        "min.insync.replicas": replicas // 2 + 1,
        "offsets.topic.num.partitions": 1,
        "offsets.topic.replication.factor": replicas,
        # A busy machine must not make a node seem dead.
        "initial.broker.registration.timeout.ms": START_TIMEOUT_S * 1000,
        "broker.session.timeout.ms": 60_000,
        "controller.quorum.fetch.timeout.ms": 10_000,
    }


def _fail(log_file):
    sys.exit(f"{log_file.read_text()[-2000:]}\nKafka failed to start; see {log_file}")


if __name__ == "__main__":
    download(*LIBRARIES)
