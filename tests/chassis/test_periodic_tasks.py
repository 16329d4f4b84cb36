"""What is done beside the core: again and again, and the last word."""

import queue

from roost.chassis.background import PeriodicTask
from roost.chassis.effects import Publish
from roost.chassis.errors import FetchTimeoutError
from roost.chassis.service import publish_final_message

from tests.support.memory_broker import MemoryBroker
from tests.support.waiting import DEADLINE_S


def test_periodic_task_repeats_until_stopped() -> None:
    done: queue.SimpleQueue[int] = queue.SimpleQueue()
    every = PeriodicTask(0.001, "test", lambda: done.put(1))
    assert done.empty()
    every.start()
    for _ in range(3):
        done.get(timeout=DEADLINE_S)
    every.stop()
    every._thread.join(DEADLINE_S)
    assert not every._thread.is_alive()


def test_will_is_published_on_clean_shutdown_if_connected() -> None:
    """The broker does not publish the will after a clean disconnect (TASK-023)."""
    broker = MemoryBroker()
    session = broker.session()
    will = Publish("p/presence", b"offline", retain=True)
    publish_final_message(session, will)
    assert broker.published == []
    session.start()
    publish_final_message(session, None)
    assert broker.published == []
    publish_final_message(session, will)
    assert broker.published == [will]


def test_unresponsive_broker_does_not_block_shutdown() -> None:
    class Silent:
        connected = True

        def wait_connected(self, timeout_s: float) -> bool:
            raise FetchTimeoutError(f"nothing within {timeout_s}")

    publish_final_message(Silent(), Publish("p/presence"))  # type: ignore[arg-type]
