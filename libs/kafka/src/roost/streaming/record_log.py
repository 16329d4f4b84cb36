"""The interface to a log such as Kafka: append records, read them in order, commit offsets."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Protocol, runtime_checkable


class LogUnavailableError(Exception):
    """A failure to write to or read from the log. The message gives the reason."""


class LogRejectedError(LogUnavailableError):
    """A permanent failure, which retrying will not fix without a configuration change."""


@dataclass(frozen=True)
class Record:
    """A record in the log.

    Attributes:
        topic: The record's topic.
        partition: The partition within the topic.
        offset: The offset within the partition.
        key: The record's key, which may be empty.
        value: The record's content.
    """

    topic: str
    partition: int
    offset: int
    key: bytes
    value: bytes


class RecordLog(Protocol):
    """A connection to a log, under a consumer name for which the log stores read offsets."""

    def send(self, topic: str, records: Sequence[tuple[str, bytes]]) -> list[tuple[int, int]]:
        """Append key-value pairs, and return their partitions and offsets once all are stored.

        Raises:
            LogUnavailableError: If not all records were stored. Some may have been.
        """

    def follow(self, topic: str, wait_s: float) -> Iterator[Record | None]:
        """Yield a topic's uncommitted records, and None after each `wait_s` without a record.

        Raises:
            LogUnavailableError: If the topic cannot be read.
        """

    def fetch(self, topic: str, partition: int, offsets: Sequence[int]) -> Iterator[bytes]:
        """Yield the values of the records at `offsets`, which must be in ascending order.

        Raises:
            LogUnavailableError: If a record is unavailable, for example because it has expired.
        """

    def commit(self, record: Record) -> None:
        """Mark this record and all earlier ones in its partition as processed.

        Raises:
            LogUnavailableError: If the offset cannot be committed.
        """


@runtime_checkable
class SupportsSkipping(Protocol):
    """A log that can skip its backlog."""

    def pass_over(self, topic: str, why: str) -> None:
        """Skip a topic's backlog, unless it was already skipped with the same marker `why`.

        Raises:
            LogUnavailableError: If the offsets cannot be committed.
        """
