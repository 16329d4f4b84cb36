"""A request names the devices that the server does not support, with the fix (TASK-102)."""

from types import SimpleNamespace

import pytest
from roost.client.errors import RoostError
from roost.client.requests.incompatible_devices import check_compatibility
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.release import UPDATE
from roost.stats.options import Options
from roost.stats.policies import Policies

WIRE = SimpleNamespace(releases=("8.0", "9.0"))


def device(name, release, status=PresenceStatus.ONLINE):
    fields = {"programs": (UPDATE,), "mounts": ("d",), "runtimes": ("wasm", "sums")}
    return Presence(proplet_id=name, status=status, boot_id="b", release=release, **fields)


def test_note_has_a_command_for_every_online_device_that_is_left_out():
    fleet = [device(name, "7.0.0") for name in "abcd"]
    fleet += [device("current", "9.0.0"), device("gone", "7.0.0", PresenceStatus.OFFLINE)]
    notes = []
    check_compatibility(WIRE, fleet, (), notes.append)
    (note,) = notes
    assert all(f"Run `roost device update {name}`" in note for name in "abc")
    assert note.endswith("likewise d. `roost device update` updates them all")


def test_only_a_named_device_is_refused():
    fleet = [device("a", "7.0.0"), device("b", "8.0.0")]
    check_compatibility(WIRE, fleet, ["b"], pytest.fail)
    with pytest.raises(RoostError, match=r"a runs Roost 7\.0\.0, but .* update a`"):
        check_compatibility(WIRE, fleet, ["a", "b"], pytest.fail)


def test_analysis_lists_an_incompatible_device_as_not_included():
    fleet = [device("a", "7.0.0"), *(device(name, "8.0.0") for name in "bcd")]
    policies = Policies.select(fleet, Options("d"), WIRE.releases)
    assert ([p.proplet_id for p in policies.presences], policies.offline) == (list("bcd"), ("a",))
