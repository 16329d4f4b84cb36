"""A Flower app that provokes failures, and records the replies that the ServerApp receives."""

import json
import os
import signal
import threading
import time
from pathlib import Path

import numpy as np
from flwr.app import ArrayRecord, ConfigRecord, Message, RecordDict
from flwr.clientapp import ClientApp
from flwr.serverapp import ServerApp
from flwr.serverapp.strategy import FedAvg

client = ClientApp()
server = ServerApp()
handled = []


@client.query()
def query(message, context):
    action = message.content["config"]["action"]
    count = context.state.setdefault("count", ConfigRecord({"value": 0}))
    count["value"] += 1
    handled.append(action)
    if action == "raise":
        raise ValueError("no data")
    if action == "crash":
        os.kill(os.getpid(), signal.SIGKILL)
    if action == "hang":
        threading.Event().wait()
    report = {"count": count["value"], "handled": len(handled), "node": context.node_id}
    report |= {"node_config": context.node_config, "run_config": context.run_config}
    reply = RecordDict({"report": ConfigRecord({"json": json.dumps(report)})})
    for name, record in message.content.array_records.items():
        reply[name] = ArrayRecord([array + 1 for array in record.to_numpy_ndarrays()])
    return Message(reply, reply_to=message)


def request(node, action="count", ttl=None, **records):
    content = RecordDict({"config": ConfigRecord({"action": action}), **records})
    return Message(content, node, "query", ttl=ttl)


def describe(reply):
    if reply.has_error():
        return {"code": reply.error.code, "reason": reply.error.reason}
    return json.loads(reply.content["report"]["json"])


def ask(grid, *messages, timeout=None):
    return [describe(reply) for reply in grid.send_and_receive(messages, timeout=timeout)]


def pull(grid, ids):
    while not (replies := list(grid.pull_messages(ids))):
        time.sleep(0.05)
    return describe(replies[0])


def messages(grid, nodes, _config):
    node = nodes[0]
    large, small = np.arange(1_200_000.0), np.arange(3)
    records = {"large": ArrayRecord([large, small]), "small": ArrayRecord([small])}
    content = request(node, **records).content
    replies = list(grid.send_and_receive([Message(content, node, "query") for node in nodes]))
    return {
        "first": [describe(reply) for reply in replies],
        "sources": [reply.metadata.src_node_id for reply in replies] == nodes,
        "large": [
            all(
                map(
                    np.array_equal,
                    reply.content["large"].to_numpy_ndarrays(),
                    [large + 1, small + 1],
                )
            )
            and np.array_equal(reply.content["small"].to_numpy_ndarrays(), [small + 1])
            for reply in replies
        ],
        "ordered": ask(grid, request(node), request(node), request(node)),
        "raised": ask(grid, request(node, "raise"), request(node)),
        "crashed": ask(grid, request(node, "crash"), request(node)),
        "timed_out": ask(grid, request(node, "hang"), timeout=1),
        "expired": ask(grid, request(node, "hang", ttl=1)),
        "recovered": ask(grid, request(node)),
        "unknown": ask(grid, request(12345)),
    }


def count(grid, nodes, _config):
    return ask(grid, *map(request, nodes))


def pull_filters(grid, nodes, _config):
    """Return the counts of the replies that each form of `pull_messages` yields."""
    ids = grid.push_messages([request(nodes[0]) for _ in range(3)])
    ask(grid, request(nodes[0]))  # A node replies in order, so the other replies have arrived.
    pulled = {
        "empty": grid.pull_messages([]),
        "new_name": grid.pull_messages(reply_to_message_ids=ids[1:2]),
        "old_name": grid.pull_messages(message_ids=ids[:1]),
        "unfiltered": grid.pull_messages(),
    }
    return {form: [describe(reply)["count"] for reply in pulled[form]] for form in pulled}


class HangingStrategy(FedAvg):
    """A strategy whose training messages are never answered."""

    def configure_train(self, _round, _arrays, _config, grid):
        """Make every node hang."""
        return [request(node, "hang") for node in grid.get_node_ids()]


def time_out_strategy(grid, nodes, config):
    HangingStrategy(fraction_evaluate=0.0).start(grid, ArrayRecord(), num_rounds=1, timeout=1)
    return ask(grid, *map(request, nodes), timeout=config["timeout"])


def lose_device(grid, nodes, config):
    ids = grid.push_messages([request(nodes[0], "hang")])
    os.kill(config["pid"], signal.SIGKILL)
    return {"reply": pull(grid, ids), "nodes": list(grid.get_node_ids())}


@server.main()
def main(grid, context):
    config = context.run_config
    while len(nodes := list(grid.get_node_ids())) < config["devices"]:
        time.sleep(0.05)
    result = globals()[config["scenario"]](grid, nodes, config)
    Path(config["folder"], "rounds.json").write_text(json.dumps(result))
