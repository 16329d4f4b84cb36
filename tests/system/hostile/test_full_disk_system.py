"""Each service as a real process on a disk without room: RLIMIT_FSIZE stops every write."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.protocol.round.messages import RoundStart
from roost.protocol.task.presence import Telemetry
from roost.protocol.task.proplet_requests import StartTask
from roost.protocol.task.request import TaskSpec

from tests.conftest import Mosquitto
from tests.support.waiting import DEADLINE_S

from .processes import Client, Service
from .shapes import BASE

pytestmark = pytest.mark.system

IMAGE = f"blob:nobody/{'0' * 64}"


@dataclass(frozen=True)
class Case:
    """An order to a service, and how its obedience shows.

    Attributes:
        order: Topic and payload of the order with this number.
        answer: Topic of its answer.
        wanted: Tells the answer by what it holds.
    """

    order: Callable[[int], tuple[str, bytes]]
    answer: Callable[[int], str]
    wanted: Callable[[int, ReceivedMessage], bool] = lambda _n, _received: True


def _start(n: int) -> tuple[str, bytes]:
    start = RoundStart(
        round_id=f"r{n}", model_uri=BASE, task_wasm_image=IMAGE, participants=("p",), k_of_n=1
    )
    return "fl/rounds/start", start.encode()


def _task(n: int) -> tuple[str, bytes]:
    task = StartTask(attempt=1, remaining_s=600, task=TaskSpec(image=IMAGE))
    return f"proplets/p/tasks/t{n}/start", task.encode()


CASES = {
    "manager": Case(
        lambda n: ("tasks/launch", b'{"task_id":"t%d","image":"blob:x/y"}' % n),
        lambda n: f"tasks/t{n}/state",
    ),
    "coordinator": Case(_start, lambda n: f"fl/rounds/r{n}/state"),
    "model_server": Case(
        lambda n: ("fl/models/publish", b'{"w":[%d],"name":"m%d"}' % (n, n)),
        lambda _n: "fl/models/index",
        lambda n, received: b'"m%d"' % n in received.payload,
    ),
    "proplet": Case(_task, lambda n: f"proplets/p/tasks/t{n}/report"),
}


def _tells(text: str) -> Callable[[ReceivedMessage], bool]:
    return lambda received: text in str(Telemetry.decode(received.payload).trouble)


@pytest.fixture
def client(broker: Mosquitto) -> Iterator[Client]:
    """Return a client on a real broker."""
    client = Client(broker.url)
    yield client
    client.close()


@pytest.mark.parametrize("name", CASES)
def test_full_disk_pauses_a_service_without_losing_requests(
    name: str, broker: Mosquitto, client: Client, tmp_path: Path
) -> None:
    """Pending requests also survive `kill -9` (TASK-085, WIRE-016, WIRE-067, WIRE-068)."""
    case = CASES[name]
    (tmp_path / "workloads").mkdir()
    environment = {
        "ROOST_PROPLET_ID": "p",
        "ROOST_WORKLOADS": str(tmp_path / "workloads"),
        "ROOST_TELEMETRY_S": "0.2",
    }

    def answered(n: int) -> Callable[[ReceivedMessage], bool]:
        return lambda received: case.wanted(n, received)

    with Service(name, broker.url, tmp_path / "state", **environment) as service:
        client.send_until_answered(case.order(1), case.answer(1), answered(1))
        assert (service.state / "clock.json").exists(), "its deadlines are on a steady clock"
        service.fill_disk()
        client.send(*case.order(2))
        said = service.log("state.unwritable")
        assert str(service.state) in said
        assert not client.has_received(case.answer(2), answered(2))
        if name == "proplet":
            # The only way that is left to say it: it needs no disk.
            assert client.wait("proplets/p/telemetry", _tells("cannot write to"))
        service.make_room()
        assert client.wait(case.answer(2), answered(2))
        service.log("state.writable_again")
        service.fill_disk()
        client.send(*case.order(3))
        service.log("state.unwritable")
        service.kill()
        assert not client.has_received(case.answer(3), answered(3))
        service.start()
        assert client.wait(case.answer(3), answered(3))


def test_service_started_on_a_full_disk_exits_and_names_the_folder(
    broker: Mosquitto, tmp_path: Path
) -> None:
    """WIRE-034, WIRE-067."""
    state = tmp_path / "state"
    service = Service("coordinator", broker.url, state)
    service.start_full()
    assert str(state) in service.log("service.failed")
    assert service.process.wait(DEADLINE_S) == 1
