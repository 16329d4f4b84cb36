"""Detection of a collection's lasting faults, which its proplet reports (STREAM-042)."""

import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from pydantic import Field
from roost.chassis.files import write_atomic
from roost.proplet.adapters.input_faults import BROKER_DOWN, SidecarFaults, faults_file
from roost.protocol.task.input_faults import MAX_NAME_CHARS, MAX_NAMED_INPUTS, InputFault
from roost.protocol.task.problem_codes import ProblemCode
from roost.site.collection.declaration import CollectionFiles
from roost.site.collection.feed_problems import LocalProblem
from roost.tables.collecting.assembler import Assembler
from roost.tables.collecting.sample_declaration import TopicLabel

BROKER_GRACE_S: Final = 10.0
STREAK_LIMITS: Final = ((5, 600.0), (100, 60.0))
"""A number of consecutive failures is a fault once the first of them has this age in seconds."""
MIN_SILENCE_S: Final = 3600.0
_DAY_S: Final = 86_400.0
MAX_SILENCE_S: Final = 3 * _DAY_S
PAUSE_MEMORY_DAYS: Final = 14
"""How long a pause raises the limit, so that a real outage does not weaken the alarm forever."""
_PAUSE_FACTOR: Final = 3
"""Silence is a fault after this multiple of the feed's longest recent pause, such as a night."""
_UNMATCHED: Final = "unmatched"
_INTERRUPTED: Final = "interrupted_windows"
_MISSING: Final = "missing "


class StoredFaults(SidecarFaults):
    """The reported faults, and the state that keeps them open across a restart.

    Attributes:
        lasting: The assembler's counts whose streak is a fault, such as `missing NAME`.
        is_silent: Whether readings have stopped.
        silence_limits_s: The limit that each recent day's longest pause justifies, by Unix day.
        details: The explanations of some faults, which never leave the device.
    """

    lasting: tuple[str, ...] = ()
    is_silent: bool = False
    silence_limits_s: dict[int, float] = Field(default_factory=dict)
    details: tuple[LocalProblem, ...] = ()


