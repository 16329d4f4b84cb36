"""A test alert, which shows whether each channel works."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from roost.chassis.alerts.channels import Channel, create_channels
from roost.chassis.alerts.senders import DeliveryError
from roost.chassis.alerts.settings import AlertSettings


@dataclass(frozen=True)
class ChannelAnswer:
    """A channel's name, and its answer to a test alert."""

    channel: str
    is_delivered: bool
    text: str

    def __str__(self) -> str:
        """Describe the answer in one line."""
        return f"{self.channel}: {'delivered' if self.is_delivered else 'failed'} ({self.text})"

    def to_fields(self) -> dict[str, object]:
        """Return the answer as JSON fields."""
        return {"channel": self.channel, "delivered": self.is_delivered, "answer": self.text}


def send_test_alert(settings: AlertSettings, text: str) -> list[ChannelAnswer]:
    """Send one alert on all channels at once, without retries, and return their answers."""
    channels = create_channels(settings)
    with ThreadPoolExecutor(max(1, len(channels))) as pool:
        return list(pool.map(partial(_test_channel, text), channels))


def _test_channel(text: str, channel: Channel) -> ChannelAnswer:
    try:
        return ChannelAnswer(channel.name, is_delivered=True, text=channel.deliver(text))
    except DeliveryError as error:
        return ChannelAnswer(channel.name, is_delivered=False, text=error.details)
