"""`roost kafka ask|work|copy`: tasks and messages over Apache Kafka."""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Callable
from typing import TYPE_CHECKING

import click
from roost.cli import success_messages
from roost.cli.options import (
    CommandContext,
    combine_options,
    parse_key_values,
    with_broker_options,
    with_local_options,
)
from roost.cli.platform_guards import linux_only
from roost.client.errors import RoostError, UsageError

if TYPE_CHECKING:
    from roost.streaming.kafka import Kafka

_RETRY_S = 5.0


@click.group(name="kafka")
def group() -> None:
    """Exchange tasks and messages over Apache Kafka."""


_server_options = combine_options(
    click.option(
        "--servers",
        required=True,
        envvar="ROOST_KAFKA_SERVERS",
        show_envvar=True,
        metavar="HOST:PORT,…",
        help="Kafka bootstrap servers.",
    ),
    click.option(
        "--set",
        "settings",
        multiple=True,
        metavar="K=V",
        help="Set a librdkafka option, such as security.protocol=ssl. Can be repeated.",
    ),
)
_topic_options = combine_options(
    click.option("--tasks", default="roost-tasks", help="Kafka topic for tasks."),
    click.option("--answers", default="roost-answers", help="Kafka topic for task results."),
)


def _create_client(servers: str, name: str, settings: tuple[str, ...]) -> Kafka:
    try:
        from roost.streaming.kafka import Kafka  # noqa: PLC0415 - an extra
    except ImportError as error:
        raise UsageError(
            "Kafka support is not installed; run `pip install confluent-kafka`"
        ) from error
    return Kafka(servers, f"roost-{name}", parse_key_values("--set", settings))


def _run_forever(call: CommandContext, log: Kafka, job: Callable[[], None]) -> None:
    """Run a job forever. Once Kafka has been reached, retry through outages of any length.

    Raises:
        RoostError: If Kafka is unreachable at the start, or rejects the job's requests.
    """
    from roost.streaming.record_log import LogRejectedError, LogUnavailableError  # noqa: PLC0415

    try:
        log.check()
        while True:
            try:
                job()
            except LogRejectedError:
                raise
            except (LogUnavailableError, ConnectionError) as error:
                call.out.note(f"{error}; retrying")
            time.sleep(_RETRY_S)
    except LogUnavailableError as error:
        raise RoostError(str(error)) from error


@group.command("ask")
@linux_only
@_server_options
@_topic_options
@click.option("--node", required=True, help="Name of the Kafka worker node that runs the tasks.")
@with_local_options
def ask(
    call: CommandContext,
    servers: str,
    settings: tuple[str, ...],
    tasks: str,
    answers: str,
    node: str,
) -> None:
    """Forward a proplet's tasks to a worker node over Kafka.

    A proplet runs this command as a program. Allow it with `roost program allow NAME --network
    --stay -- roost kafka ask --servers HOST:PORT`.
    """
    del call
    if "ROOST_TASK" not in os.environ:
        raise UsageError(
            "this command must be run by a proplet; allow it with `roost program allow`"
        )
    log = _create_client(servers, f"ask-{node}", settings)
    from roost.chassis.program_task_reader import iter_tasks  # noqa: PLC0415
    from roost.streaming.record_log import LogUnavailableError  # noqa: PLC0415
    from roost.streaming.task_delegation import RemoteTaskError, delegate_task  # noqa: PLC0415

    for task in iter_tasks():
        try:
            delegate_task(log, task, node, (tasks, answers))
        except (RemoteTaskError, LogUnavailableError) as error:
            raise RoostError(str(error)) from error


@group.command("work")
@linux_only
@_server_options
@_topic_options
@click.option("--node", required=True, help="Name that tasks use to address this node.")
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
@with_local_options
def work(
    call: CommandContext,
    servers: str,
    settings: tuple[str, ...],
    tasks: str,
    answers: str,
    node: str,
    command: tuple[str, ...],
) -> None:
    """Run COMMAND for each task sent to this node, until Ctrl-C.

    Put -- before COMMAND. It receives and returns files like a proplet's program, but runs with
    your own permissions.
    """
    if shutil.which(command[0]) is None:
        raise UsageError(f"command not found: {command[0]!r}")
    log = _create_client(servers, f"work-{node}", settings)
    from roost.streaming.worker import run_worker  # noqa: PLC0415

    def on_done(task: str, problem: str | None) -> None:
        summary = {"task_id": task, "state": "failed" if problem else "done", "message": problem}
        text = f"{task}: {problem}" if problem else success_messages.KAFKA_TASK(task=task)
        call.out.result(summary, text)

    call.out.note(f"{node} is waiting for tasks on {tasks} at {servers}")
    _run_forever(
        call, log, lambda: run_worker(log, node, (tasks, answers), command, on_done=on_done)
    )


@group.command("copy")
@_server_options
@click.option("--topic", required=True, help="Kafka topic to copy the messages to.")
@click.option(
    "--name",
    show_default="kafka-copy-TOPIC",
    help="MQTT client ID. The broker uses it to track which messages remain to be copied.",
)
@click.argument("filters", nargs=-1, required=True)
@with_broker_options
def copy(
    call: CommandContext,
    servers: str,
    settings: tuple[str, ...],
    topic: str,
    name: str | None,
    filters: tuple[str, ...],
) -> None:
    """Copy MQTT messages that match FILTERS to Kafka, until Ctrl-C.

    While this command is not running, the broker queues QoS 1 and 2 messages for up to a week.
    """
    from roost.chassis.errors import BrokerRejectedError  # noqa: PLC0415
    from roost.client.mqtt.connection import broker_settings  # noqa: PLC0415
    from roost.wire.topic import find_filter_error  # noqa: PLC0415

    for topic_filter in filters:
        if problem := find_filter_error(topic_filter):
            raise UsageError(f"{topic_filter!r} is not an MQTT topic filter: {problem}")
    name = name or f"kafka-copy-{topic}"
    log = _create_client(servers, name, settings)
    from roost.streaming.mqtt_forwarder import forward_messages  # noqa: PLC0415

    with call.connect():
        pass  # Fail early, with a readable error, if the broker is unusable.
    broker = broker_settings(broker=call.broker_url)

    call.out.note(f"copying {', '.join(filters)} to {topic} at {servers}")
    try:
        _run_forever(call, log, lambda: forward_messages(broker, log, name, filters, topic))
    except (BrokerRejectedError, OSError) as error:
        raise RoostError(str(error)) from error
