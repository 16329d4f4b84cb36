"""The tasks that run on an owner's data, in a file that never leaves the device (STREAM-043)."""

import dataclasses
import json
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from roost.chassis.background import PeriodicTask
from roost.protocol.task.problem_codes import ProblemCode
from roost.protocol.task.services.output_rules import OUTPUT_RULES, ErrorRate, find_broken_rule

ACTIVITY_FILE: Final = "activity.json"
POLL_S: Final = 2.0
OFFLINE_GRACE_S: Final = 10.0
_MAX_REMEMBERED: Final = 256


@dataclass(frozen=True, slots=True)
class DataUse:
    """One run of a task.

    Attributes:
        task_id: The task's id.
        program: The identity of its program or guest.
        datasets: The datasets that it can read.
        local_topics: The topics that it reads from the local broker.
        output_topic: The topic of its answers, or None if it has no stream.
        requested_by: The user who requested it, as verified by the broker; None if unknown.
        started_at: Its start, in Unix seconds.
    """

    task_id: str
    program: str
    datasets: tuple[str, ...] = ()
    local_topics: tuple[str, ...] = ()
    output_topic: str | None = None
    requested_by: str | None = None
    started_at: float = 0.0


@dataclass(frozen=True, slots=True)
class OutputFault:
    """A rule that a running task's answers have broken since a Unix time."""

    task_id: str
    code: str
    since: float


@dataclass(frozen=True, slots=True)
class Activity:
    """The content of `ACTIVITY_FILE`. A killed proplet leaves its last `running` behind.

    Attributes:
        running: The runs in progress that have datasets or a stream.
        last_used: The last finished run that could read each dataset.
        faults: The faults in the answers of the running tasks.
        offline_since: The Unix time at which the site's broker became unreachable, or None.
    """

    running: tuple[DataUse, ...] = ()
    last_used: Mapping[str, DataUse] = field(default_factory=dict)
    faults: tuple[OutputFault, ...] = ()
    offline_since: float | None = None


def read_activity(state_dir: Path) -> Activity:
    """Return a proplet's activity, which is empty if the file is missing or damaged.

    Raises:
        OSError: If the file is unreadable.
    """
    try:
        stored = json.loads((state_dir / ACTIVITY_FILE).read_bytes())
        return Activity(
            tuple(map(_parse_use, stored["running"])),
            {dataset: _parse_use(use) for dataset, use in stored["last_used"].items()},
            tuple(OutputFault(**fault) for fault in stored["faults"]),
            stored.get("offline_since"),
        )
    except (FileNotFoundError, ValueError, KeyError, TypeError, AttributeError):
        return Activity()


def _parse_use(stored: Mapping[str, Any]) -> DataUse:
    fields: dict[str, Any] = {k: tuple(v) if isinstance(v, list) else v for k, v in stored.items()}
    return DataUse(**fields)


class ActivityRecorder(PeriodicTask):
    """A recorder that writes the file at most once per period, so that a task costs no write."""

    def __init__(
        self,
        state_dir: Path,
        stream_counts: Callable[[], Mapping[str, Mapping[str, int]]],
        wall_clock: Callable[[], float],
        is_connected: Callable[[], bool] = lambda: True,
    ) -> None:
        """Continue with the last uses that an earlier process recorded.

        Args:
            state_dir: The proplet's state folder.
            stream_counts: Returns the line counts of each running stream task, by task id.
            wall_clock: Returns Unix time in seconds.
            is_connected: Returns whether the proplet is connected to the site's broker.
        """
        super().__init__(POLL_S, "activity", self.write)
        self._file = state_dir / ACTIVITY_FILE
        self._stream_counts, self._wall_clock = stream_counts, wall_clock
        self._is_connected, self._connected_at = is_connected, wall_clock()
        self._stored = Activity()
        with suppress(OSError):
            self._stored = read_activity(state_dir)
        self._running: list[DataUse] = []
        self._last_used = dict(self._stored.last_used)
        self._rates: dict[str, dict[ProblemCode, ErrorRate | None]] = {}
        self._lock, self._writing = threading.Lock(), threading.Lock()

    def start(self) -> None:
        """Clear the runs that a killed process left behind, and start recording."""
        self.write()
        super().start()

    def stop(self) -> None:
        """Stop recording, after writing the last changes."""
        super().stop()
        self.write()

    @contextmanager
    def record(
        self, use: DataUse, has_had_data: Callable[[], bool] = lambda: True
    ) -> Iterator[None]:
        """Record a run that lasts as long as the context. Without data, it leaves no last use."""
        if not use.datasets and use.output_topic is None:
            yield
            return
        use = dataclasses.replace(use, started_at=self._wall_clock())
        with self._lock:
            self._running.append(use)
        try:
            yield
        finally:
            with self._lock:
                self._running.remove(use)
                used = use.datasets if has_had_data() else ()
                self._last_used = _newest(self._last_used, dict.fromkeys(used, use))

    def write(self) -> None:
        """Judge the answers of the running streams, and write the file if it has changed."""
        with self._writing:
            with self._lock:
                running, last_used = tuple(self._running), self._last_used
            activity = Activity(
                running, last_used, tuple(self._find_faults()), self._offline_since()
            )
            if activity == self._stored:
                return
            partial = self._file.with_suffix(".partial")
            with suppress(OSError):  # The next period retries. A crash may lose it, so no sync.
                partial.touch(mode=0o600)
                partial.write_text(json.dumps(dataclasses.asdict(activity)), encoding="utf-8")
                partial.replace(self._file)
                self._stored = activity

    def _offline_since(self) -> float | None:
        if self._is_connected():
            self._connected_at = self._wall_clock()
        is_offline = self._wall_clock() - self._connected_at >= OFFLINE_GRACE_S
        return self._connected_at if is_offline else None

    def _find_faults(self) -> Iterator[OutputFault]:
        at = self._wall_clock()
        for task_id, counts in self._stream_counts().items():
            before = self._rates.get(task_id, {})  # A fault outlasts a restart, as in the manager.
            rates = {r.code: r.judge(before.get(r.code), counts, at) for r in OUTPUT_RULES}
            self._rates = _newest(self._rates, {task_id: rates})
            if broken := find_broken_rule(rates):
                rule, since = broken
                if at - since >= rule.grace_s:
                    yield OutputFault(task_id, rule.code.value, since)


def _newest(old: Mapping[str, Any], new: Mapping[str, Any]) -> dict[str, Any]:
    """Return a mapping with the new entries last, and without the oldest beyond the bound."""
    kept = [(key, value) for key, value in old.items() if key not in new]
    return dict([*kept, *new.items()][-_MAX_REMEMBERED:])
