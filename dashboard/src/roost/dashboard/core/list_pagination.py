"""Sorted, filtered and paginated lists of entities."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Final

from roost.client.state.entity_summaries import EntitySummary, SortKey, make_sort_key
from roost.client.state.read_model import EntityKind, ReadModel, format_topic
from roost.dashboard.core.response_builders import experiment_id_of_round
from roost.protocol.round.messages import MAX_RESERVE
from roost.protocol.round.planning.consents import TASK_PREFIX
from roost.protocol.round.reserve_launch_ids import reserve_launch_id
from roost.protocol.round.topics import INITIAL_MODEL_START, ROUND_STATE
from roost.protocol.task.runtimes import CONSENT_IMAGE, DELIVERY_IMAGE
from roost.protocol.task.state import TaskStatus
from roost.wire.ids import derive_id

_CURSOR_SEPARATOR: Final = "~"
_PREPARING_PREFIXES: Final = ("deliver-", "initial-", f"{TASK_PREFIX}-")
LISTED_BY_NAME: Final = (EntityKind.PROPLET, EntityKind.MODEL, EntityKind.SCHEDULE)
"""Kinds listed by name. Other kinds list unfinished entries first, then the newest."""


@dataclass(frozen=True, slots=True)
class Filters:
    """The filters of a list. A filter at its default matches everything.

    Attributes:
        status: Only entities with one of these statuses.
        proplet: Only tasks and rounds of this proplet.
        experiment: Only rounds and tasks of this experiment.
        text: Only entities with every word of this text in their id or labels.
        group: Only the per-device tasks of this multi-device task. If empty, list each
            multi-device task once and omit its per-device tasks.
        rounds: Whether to include tasks that rounds launched.
        labels: Only devices that have all of these labels, such as `room=attic`.
        routine: Whether to include the tasks that run or prepare rounds, and have not failed.
        services: Only services that have not ended.
    """

    status: frozenset[str] = frozenset()
    proplet: str = ""
    experiment: str = ""
    text: str = ""
    group: str | None = None
    rounds: bool = True
    labels: frozenset[str] = frozenset()
    routine: bool = True
    services: bool = False


@dataclass(frozen=True, slots=True)
class Page:
    """One page of a list.

    Attributes:
        ids: The ids on this page, in order.
        total: The number of entries in the whole list.
        next: The cursor of the next page, or None if this is the last one.
    """

    ids: tuple[str, ...]
    total: int
    next: str | None


def list_page(
    site: ReadModel, kind: EntityKind, filters: Filters, limit: int, after: str | None = None
) -> Page:
    """Return one page of a sorted and filtered list of entities, such as tasks or rounds.

    The next page starts after this page's last entry, so new entries do not shift it.

    Args:
        site: The site's read model.
        kind: The kind of entity to list.
        filters: The filters.
        limit: The maximum number of entries.
        after: The previous page's `next` cursor, or None for the first page.

    Raises:
        ValueError: If `after` is not a valid cursor.
    """
    lines = site.summaries(kind)
    order = lines.ascending if kind in LISTED_BY_NAME else lines.descending
    is_unfiltered = filters == Filters()
    remaining = _apply_filters(
        site, kind, filters, order(None if after is None else _read_cursor(after))
    )
    shown = list(islice(remaining, limit + 1))
    cursor = None
    if len(shown) > limit:
        shown.pop()
        cursor = f"{shown[-1].ended_at}{_CURSOR_SEPARATOR}{shown[-1].id}"
    total = (
        len(lines)
        if is_unfiltered
        else sum(1 for _ in _apply_filters(site, kind, filters, lines.ascending()))
    )
    return Page(tuple(line.id for line in shown), total, cursor)


def _read_cursor(text: str) -> SortKey:
    time, _, id_ = text.partition(_CURSOR_SEPARATOR)
    return make_sort_key(float(time), id_)


def _apply_filters(
    site: ReadModel, kind: EntityKind, filters: Filters, lines: Iterable[EntitySummary]
) -> Iterator[EntitySummary]:
    """Yield the rows that match the filters."""
    words = filters.text.casefold().split()
    if filters.status:
        lines = (line for line in lines if line.status in filters.status)
    if filters.experiment:
        lines = (line for line in lines if experiment_id_of_round(line.id) == filters.experiment)
    if filters.proplet:
        lines = (line for line in lines if _involves_proplet(site, kind, line, filters.proplet))
    if not filters.rounds:
        lines = (line for line in lines if not line.is_of_round)
    if not filters.routine:
        lines = (line for line in lines if not _is_routine(site, line))
    if filters.group is not None:
        lines = (line for line in lines if _group(site, line) == filters.group)
    if filters.services:
        lines = (line for line in lines if line.is_service)
    if filters.labels:
        lines = (
            line for line in lines if filters.labels.issubset(device_label_strings(site, line.id))
        )
    return (
        iter(lines)
        if not words
        else (line for line in lines if matches_search_words(site, kind, line, words))
    )


def device_label_strings(site: ReadModel, proplet: str) -> list[str]:
    """Return a known device's labels as `name=value` strings."""
    presence = site.presence(proplet)
    assert presence is not None
    return [f"{name}={value}" for name, value in presence.labels.items()]


def matches_search_words(
    site: ReadModel, kind: EntityKind, line: EntitySummary, words: Iterable[str]
) -> bool:
    """Return whether every lowercase word occurs in an entity's id or labels."""
    labels = device_label_strings(site, line.id) if kind is EntityKind.PROPLET else ()
    text = " ".join((line.id, *labels)).casefold()
    return all(word in text for word in words)


def _is_routine(site: ReadModel, line: EntitySummary) -> bool:
    """Return whether a task belongs to a round or prepares one, and has not failed."""
    if line.status == TaskStatus.FAILED:
        return False
    if line.is_of_round or not line.id.startswith(_PREPARING_PREFIXES):  # Avoids parsing.
        return line.is_of_round
    task = site.task(line.id)
    creates_model = task.launch is not None and task.launch.topic == INITIAL_MODEL_START.template
    return creates_model or task.image in (DELIVERY_IMAGE, CONSENT_IMAGE)


def _group(site: ReadModel, line: EntitySummary) -> str:
    """Return the id of a task's multi-device parent, or "" if it has no listed parent."""
    return (
        line.group
        if line.group is not None and line.group in site.summaries(EntityKind.TASK)
        else ""
    )


def _max_reserve_calls(site: ReadModel, line: EntitySummary) -> int:
    """Return an upper bound on a round's launches of reserve devices, without parsing its state."""
    retained = site.retained.get(format_topic(ROUND_STATE, line.id))
    return MAX_RESERVE if retained is not None and b'"reserve"' in retained.payload else 0


def _involves_proplet(site: ReadModel, kind: EntityKind, line: EntitySummary, proplet: str) -> bool:
    """Return whether a list row is a given proplet, a task on it, or a round with a task on it."""
    if kind is EntityKind.ROUND:
        calls = (reserve_launch_id(line.id, n + 1) for n in range(_max_reserve_calls(site, line)))
        return any(
            derive_id(launch, proplet) in site.summaries(EntityKind.TASK)
            for launch in (line.id, *calls)
        )
    return proplet in (line.proplet, line.id)
