"""The server side: Flower's `Grid` interface, implemented with Roost tasks."""

import hashlib
import json
import secrets
import sys
import tempfile
import time
from argparse import Namespace
from collections.abc import Iterable
from concurrent.futures import wait
from pathlib import Path

from flwr.app import Context, Error, Message, RecordDict
from flwr.common.constant import SUPERLINK_NODE_ID, ErrorCode
from flwr.serverapp import Grid
from flwr.serverapp.strategy import strategy
from flwr.supercore.run import Run
from roost.client import RoostError, connect

from roost_flower.dispatcher import Dispatcher, Job
from roost_flower.project import Project
from roost_flower.records import read_records, write_records

REPLY_MESSAGE_UNAVAILABLE, CLIENT_APP_CRASHED = 4, 8  # Flower 1.47's `ErrorCode` lacks both.
ERROR_CODES = {ConnectionError: ErrorCode.NODE_UNAVAILABLE, ChildProcessError: CLIENT_APP_CRASHED}


class RoostGrid(Grid):
    """A grid in which each message is a task, and each node is a device."""

    def __init__(self, dispatcher: Dispatcher, project: Project, folder: Path) -> None:
        self._dispatcher, self._project, self._folder = dispatcher, project, folder
        self._run = Run.create_empty(secrets.randbits(63))
        self._names: dict[int, str] = {}
        self._sent: dict[str, tuple[Message, Job]] = {}

    def set_run(self, run: Run) -> None:
        self._run = run

    @property
    def run(self) -> Run:
        return self._run

    def create_message(self, content, message_type, dst_node_id, group_id, ttl=None) -> Message:  # noqa: ANN001
        return Message(content, dst_node_id, message_type, ttl=ttl, group_id=group_id)

    def get_node_ids(self) -> list[int]:
        """Return the IDs of the available devices. An ID is derived from the device's name."""
        names = self._dispatcher.nodes()
        ids = [int.from_bytes(hashlib.sha256(name.encode()).digest()[:7]) for name in names]
        self._names.update(zip(ids, names, strict=True))
        return ids

    def push_messages(self, messages: Iterable[Message]) -> list[str]:
        """Launch a task for each message. Content that messages share is written once."""
        self.get_node_ids()
        ids, batches = [], {}
        for message in messages:
            task_id = f"flower-{secrets.token_hex(12)}"
            vars(message.metadata)["_message_id"] = task_id  # Flower has no setter.
            fields = {key[1:]: value for key, value in vars(message.metadata).items()}
            fields.pop("delivered_at", None)  # Flower 1.42 has it, but `Metadata()` rejects it.
            request = {
                "app": self._project.name,
                "config": self._project.config,
                "metadata": fields,
            }
            name = self._names.get(fields["dst_node_id"])
            deadline = time.monotonic() + message.metadata.ttl
            job = Job(task_id, name or str(fields["dst_node_id"]), json.dumps(request), deadline)
            self._sent[task_id] = Message(metadata=message.metadata, content=RecordDict()), job
            ids.append(task_id)
            if name is None:
                job.reply.set_exception(ConnectionError("unknown node"))
            else:
                batches.setdefault(id(message.content), (message.content, []))[1].append(job)
        for content, jobs in batches.values():
            file = self._folder / jobs[0].task_id
            write_records(file, {"task": file.name}, content)  # The ID makes each blob unique.
            self._dispatcher.submit(file, jobs)
        return ids

    def pull_messages(self, reply_to_message_ids=None, *, message_ids=None) -> list[Message]:  # noqa: ANN001
        """Return the replies that have arrived (`None`: all). A failed task yields an error."""
        if reply_to_message_ids is not None and message_ids is not None:
            raise TypeError("pass either `reply_to_message_ids` or its old name, `message_ids`")
        ids = reply_to_message_ids if message_ids is None else message_ids
        known = [i for i in dict.fromkeys(self._sent if ids is None else ids) if i in self._sent]
        return [_reply(*self._sent.pop(id_)) for id_ in known if self._sent[id_][1].reply.done()]

    def send_and_receive(
        self, messages: Iterable[Message], *, timeout: float | None = None
    ) -> list[Message]:
        """Return the replies that arrive within `timeout` seconds, and cancel the other tasks."""
        ids = self.push_messages(messages)
        wait([self._sent[id_][1].reply for id_ in ids], timeout)
        replies = self.pull_messages(ids)
        self.cancel(ids)
        return replies

    def cancel(self, message_ids: list[str] | None = None) -> None:
        """Cancel the tasks of some messages, or of all."""
        for id_ in list(self._sent) if message_ids is None else message_ids:
            if sent := self._sent.pop(id_, None):
                sent[1].deadline = 0


def _reply(request: Message, job: Job) -> Message:
    """Build a finished job's reply. Its metadata comes from the request, never from the device."""
    try:
        header, content = read_records(file := job.reply.result())
        file.unlink()
        if header["error"] is None:
            return Message(content, reply_to=request)
        code, reason = int(header["error"][0]), header["error"][1]
    except Exception as error:  # noqa: BLE001 - a device may send any bytes
        code, reason = ERROR_CODES.get(type(error), REPLY_MESSAGE_UNAVAILABLE), error
    return Message(Error(code, f"{job.proplet}: {reason}"), reply_to=request)


def _send_and_receive(grid: Grid, messages: Iterable[Message], timeout: float) -> list[Message]:
    """Replace the loop of Flower 1.47's strategies, which polls slowly and never cancels a task."""
    return list(grid.send_and_receive(messages, timeout=timeout))


def main(options: Namespace) -> None:
    """Run the ServerApp to its end."""
    strategy.send_and_receive = _send_and_receive
    project = Project(options.app, options.config, is_server=True)
    try:
        roost = connect(options.broker, state=options.state)
    except RoostError as error:
        sys.exit(f"error: {error}")
    with tempfile.TemporaryDirectory(prefix="roost-flower-") as folder, roost.wire() as wire:
        dispatcher = Dispatcher(roost, wire, options.program, options.node_timeout)
        print(f"Devices that allow program:{options.program}: {dispatcher.nodes()}", flush=True)
        grid = RoostGrid(dispatcher, project, Path(folder))
        context = Context(grid.run.run_id, SUPERLINK_NODE_ID, {}, RecordDict(), {**project.config})
        try:
            project.load("serverapp", context.run_id, context.node_id)(grid, context)
        finally:
            grid.cancel()
            dispatcher.close()
