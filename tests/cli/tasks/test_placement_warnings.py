"""What an order says of devices that will not do it."""

from __future__ import annotations

import pytest
from roost.client.requests.task_placement import (
    explain_no_eligible_device,
    skipped_devices_warning,
    unknown_devices_warning,
)
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.request import TaskRequest


def card(name: str, room: str, *programs: str) -> Presence:
    """A device in a room, whose owner allowed these programs."""
    return Presence(
        proplet_id=name,
        status=PresenceStatus.ONLINE,
        boot_id="b",
        labels={"room": room},
        runtimes=("wasm", "program"),
        programs=programs,
    )


CARDS = [card("pi-1", "attic", "disk"), card("pi-2", "attic"), card("pi-3", "cellar")]


def order(**fields: object) -> TaskRequest:
    """An order for a task, of program:disk unless said otherwise."""
    return TaskRequest.model_validate({"task_id": "t", "image": "program:disk", **fields})


def test_all_warns_about_devices_that_lack_the_program() -> None:
    """Regression: "succeeded on all" silently omitted devices."""
    told = skipped_devices_warning(CARDS, order(proplets="all")) or ""
    assert told.startswith("skipped: pi-2, pi-3 cannot run program:disk")
    told = skipped_devices_warning(CARDS, order(proplets="all", selector={"room": "attic"})) or ""
    assert told.startswith("skipped: pi-2 cannot")


@pytest.mark.parametrize(
    "where",
    [
        {"image": "blob:operator/" + "a" * 64, "proplets": "all"},
        {},
        {"proplets": ("pi-1", "pi-2")},
        {"image": "program:nothing", "proplets": "all"},
    ],
)
def test_no_skip_warning_unless_some_targets_are_silently_omitted(where: dict[str, object]) -> None:
    assert skipped_devices_warning(CARDS, order(**where)) is None


@pytest.mark.parametrize(
    ("where", "said"),
    [
        ({"image": "program:dsik"}, "run program:dsik yet; available: program:disk; run `roost"),
        ({"proplet": "pi-9"}, "pi-9 was never seen; known: pi-1, pi-2"),
        ({"proplets": ("pi-2",)}, "pi-2 cannot run program:disk yet; run `"),
        ({"selector": {"room": "hall"}}, "no device is known with room"),
        ({}, None),
    ],
)
def test_scheduled_task_without_an_eligible_device_gets_an_explanation(
    where: dict[str, object], said: str | None
) -> None:
    """Regression: a misspelled program was scheduled and failed only when it was due."""
    told = explain_no_eligible_device(CARDS, order(**where))
    assert told is None if said is None else said in (told or "")


def test_unknown_device_warning_lists_known_devices() -> None:
    """Regression: a task for an unknown device waited silently for 300 s."""
    assert (
        unknown_devices_warning(CARDS, order(proplet="pi-11"))
        == "pi-11 was never seen; known: pi-1, pi-2, pi-3"
    )
    assert unknown_devices_warning(CARDS, order(proplet="pi-1")) is None
    assert unknown_devices_warning(CARDS, order(proplets="all")) is None
