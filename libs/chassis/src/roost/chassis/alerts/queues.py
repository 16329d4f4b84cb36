"""The pure state of the alerts that a service has yet to deliver, with a queue for each channel."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

MAX_QUEUED: Final = 500
RETRY_PERIOD_S: Final = 86_400.0
"""How long delivery is retried: the outage that hit the device may also affect the network."""


@dataclass(frozen=True, slots=True)
class QueuedAlert:
    """An alert's text, and when it was queued on the service's clock."""

    text: str
    at: float


@dataclass(frozen=True, slots=True)
class Failure:
    """The start of a channel's failures, on the service's clock, and the last reason."""

    since: float
    reason: str


@dataclass(frozen=True, slots=True)
class ChannelQueue:
    """The undelivered alerts of one channel.

    Attributes:
        alerts: The alerts, oldest first.
        dropped: The number of alerts that expired or did not fit. A notice about them follows the
            other alerts and never expires, so even a quiet site detects that a channel works again.
        failure: The current failure, or None if the last attempt succeeded.
    """

    alerts: tuple[QueuedAlert, ...] = ()
    dropped: int = 0
    failure: Failure | None = None

    @property
    def next_text(self) -> str | None:
        """The text to send next, or None if there is none."""
        if self.alerts:
            return self.alerts[0].text
        if not self.dropped:
            return None
        return (
            f"this channel has missed {self.dropped} of the site's alerts. "
            "`roost status` lists the problems that are still open"
        )

    def add(self, alert: QueuedAlert) -> "ChannelQueue":
        """Append an alert. A full queue drops its second, because the first may be in flight."""
        if len(self.alerts) < MAX_QUEUED:
            return replace(self, alerts=(*self.alerts, alert))
        alerts = (self.alerts[0], *self.alerts[2:], alert)
        return replace(self, alerts=alerts, dropped=self.dropped + 1)

    def record_success(self, sent: "ChannelQueue") -> "ChannelQueue":
        """Remove the `next_text` of `sent`, which is this queue as it was before the attempt."""
        if sent.alerts:
            return ChannelQueue(self.alerts[1:], self.dropped)
        return ChannelQueue(self.alerts, self.dropped - sent.dropped)

    def record_failure(self, reason: str, at: float) -> "ChannelQueue":
        """Record a failed attempt, and drop the alerts that have been retried for long enough."""
        since = self.failure.since if self.failure else at
        alerts = tuple(a for a in self.alerts if at - max(a.at, since) < RETRY_PERIOD_S)
        dropped = self.dropped + len(self.alerts) - len(alerts)
        return ChannelQueue(alerts, dropped, Failure(since, reason))


@dataclass(frozen=True, slots=True)
class AlertRecord:
    """The stored state of a service's alerts.

    Attributes:
        queues: The queue of each channel, by the channel's key.
        recent: The alerts that were queued so recently that the service's journal may replay them.
    """

    queues: Mapping[str, ChannelQueue] = field(default_factory=dict)
    recent: tuple[QueuedAlert, ...] = ()

    def for_channels(self, keys: Sequence[str]) -> "AlertRecord":
        """Return the record with exactly these channels.

        A new channel takes over the alerts of the removed ones, because it usually corrects one.
        """
        removed = [queue for key, queue in self.queues.items() if key not in keys]
        alerts = dict.fromkeys(alert for queue in removed for alert in queue.alerts)
        inherited = ChannelQueue(dropped=max((queue.dropped for queue in removed), default=0))
        for alert in sorted(alerts, key=lambda alert: alert.at):
            inherited = inherited.add(alert)
        return replace(self, queues={key: self.queues.get(key, inherited) for key in keys})
