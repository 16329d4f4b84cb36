"""An invitation's details and a phone's feed survive in the bridge's stored state (WIRE-045)."""

import json
from pathlib import Path

import pytest
from roost.chassis.storage.serialization import Serializer

from .shapes import cores

FOLDER = Path(__file__).parent / "phone_invitations"


@pytest.mark.parametrize("recorded", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def test_recorded_invitation_and_phone_are_read(recorded: Path) -> None:
    serializer = Serializer(cores()["ios-bridge"].kinds, ())
    states = json.loads(recorded.read_text())
    invite, phone = (
        serializer.load_state(kind, json.dumps(states[kind]).encode())
        for kind in ("invite", "phone")
    )
    assert json.loads(invite.details) == {"organizer": "Garden club", "model": "leaves"}
    assert invite.feed.path == phone.feed.path == ("models", "leaves", "versions", -1)
    keys = {state.activity and state.activity.key for state in (invite, phone)}
    assert keys == {None if recorded.stem == "1" else "active_models"}
