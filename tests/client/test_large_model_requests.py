"""The defaults and checks of a request that depend on its model's size."""

from collections.abc import Iterator
from typing import Any

import pytest
from roost.client.errors import RoostError, UsageError
from roost.client.mqtt.connection import BrokerConnection
from roost.protocol.round.messages import ModelIndex, ModelLine
from roost.protocol.round.topics import MODEL_INDEX
from roost.protocol.task.presence import Presence, PresenceStatus, Telemetry
from roost.protocol.task.topics import PRESENCE, TELEMETRY
from roost.site.broker.selection import BrokerLaunchPlan

from tests.coordinator.world import version
from tests.support.partial_requests import complete

LARGE = {"task_wasm_image": "program:llm", "model_uri": "large"}
SMALL = {**LARGE, "model_uri": "small"}


def announce(wire: BrokerConnection, name: str, **fields: Any) -> None:
    """Publish the presence of a device that runs the program."""
    presence = Presence(
        proplet_id=name, status=PresenceStatus.ONLINE, boot_id="b", runtimes=("program",),
        programs=("llm",), protocols={"transfer": 1}, **fields,
    )  # fmt: skip
    wire.publish(PRESENCE.format(proplet_id=name), presence, retain=True)


@pytest.fixture
def wire(broker: BrokerLaunchPlan) -> Iterator[BrokerConnection]:
    """A connection to a broker with two devices, a model of 2 GB and one of 1 kB."""
    lines = {
        name: ModelLine(latest=0, versions=(version(0, name=name).model_copy(update={"size": n}),))
        for name, n in (("large", 2 * 10**9), ("small", 1000))
    }
    with BrokerConnection.connect(broker.url) as connection:
        connection.publish(MODEL_INDEX.template, ModelIndex(models=lines), retain=True)
        for name in "ab":
            announce(connection, name)
        yield connection


def test_timeout_scales_with_model_size_only_if_omitted(wire: BrokerConnection) -> None:
    """A small model's request is the same as in earlier releases (ROUND-120)."""

    def timeouts(fields: dict[str, Any]) -> tuple[float | None, float | None]:
        filled = complete(wire, fields).fields
        return filled.get("timeout_s"), filled.get("deadline_s")

    assert timeouts(LARGE) == (3900, 86_400)
    assert timeouts({**LARGE, "experiment_id": "e", "rounds": 2, "work_s": 60}) == (4200, 86_400)
    assert timeouts({**LARGE, "timeout_s": 50}) == (50, None)
    assert timeouts(SMALL) == (None, None)


@pytest.mark.parametrize(
    ("options", "waits"),
    [
        ({}, True),
        ({"update_type": "F16", "work_s": 10}, True),
        ({"cron": "02:00"}, True),
        ({"cron": "02:00", "at_least": 2}, False),
        ({"timeout_s": 300}, False),
        ({"on_timeout": "aggregate"}, False),
        ({"max_staleness": 2, "k_of_n": 1}, False),
    ],
)
def test_an_experiments_default_timeout_is_marked(
    wire: BrokerConnection, options: dict[str, Any], waits: bool
) -> None:
    """ROUND-140."""
    filled = complete(wire, {**SMALL, "experiment_id": "e", "rounds": 2, **options})
    marked = filled.timeout_is_default, filled.deadline_s
    assert marked == ((True, 86_400) if waits else (None, None))


def test_an_unfit_device_is_an_error_only_if_the_quorum_needs_it(wire: BrokerConnection) -> None:
    """Otherwise it is a warning (ROUND-126)."""
    announce(wire, "a", program_memory_mb={"llm": 1000})
    with pytest.raises(RoostError, match=r"^a cannot take part: .* 1,907 MiB .* --memory-mb, or"):
        complete(wire, LARGE)
    notes: list[str] = []
    complete(wire, {**LARGE, "k_of_n": 1}, tell=notes.append)
    assert [note[:28] for note in notes] == ["warning: a cannot take part:"]
    wire.publish(TELEMETRY.format(proplet_id="b"), Telemetry(disk_free_mb=10), retain=True)
    with pytest.raises(RoostError, match=r"^b cannot take part: .* disk space, .* only 10 MiB"):
        complete(wire, {**LARGE, "participants": ["b"]})


def test_per_round_may_be_a_percentage(wire: BrokerConnection) -> None:
    """An invalid value is blamed on `per_round`, not on the quorum that follows from it."""

    def quorum(per_round: object) -> object:
        fields = {**SMALL, "experiment_id": "e", "rounds": 2, "participants_per_round": per_round}
        return complete(wire, fields).k_of_n

    assert [quorum(value) for value in ("50%", "100%", 0.5, 2)] == [1, 2, 1, 2]
    for invalid in ("half", "0%", "101%", "2", 1.5, True, 0, -1):
        with pytest.raises(UsageError, match=rf"^--per-round \(`per_round`.* got {invalid!r}$"):
            quorum(invalid)
