"""A server's count of its crashes, which reveals a crash loop (WIRE-115)."""

from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from pydantic import TypeAdapter
from roost.chassis.clock import Clock
from roost.chassis.files import write_atomic
from roost.wire.service_messages import MAX_EARLY_EXITS, MAX_FAILING_S, EarlyExits

FILE_NAME: Final = "starts.json"
STABLE_AFTER_S: Final = 60.0
"""How long a server must run to count as having stayed up."""
_MAX_RESTART_DELAY_S: Final = 900.0
"""Longer than a supervisor's backoff, which reaches five minutes on Kubernetes."""


@dataclass(frozen=True, slots=True)
class StartRecord:
    """The consecutive starts after which a server has not stayed up, on the server's clock."""

    count: int
    first_at: float
    last_at: float


class EarlyExitCounter:
    """A counter of the runs that ended within `STABLE_AFTER_S`, without a request to stop.

    A killed process cannot record its end. So each start is stored until it is known to be good.
    """

    def __init__(self, folder: Path, clock: Clock) -> None:
        """Record a start of the server whose state is in `folder`, if the disk allows."""
        self._file, self._clock = folder / FILE_NAME, clock
        at, adapter = clock(), TypeAdapter(StartRecord)
        record = StartRecord(1, at, at)
        with suppress(OSError, ValueError):
            before = adapter.validate_json(self._file.read_bytes())
            if before.first_at <= before.last_at <= at <= before.last_at + _MAX_RESTART_DELAY_S:
                record = StartRecord(before.count + 1, before.first_at, at)
        with suppress(OSError):
            write_atomic(self._file, adapter.dump_json(record), mode=0o600)
        self._record: StartRecord | None = record

    def check(self) -> EarlyExits | None:
        """Return the early exits before this start; None if there are none, or it has stayed up."""
        if self._record and self._clock() - self._record.last_at >= STABLE_AFTER_S:
            self.reset()
        if (record := self._record) is None or record.count <= 1:
            return None
        return EarlyExits(
            count=min(record.count - 1, MAX_EARLY_EXITS),
            for_s=min(record.last_at - record.first_at, MAX_FAILING_S),
        )

    def reset(self) -> None:
        """Forget all starts, because the server has stayed up or is stopping on request."""
        self._record = None
        with suppress(OSError):
            self._file.unlink()
