"""The background component that stores a service's alerts, and delivers them on each channel."""

import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from pydantic import TypeAdapter
from roost.chassis.alerts.channels import SUBJECT_KIND, Channel, create_channels
from roost.chassis.alerts.queues import MAX_QUEUED, AlertRecord, ChannelQueue, QueuedAlert
from roost.chassis.alerts.senders import DeliveryError
from roost.chassis.alerts.settings import AlertSettings
from roost.chassis.background import BackgroundComponent, PeriodicTask
from roost.chassis.files import write_atomic
from roost.chassis.logs import get_logger
from roost.wire.service_messages import MAX_FAILING_CHANNELS, MAX_FAILING_S, FailingChannel

FILE_NAME: Final = "alerts.json"
REPLAY_WINDOW_S: Final = 30.0
"""The time within which a journal records that an alert was queued, or replays it after a start."""
MIN_PAUSE_S: Final = 5.0
MAX_PAUSE_S: Final = 300.0
_STOP_TIMEOUT_S: Final = 2.0


class AlertDispatcher(BackgroundComponent):
    """A sender with a queue and a thread for each channel, so that no channel delays another.

    It stores the queues in a file whenever the disk allows, so a full disk is still alerted.
    """

    def __init__(
        self,
        settings: AlertSettings,
        clock: Callable[[], float],
        channels: Sequence[Channel] | None = None,
    ) -> None:
        """Load the stored queues, if they are valid.

        Args:
            settings: The service's settings.
            clock: The service's clock, in seconds.
            channels: The channels, or None for those of the settings.
        """
        self.channels = create_channels(settings) if channels is None else channels
        self._settings, self._clock = settings, clock
        self._file = settings.state_dir / FILE_NAME
        self._format = TypeAdapter(AlertRecord)
        self._changed = threading.Condition()
        self._is_stopping = False
        self._stored = AlertRecord()
        try:
            self._stored = self._format.validate_json(self._file.read_bytes())
        except FileNotFoundError:
            pass
        except (OSError, ValueError) as error:
            get_logger().warning(
                "alerts.unreadable", file=str(self._file), why=type(error).__name__
            )
        record = self._stored.for_channels([channel.key for channel in self.channels])
        self._replayable = [alert.text for alert in record.recent]
        self._record = replace(record, recent=tuple(replace(a, at=clock()) for a in record.recent))
        self._started_at = clock()
        self._upkeep = PeriodicTask(MIN_PAUSE_S, "alert-upkeep", self.tidy)
        self._threads = [
            threading.Thread(target=self._work, args=(c,), name=f"alerts-{c.name}", daemon=True)
            for c in self.channels
        ]

    def start(self) -> None:
        """Start delivering."""
        if self.channels:
            self._upkeep.start()
        else:
            with suppress(OSError):
                self._file.unlink()
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        """Stop delivering. Attempts in progress get a moment, so that a restart repeats none."""
        self._upkeep.stop()
        with self._changed:
            self._is_stopping = True
            self._changed.notify_all()
        deadline = time.monotonic() + _STOP_TIMEOUT_S
        for thread in filter(threading.Thread.is_alive, self._threads):
            thread.join(max(0.0, deadline - time.monotonic()))

    def send(self, text: str, *, is_information: bool = False) -> None:
        """Queue an alert on every channel. An alert about a channel skips that channel.

        A standby cannot read this machine's queues. So with a shared store, the call returns only
        once a channel has the alert, which until then stays in the service's journal.

        Args:
            text: The alert, as one line.
            is_information: Whether it needs no action, so that `alert_info` may silence it.

        Raises:
            InterruptedError: If the process stops during that wait.
        """
        text = text.replace("\0", " ").encode(errors="replace").decode()
        keys = [c.key for c in self.channels if not text.startswith(f"{SUBJECT_KIND} {c.name} ")]
        if not keys or (is_information and not self._settings.alert_info):
            return
        with self._changed:
            alert, record = QueuedAlert(text, self._clock()), self._record
            if text in self._replayable and alert.at - self._started_at < REPLAY_WINDOW_S:
                self._replayable.remove(text)
            else:
                queues = {**record.queues, **{key: record.queues[key].add(alert) for key in keys}}
                self._store(AlertRecord(queues, (*record.recent, alert)[-MAX_QUEUED:]))
            while self._settings.store_url and self._is_queued_on_all(text, keys):
                if self._is_stopping:
                    raise InterruptedError(text)
                self._changed.wait()

    @property
    def has_queued(self) -> bool:
        """Whether any channel has an alert that is still being retried."""
        return any(queue.alerts for queue in self._record.queues.values())

    def failing_channels(self) -> tuple[FailingChannel, ...]:
        """Return the channels whose last attempt failed."""
        at, queues = self._clock(), self._record.queues
        return tuple(
            FailingChannel(
                name=c.name,
                for_s=min(max(0.0, at - failure.since), MAX_FAILING_S),
                reason=failure.reason,
            )
            for c in self.channels
            if (failure := queues[c.key].failure)
        )[:MAX_FAILING_CHANNELS]

    def attempt(self, channel: Channel) -> bool:
        """Try to deliver the next alert of a channel, and return whether one was delivered."""
        before = self._record.queues[channel.key]
        if (text := before.next_text) is None:
            return False
        log = get_logger(channel=channel.name, text=text)
        try:
            channel.deliver(text)
        except DeliveryError as error:
            reason = str(error)
            after = self._update(channel, lambda queue: queue.record_failure(reason, self._clock()))
            if after.dropped > before.dropped:
                log.error("alert.given_up", why=error.details, dropped=after.dropped)  # noqa: TRY400
            else:
                log.warning("alert.unsent", why=error.details)
            return False
        self._update(channel, lambda queue: queue.record_success(before))
        log.info("alert.sent")
        return True

    def tidy(self) -> None:
        """Forget the alerts that can no longer be replayed, and retry a failed write."""
        with self._changed:
            at, record = self._clock(), self._record
            recent = tuple(
                alert
                for alert in record.recent
                if at - alert.at < REPLAY_WINDOW_S
                or (
                    self._settings.store_url
                    and self._is_queued_on_all(alert.text, [*record.queues])
                )
            )
            self._store(replace(record, recent=recent))

    def _is_queued_on_all(self, text: str, keys: Sequence[str]) -> bool:
        queues = self._record.queues
        return all(any(alert.text == text for alert in queues[key].alerts) for key in keys)

    def _work(self, channel: Channel) -> None:
        pause_s = MIN_PAUSE_S
        while self._wait(None, lambda: self._record.queues[channel.key].next_text is not None):
            if self.attempt(channel):
                pause_s = MIN_PAUSE_S
            else:
                self._pause(channel, pause_s)
                pause_s = min(2 * pause_s, MAX_PAUSE_S)

    def _pause(self, channel: Channel, pause_s: float) -> None:
        """Wait before a retry. A new alert shortens the pause to `MIN_PAUSE_S`."""
        queue = self._record.queues[channel.key]
        self._wait(MIN_PAUSE_S, lambda: False)
        self._wait(pause_s - MIN_PAUSE_S, lambda: self._record.queues[channel.key] != queue)

    def _wait(self, timeout_s: float | None, is_due: Callable[[], bool]) -> bool:
        """Wait for a condition or the timeout. Return False if the process is stopping."""
        with self._changed:
            self._changed.wait_for(lambda: self._is_stopping or is_due(), timeout_s)
            return not self._is_stopping

    def _update(
        self, channel: Channel, change: Callable[[ChannelQueue], ChannelQueue]
    ) -> ChannelQueue:
        with self._changed:
            queue = change(self._record.queues[channel.key])
            self._store(replace(self._record, queues={**self._record.queues, channel.key: queue}))
            return queue

    def _store(self, record: AlertRecord) -> None:
        self._record = record
        if record != self._stored:
            with suppress(OSError):  # `tidy` retries.
                write_atomic(self._file, self._format.dump_json(record), mode=0o600)
                self._stored = record
        self._changed.notify_all()
