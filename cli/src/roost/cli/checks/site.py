"""What the retained topics say of a site: its boards, tasks, schedules and models."""

from collections import defaultdict
from collections.abc import Collection, Iterator

from roost.cli.checks import fleet, rounds, schedules, signs, tasks, waiting
from roost.cli.checks.finding import Finding
from roost.cli.checks.legacy_messages import offline_code
from roost.cli.views import proplet_rows
from roost.client.read_model import Kind, Site
from roost.protocol.task.codes import OfflineCode
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.proplet_state import PropletState
from roost.protocol.task.schedule import ScheduleState
from roost.protocol.task.topics import PROPLET_STATE, SCHEDULE_STATE


def all_of(site: Site, explained: Collection[str], now: float) -> Iterator[Finding]:
    """What is the matter anywhere in it.

    Args:
        site: what is known of it.
        explained: boards of which it was said why they are away.
        now: the time, in Unix seconds.
    """
    boards, launched = proplet_rows(site), [site.task(name) for name in site.names(Kind.TASK)]
    states = (site.read(PROPLET_STATE, PropletState, name) for name in site.names(Kind.PROPLET))
    lost = {
        state.proplet_id for state in states if state and offline_code(state) == OfflineCode.LOST
    }
    yield from fleet.boards(boards, explained, waiting.at_boards(launched), lost)
    planned = [
        site.existing(SCHEDULE_STATE, ScheduleState, name) for name in site.names(Kind.SCHEDULE)
    ]
    yield from schedules.paused(planned)
    planned = [each for each in planned if not each.paused]
    wanted = {f"label {k}={v}" for each in planned for k, v in (each.selector or {}).items()}
    yield from signs.all_of(site, explained, wanted)
    told = {
        str(row["proplet"])
        for row in boards
        if row["drain"] or row["status"] == PresenceStatus.OFFLINE
    }
    runs = defaultdict(list)
    for each in launched:
        runs[tasks.schedule_of(each)].append(each)
    cards = [*filter(None, map(site.presence, site.names(Kind.PROPLET)))]
    labels = {card.proplet_id: card.selected_by for card in cards}
    yield from schedules.all_of(planned, labels, runs, told)
    in_vain = {each.schedule_id for each in planned if not schedules.is_for_somebody(each, labels)}
    launched = [each for each in launched if tasks.schedule_of(each) not in in_vain]
    devices = {*site.names(Kind.PROPLET)}
    current = [task for task in launched if not tasks.is_obsolete(task, devices, now)]
    yield from tasks.all_of(current, {each.schedule_id for each in planned}, now)
    yield from waiting.all_of(launched, told - {*explained}, now)
    slots = {card.proplet_id: card.slots for card in cards if card.slots}
    yield from waiting.full(launched, {name: slots[name] for name in slots.keys() - told})
    yield from rounds.silent(site, devices, now)
    yield from rounds.failed(site, now)
    yield from rounds.worse(site, now)
