"""A device that would ignore `invoke` or `writable_root` never receives them (GUEST-104)."""

import pytest
from roost.protocol.task.request import TaskRequest


@pytest.mark.parametrize("option", [{"invoke": "add"}, {"writable_root": True}])
def test_options_wait_for_a_capable_device(world, option):
    world.presence("old", runtimes=["wasm"])
    world.launch("named", proplet="old", **option)
    world.launch("anywhere", **option)
    assert world.state("named")["state"] == "failed"
    for task in ("named", "anywhere"):
        assert "need a device that announces" in world.state(task)["message"]
    world.presence("new", runtimes=["wasm", "guest-options"])
    assert world.state("anywhere")["proplet"] == "new"


def test_options_are_rejected_for_programs():
    with pytest.raises(ValueError, match="only to WebAssembly"):
        TaskRequest(task_id="t", image="program:x", invoke="add")
