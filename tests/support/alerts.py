"""A service's alert dispatcher with imitated channels, a manual clock and no threads."""

from functools import partial

from roost.chassis.alerts.channels import Channel
from roost.chassis.alerts.dispatcher import AlertDispatcher
from roost.chassis.alerts.senders import DeliveryError
from roost.chassis.alerts.settings import AlertSettings


class AlertService:
    """A dispatcher whose channels record their texts in `received`, unless they are `broken`."""

    def __init__(self, folder, *names, **settings):
        self.at, self.broken, self.received = 1_800_000_000.0, set(), {}
        self._settings, self._names = AlertSettings(state_dir=folder, **settings), names
        self.restart()

    def restart(self, *names):
        """Replace the dispatcher without stopping it, as after `kill -9`."""
        channels = [Channel(n, n, partial(self._receive, n)) for n in names or self._names]
        self.alerts = AlertDispatcher(self._settings, lambda: self.at, channels)

    def send(self, *texts):
        """Queue each text, and let each channel take as many alerts as it accepts."""
        for text in texts or (None,):
            if text is not None:
                self.alerts.send(text)
            for channel in self.alerts.channels:
                while self.alerts.attempt(channel):
                    pass

    def _receive(self, name, text):
        if name in self.broken:
            raise DeliveryError("HTTP 404")
        self.received.setdefault(name, []).append(text)
