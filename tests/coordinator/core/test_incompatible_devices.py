"""An experiment names the devices that it lacks because the server does not support them."""

from roost.protocol.task.compatibility import Incompatibility
from roost.protocol.task.state import TaskStatus
from roost.wire.releases import Skew

from tests.coordinator.fleet import Fleet

OLD = Incompatibility(skew=Skew.TOO_OLD, cause="runs Roost 0.1.0", fix="Update it")


def fleet_with_an_old_device(**request):
    fleet = Fleet().connect_and_sync("a", "b")
    fleet.bring_online("b", incompatibility=OLD)
    fleet.start_experiment(**request)
    return fleet


def test_experiment_that_continues_without_the_device_stores_one_notice():
    """TASK-102."""
    fleet = fleet_with_an_old_device(at_least=1)
    fleet.train("e:0001")
    assert fleet.invited_names("e:0001") == "a"
    (notice,) = (n for n in fleet.experiment("e").notices if n.code == "device_left_out")
    assert (notice.devices, "`roost device update`" in notice.text) == (("b",), True)


def test_experiment_that_needs_more_devices_waits_with_the_command():
    """TASK-102."""
    fleet = fleet_with_an_old_device(at_least=2)
    assert fleet.message.endswith("incompatible until `roost device update`: b")


def test_round_that_waits_for_the_device_gives_the_fix():
    """TASK-102."""
    fleet = fleet_with_an_old_device(
        participants=["a", "b"], k_of_n=2, at_least=None, timeout_s=3600
    )
    fleet.train("e:0001", "a")
    fleet.task("b", TaskStatus.QUEUED, "e:0001")
    fleet.advance_time(400)
    assert "waiting for b (it runs Roost 0.1.0. Update it)" in fleet.state("e:0001").message