class FaultWatch:
    """An observer of one run of a sidecar. It writes only when a fault or a limit changes."""

    def __init__(
        self,
        files: CollectionFiles,
        clock: Callable[[], float] = time.monotonic,
        wall_clock: Callable[[], float] = time.time,
    ) -> None:
        """Continue with the faults of the previous run."""
        self._file: Path = faults_file(files.declaration)
        self._dataset, self._clock, self._stored = files.folder.name, clock, StoredFaults()
        with suppress(OSError, ValueError):
            self._stored = StoredFaults.model_validate_json(self._file.read_bytes())
        self._lasting, self._is_silent = {*self._stored.lasting}, self._stored.is_silent
        self._is_broker_down = BROKER_DOWN in self._stored.faults
        self._wall_clock, self._silence_limits_s = wall_clock, self._stored.silence_limits_s
        self._connected_at = self._reading_at = clock()
        self._assembler: Assembler | None = None
        self._counts = Counter[str]()
        self._streaks: dict[str, tuple[int, float]] = {}

    def check(
        self,
        assembler: Assembler | None,
        *,
        is_connected: bool,
        is_stalled: bool,
        details: Sequence[LocalProblem] = (),
    ) -> None:
        """Update the list of faults.

        Args:
            assembler: The assembler in effect, if any.
            is_connected: Whether the sidecar is connected to the local broker.
            is_stalled: Whether the table cannot be written.
            details: Further problems. Only their codes are listed as faults.
        """
        now = self._clock()
        if is_connected:
            self._connected_at, self._is_broker_down = now, False
        else:  # The outage explains the silence.
            self._reading_at = now
            self._is_broker_down |= now - self._connected_at >= BROKER_GRACE_S
        self._observe(assembler, now)
        explained = [self._fault(ProblemCode(problem.code)) for problem in details]
        stored = StoredFaults(
            faults=(*dict.fromkeys([*self._list_faults(is_stalled=is_stalled), *explained]),),
            details=(*details,),
            lasting=tuple(sorted(self._lasting)),
            is_silent=self._is_silent,
            silence_limits_s=self._silence_limits_s,
        )
        if stored != self._stored:
            with suppress(OSError):  # The next check retries.
                write_atomic(self._file, stored.model_dump_json().encode())
                self._stored = stored

    def _observe(self, assembler: Assembler | None, now: float) -> None:
        if assembler is None:
            self._lasting, self._is_silent, self._reading_at = set(), False, now
            return
        counts = assembler.counts.copy()
        counts.update(readings=assembler.readings, matched=assembler.matched_labels)
        counts.update({_INTERRUPTED: assembler.interrupted_windows, "full": assembler.full_windows})
        new = counts.copy()
        new.subtract(self._counts if assembler is self._assembler else counts)
        self._assembler, self._counts = assembler, counts
        watched = [_MISSING + name for name in assembler.declaration.inputs]
        for key in watched:
            self._extend_streak(key, new[key], now, has_ended=new[key] < new["readings"])
        if isinstance(assembler.declaration.label, TopicLabel):
            # The count falls when a label that came early finds its sample.
            has_matched = new["matched"] > 0 or new[_UNMATCHED] < 0
            self._extend_streak(_UNMATCHED, new[_UNMATCHED], now, has_ended=has_matched)
            watched.append(_UNMATCHED)
        if assembler.declaration.readings_per_sample > 1:
            self._extend_streak(_INTERRUPTED, new[_INTERRUPTED], now, has_ended=new["full"] > 0)
            watched.append(_INTERRUPTED)
        self._lasting.intersection_update(watched)
        pause_s = now - self._reading_at
        if new["readings"]:
            self._record_pause(pause_s)
            self._reading_at, self._is_silent = now, False
        else:
            self._is_silent |= pause_s >= max(
                self._silence_limits_s.values(), default=MIN_SILENCE_S
            )

    def _record_pause(self, pause_s: float) -> None:
        """Raise today's silence limit if the pause requires it, and drop the expired limits."""
        today = int(self._wall_clock() // _DAY_S)
        limits_s = {
            day: limit_s
            for day, limit_s in self._silence_limits_s.items()
            if today - day <= PAUSE_MEMORY_DAYS
        }
        limit_s = min(_PAUSE_FACTOR * pause_s, MAX_SILENCE_S)
        if limit_s > limits_s.get(today, MIN_SILENCE_S):
            limits_s[today] = limit_s
        self._silence_limits_s = limits_s

    def _extend_streak(self, key: str, failures: int, now: float, *, has_ended: bool) -> None:
        if has_ended:
            self._streaks.pop(key, None)
            self._lasting.discard(key)
        elif failures or key in self._streaks:
            length, since = self._streaks.get(key, (0, now))
            self._streaks[key] = (length := length + failures, since)
            if any(length >= count and now - since >= age_s for count, age_s in STREAK_LIMITS):
                self._lasting.add(key)

    def _list_faults(self, *, is_stalled: bool) -> Iterator[InputFault]:
        if self._is_broker_down:
            yield BROKER_DOWN
        missing = sorted(k.removeprefix(_MISSING) for k in self._lasting if k.startswith(_MISSING))
        if missing or self._is_silent:
            names = [] if self._is_silent else missing[:MAX_NAMED_INPUTS]
            yield self._fault(ProblemCode.INPUT_MISSING, *(n[:MAX_NAME_CHARS] for n in names))
        if _UNMATCHED in self._lasting:
            yield self._fault(ProblemCode.LABELS_UNMATCHED)
        if is_stalled or _INTERRUPTED in self._lasting:
            yield self._fault(ProblemCode.COLLECTION_STALLED)

    def _fault(self, code: ProblemCode, *inputs: str) -> InputFault:
        return InputFault(code=code.value, dataset=self._dataset, inputs=inputs)
