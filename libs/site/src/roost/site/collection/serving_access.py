"""The command with which an owner lets a served model read a collection's samples."""

import shlex
from collections.abc import Sequence

from roost.proplet.adapters.streams.local_broker_file import LocalBrokerDeclaration
from roost.wire.topic_syntax import covers


def find_access_command(
    broker: LocalBrokerDeclaration, samples_topic: str, dataset: str, device: Sequence[str]
) -> str:
    """Return the command that adds the topics of serving; empty if services may read the samples.

    The command repeats the broker's other options, because it replaces the whole declaration.
    `device` has the options that select the proplet.
    """
    if any(covers(allowed, samples_topic) for allowed in broker.read):
        return ""
    answers = f"{dataset}/predictions"
    may_answer = any(covers(allowed, answers) for allowed in broker.publish)
    options = {
        "--read": [*broker.read, samples_topic],
        "--publish": [*broker.publish, *[answers] * (not may_answer)],
        "--export": broker.export,
        "--image": broker.images,
        "--username": [broker.username] if broker.username else [],
        "--password-file": ["-"] * (broker.password is not None),
        "--ca-file": [str(broker.ca_file)] if broker.ca_file else [],
    }
    words = [word for flag, values in options.items() for value in values for word in (flag, value)]
    words += ["--reports"] * broker.reports
    return shlex.join(["roost", "data", "local-broker", broker.url, *words, *device])
