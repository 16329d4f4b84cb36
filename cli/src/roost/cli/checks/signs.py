"""Boards that only seem well: silent, with a wrong clock, or without something that they had."""

from collections.abc import Collection, Iterator, Sequence
from datetime import UTC, datetime
from itertools import islice
from typing import NamedTuple

from roost.cli.checks import packet_loss
from roost.cli.checks.finding import PROBLEM, WARNING, Finding, fault
from roost.client.moments import unix_seconds
from roost.client.read_model import Kind, Site
from roost.client.words import about
from roost.protocol.task.presence import KEPT_PERIODS, Presence, PresenceStatus, Telemetry
from roost.protocol.task.proplet_state import PropletState
from roost.protocol.task.topics import PROPLET_STATE, TELEMETRY

SET_CLOCK = "`sudo timedatectl set-ntp true` sets it by the network, `sudo date -s` by hand"
_NAMED = 20
#: One sample may be late, and a connection is made anew within seconds.
_SILENT_PERIODS = 2.5
_SILENT_S = 25.0
_WRONG_S = 300.0
#: What was taken away on purpose is no news for longer.
_LATELY_S = 3600.0
_GETS_BACK = {
    "label": "On that board put it back into ROOST_LABELS in /var/lib/roost/proplet.env, then "
    "`sudo systemctl restart roost-proplet`",
    "mount": "On that board: is its disk mounted (`lsblk`), is ROOST_DATA_DIR right, and is the "
    "folder of that name in there? `roost doctor` there tells, `roost data import` makes one",
    "program": "`roost program allow` on that board allows it again",
}


class _Board(NamedTuple):
    """One that is online.

    Attributes:
        card: what it says of itself.
        known: what its manager says.
        felt: its last telemetry.
        felt_at: when that came to the broker, in Unix seconds; None: nobody knows.
    """

    card: Presence
    known: PropletState | None
    felt: Telemetry | None
    felt_at: float | None

    @property
    def what(self) -> str:
        return f"proplet {self.card.proplet_id}"

    @property
    def heard_at(self) -> float | None:
        """When it last said something: one that is just back has sent no telemetry yet."""
        if self.felt_at is None or self.known is None or self.known.since is None:
            return self.felt_at
        return max(self.felt_at, unix_seconds(self.known.since))


def all_of(site: Site, explained: Collection[str], wanted: Collection[str]) -> Iterator[Finding]:
    """What is the matter with the boards that are online.

    Args:
        site: what is known of it.
        explained: boards of which it was said why they say nothing.
        wanted: labels that schedules want, as `label room=attic`.
    """
    boards = [*_online(site)]
    others = [each for each in boards if each.card.proplet_id not in explained]
    yield from islice(_silent(others, site.time), _NAMED)
    yield from islice(_clocks(boards), _NAMED)
    yield from islice(_losses(boards, wanted, site.time), _NAMED)
    lossy = (found for board in boards for found in packet_loss.reported(board.what, board.felt))
    yield from islice(lossy, _NAMED)


def _online(site: Site) -> Iterator[_Board]:
    for name in site.names(Kind.PROPLET):
        card, felt = site.presence(name), site.read(TELEMETRY, Telemetry, name)
        if card is None or card.status is not PresenceStatus.ONLINE:
            continue
        kept, felt_at = site.kept.get(TELEMETRY.format(proplet_id=name)), None
        if kept is not None and kept.until is not None and felt is not None and felt.period_s:
            felt_at = kept.until - KEPT_PERIODS * felt.period_s
        yield _Board(card, site.read(PROPLET_STATE, PropletState, name), felt, felt_at)


def _silent(boards: Sequence[_Board], now: float) -> Iterator[Finding]:
    """Those that the broker has not yet given up, or whose last will it has dropped."""
    for board in boards:
        period_s = (board.felt and board.felt.period_s) or 0.0
        if board.heard_at and now - board.heard_at > max(_SILENT_S, _SILENT_PERIODS * period_s):
            yield fault(
                board.what,
                "has said nothing",
                "`roost doctor` on that board says which",
                since=datetime.fromtimestamp(board.heard_at, UTC),
                why="its line is cut or stalls, its proplet stands still, or it was shut out",
                level=WARNING,
            )


def _clocks(boards: Sequence[_Board]) -> Iterator[Finding]:
    """Clocks that differ from this machine's; if all do so alike, that one is wrong."""
    ahead = [
        (board, board.felt.clock - board.felt_at)
        for board in boards
        if board.felt is not None and board.felt.clock is not None and board.felt_at is not None
    ]
    wrong = [(board, by) for board, by in ahead if abs(by) > _WRONG_S]
    amounts = [by for _, by in wrong]
    if len(wrong) == len(ahead) > 1 and max(amounts) - min(amounts) < _WRONG_S:
        why = f"it is {_apart(-amounts[0])} those of all {len(wrong)} boards"
        yield fault("this machine", "has a wrong clock", SET_CLOCK, why=why, level=WARNING)
        return
    for board, by in wrong:
        yield fault(
            board.what,
            "has a wrong clock",
            f"On that board {SET_CLOCK}",
            since=board.known.clock_since if board.known else None,
            why=f"it is {_apart(by)} this machine's, and so are the times in its logs",
            level=WARNING,
        )


def _apart(ahead_s: float) -> str:
    return f"{about(abs(ahead_s))} {'ahead of' if ahead_s > 0 else 'behind'}"


def _losses(boards: Sequence[_Board], wanted: Collection[str], now: float) -> Iterator[Finding]:
    """Labels, mounts and programs that went lately, or that are still wanted."""
    for board in boards:
        if board.felt is not None and board.felt.trouble:
            continue  # such as a file of programs that cannot be read, which is named itself
        for lost, since in (board.known.lost if board.known else {}).items():
            kind, _, thing = lost.partition(" ")
            if kind in _GETS_BACK and (lost in wanted or now - unix_seconds(since) < _LATELY_S):
                name = thing.partition("=")[0]
                instead = board.card.labels.get(name) if kind == "label" else None
                yield fault(
                    board.what,
                    f"is without its {lost}",
                    f"{_GETS_BACK[kind]}; unless that was meant",
                    since=since,
                    why=instead and f"it has {name}={instead} instead",
                    level=PROBLEM if kind == "mount" else WARNING,
                )
