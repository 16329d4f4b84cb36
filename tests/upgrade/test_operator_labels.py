"""The operator's labels in the manager's stored record of a proplet."""

from pydantic import TypeAdapter
from roost.manager.core.states import KnownProplet

# Never change this record.
RECORD = """{"card": {"proplet_id": "attic", "status": "offline", "boot_id": "b",
"labels": {"group": "stable", "room": "attic"}}, "operator_labels": {"group": "canary"}}"""


def test_recorded_operator_labels_override_the_owners():
    known = TypeAdapter(KnownProplet).validate_json(RECORD)
    assert known.labeled_card.labels == {"group": "canary", "room": "attic"}
