"""Boards that are away: since when, and why, in every place where somebody looks."""

from datetime import datetime

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.cli.top_screen import fleet_as_json, render_screen
from roost.client.formatting.timestamps import format_local_time
from roost.client.state.device_rows import (
    duplicate_name_warning,
    format_last_outage,
    format_offline_reason,
    proplet_rows,
)
from roost.client.state.read_model import EntityKind, ReadModel
from roost.dashboard.core.response_builders import build_entity_response
from roost.protocol.task.presence import Presence, PresenceStatus, Telemetry
from roost.protocol.task.proplet_state import PropletState
from roost.protocol.task.topics import PRESENCE, PROPLET_STATE, TELEMETRY
from roost.wire.message import Message
from roost.wire.topic import Topic

SINCE, BACK = "2026-01-06T02:12:00+00:00", "2026-01-06T05:40:00+00:00"
BACK_S = datetime.fromisoformat(BACK).timestamp()
ONLINE, OFFLINE = PresenceStatus.ONLINE, PresenceStatus.OFFLINE


def tell(site: ReadModel, topic: Topic, message: Message | None) -> None:
    """Let the broker tell something of the board on the roof."""
    payload = b"" if message is None else message.encode()
    site.apply(ReceivedMessage(topic.format(proplet_id="roof"), payload, retain=True), BACK_S)


def card(status: PresenceStatus = ONLINE) -> Presence:
    """What that board says of itself."""
    return Presence(proplet_id="roof", status=status, boot_id="b", labels={"room": "roof"})


def away() -> PropletState:
    """What the manager says of it while it is away."""
    return PropletState(
        proplet_id="roof", status=OFFLINE, since=SINCE, why="no power", card=card(OFFLINE),
        trouble="the disk is full",
    )  # fmt: skip


def test_offline_device_is_shown_with_time_and_reason_in_every_view() -> None:
    site = ReadModel()
    tell(site, PRESENCE, card(OFFLINE))
    tell(site, PROPLET_STATE, away())
    (row,) = proplet_rows(site)
    assert (row["status"], row["since"]) == ("offline", SINCE)
    text = f"since {format_local_time(SINCE)}: no power; last reported problem: the disk is full"
    assert format_offline_reason(row) == text
    assert " ".join([*render_screen(site, 99, BACK_S)][-1].split()).startswith(
        "roof offline 0 - - - since"
    )
    shown = build_entity_response(site, EntityKind.PROPLET, "roof")
    assert shown is not None
    assert shown.model_dump()["since"] == BACK_S - (3 * 60 + 28) * 60


def test_device_stays_listed_after_the_broker_loses_its_presence() -> None:
    site = ReadModel()
    tell(site, PROPLET_STATE, away())
    (row,) = proplet_rows(site)
    assert (row["proplet"], row["status"], row["labels"]) == ("roof", "offline", {"room": "roof"})
    assert fleet_as_json(site)["devices"]
    here = away().model_copy(update={"status": ONLINE, "card": card()})
    tell(site, PROPLET_STATE, here)  # the manager has not missed it yet
    (row,) = proplet_rows(site)
    assert (row["status"], row["since"]) == ("offline", None)
    tell(site, PROPLET_STATE, None)
    assert proplet_rows(site) == []


def test_stale_online_presence_is_ignored_until_telemetry_arrives() -> None:
    """A broker that lost power still retains the `online` presence."""
    site = ReadModel()
    tell(site, PRESENCE, card())
    tell(site, PROPLET_STATE, away())
    assert proplet_rows(site)[0]["status"] == "offline"
    tell(site, TELEMETRY, Telemetry())
    (row,) = proplet_rows(site)
    assert (row["status"], row["since"]) == ("online", None)


def test_last_outage_is_shown_for_a_day_after_reconnecting() -> None:
    site = ReadModel()
    tell(site, PRESENCE, card())
    state = PropletState(
        proplet_id="roof",
        status=ONLINE,
        since=BACK,
        away_since=SINCE,
        why="it lost power",
        card=card(),
    )
    tell(site, PROPLET_STATE, state)
    (row,) = proplet_rows(site)
    went, came = format_local_time(SINCE), format_local_time(BACK)
    assert format_last_outage(row, BACK_S) == f"was offline from {went} until {came}: it lost power"
    assert format_last_outage(row, BACK_S + 2 * 86_400) is None
    assert format_offline_reason(row) is None


@pytest.mark.parametrize("left_at", [BACK, "2026-01-06T05:39:59+00:00"])
def test_zero_length_outage_is_not_reported(left_at):
    """After a server restart the last will and the presence arrive together."""
    site = ReadModel()
    tell(site, PRESENCE, card())
    times = {"since": BACK, "away_since": left_at}
    tell(site, PROPLET_STATE, PropletState(proplet_id="roof", status=ONLINE, card=card(), **times))
    (row,) = proplet_rows(site)
    assert format_last_outage(row, BACK_S) is None


def test_duplicate_device_name_is_reported_in_the_list() -> None:
    site = ReadModel()
    tell(site, PRESENCE, card())
    state = PropletState(proplet_id="roof", status=ONLINE, rivals_at=SINCE, card=card())
    tell(site, PROPLET_STATE, state)
    (row,) = proplet_rows(site)
    text = duplicate_name_warning(row)
    assert text is not None
    assert text.startswith("two devices use the name roof (last at ")
