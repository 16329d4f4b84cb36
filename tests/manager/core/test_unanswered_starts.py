"""The message of a task whose device does not answer its start request (TASK-420)."""

import re

import pytest
from roost.chassis.packet_sizes import packet_size
from roost.manager.core.handle import ManagerCore

from tests.manager.world import World

PACKET_SIZE_HINT = "a broker silently drops packets above a client's Maximum Packet Size"


def launch_unanswered(world: World) -> None:
    world.presence("p")
    world.launch("t", proplet="p", deadline_s=20)
    world.wait(1.9)
    assert "message" not in world.state("t")
    world.wait(0.1)
    assert world.state("t")["message_code"] == "start_unanswered"


@pytest.mark.parametrize("prefix", ["", "p" * 300 + "/"], ids=["no prefix", "long prefix"])
def test_stated_size_is_a_close_upper_bound_of_every_copy(world: World, prefix: str) -> None:
    world.core = ManagerCore(topic_prefix=prefix)
    launch_unanswered(world)
    world.wait(15)
    stated = int(re.findall(r"up to (\d+) bytes", world.state("t")["message"])[0])
    sizes = [packet_size(prefix, start) for start in world.take("/start")]
    assert max(sizes) <= stated < min(sizes) + 150


def test_report_clears_the_message(world: World) -> None:
    launch_unanswered(world)
    world.report("p", "t", 1, "accepted")
    assert not {"message", "message_code"} & world.state("t").keys()


def test_expired_task_keeps_the_cause(world: World) -> None:
    launch_unanswered(world)
    world.wait(18)
    message = world.state("t")["message"]
    assert message.startswith("proplet 'p' did not accept it within 20 s; the device has not")
    assert message.endswith(PACKET_SIZE_HINT)
    assert world.state("t")["message_code"] == "start_unanswered"


def test_cancelled_task_keeps_the_cause(world: World) -> None:
    launch_unanswered(world)
    world.receive("tasks/t/cancel", {"reason": "the round ended"})
    assert re.fullmatch(f"the round ended; .*{PACKET_SIZE_HINT}", world.state("t")["message"])


def test_size_is_not_blamed_while_the_device_is_offline(world: World) -> None:
    launch_unanswered(world)
    world.presence("p", "offline")
    world.wait(18)
    assert world.state("t")["message"] == "proplet 'p' did not accept it within 20 s"


def test_the_dispatched_state_precedes_the_start(world: World) -> None:
    """The manager publishes the task's state before it sends the start.

    Otherwise a fast device's output can arrive while its task still seems queued (TASK-012).
    """
    world.presence("p")
    world.launch("t", proplet="p")
    topics = [message.topic for message in world.take() if "tasks/t/" in message.topic]
    assert topics[-2:] == ["tasks/t/state", "proplets/p/tasks/t/start"]
