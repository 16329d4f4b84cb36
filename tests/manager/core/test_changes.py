"""A decision in the making: what it reads is what it has put."""

from roost.chassis.runner.states import EntityStates
from roost.manager.core.changes import ManagerChanges


def test_reads_see_pending_puts_and_deletes() -> None:
    states = EntityStates()
    for id_ in ("kept", "changed", "deleted"):
        states.put(("kind", id_), 1)
    states.put(("other", "deleted"), 1)
    changes = ManagerChanges(states)
    changes.put("kind", "deleted", None)
    changes.put("kind", "changed", 2)
    changes.put("kind", "new", 3)
    assert list(changes.all("kind").items()) == [("kept", 1), ("changed", 2), ("new", 3)]
    assert [changes.get("kind", id_) for id_ in ("kept", "changed", "deleted")] == [1, 2, None]
    assert changes.all("other") == {"deleted": 1}
