"""Periodic renewal of the device's secure sum key (weekly) and key certificate."""

import http.client
import json
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from roost.chassis.background import PeriodicTask
from roost.chassis.errors import ChassisError
from roost.chassis.logs import get_logger
from roost.chassis.mqtt.ca_rotation import CARD_PATH, UntrustedCAError, request_enrollment_server
from roost.proplet.adapters.secure_sum.key_store import SumKeys
from roost.proplet.settings import PropletSettings
from roost.protocol.task.secure_sum.sums import CardAnswer, DeviceKeys
from roost.sums.key_certificates import key_fingerprint, needs_renewal

POLL_S: Final = 30.0
RETRY_S: Final = 600.0
"""The delay before a failed renewal is retried."""
RETRY_AFTER_REJECTION_S: Final = 6 * 3600.0


@dataclass
class KeyRenewal:
    """A periodic job that renews the key agreement key and the key certificate when due.

    Attributes:
        settings: The proplet's settings, including its enrollment server and credentials.
        keys: This device's secure sum keys.
        peer: Returns the broker's address and port, or None while disconnected.
        on_change: Called with the public keys when they change.
        now: Returns Unix time in seconds.
        announced: The most recently announced public keys.
    """

    settings: PropletSettings
    keys: SumKeys
    peer: Callable[[], tuple[str, int] | None]
    on_change: Callable[[DeviceKeys], None]
    now: Callable[[], float] = time.time
    announced: DeviceKeys = field(init=False)
    _not_before: float = 0.0

    def __post_init__(self) -> None:
        self.announced = self.keys.public

    @property
    def periodic_task(self) -> PeriodicTask:
        """The periodic job that checks if the secure sum key or certificate needs renewal."""
        return PeriodicTask(POLL_S, "sum-keys", self.poll)

    def poll(self) -> None:
        """Renew the secure sum key and its certificate if due, and announce any changed keys."""
        now = self.now()
        is_old, is_card_due = self.keys.is_rotation_due(now), self._is_certificate_due(now)
        if (is_old or is_card_due) and now >= self._not_before:
            self._not_before = now + RETRY_S
            self._renew(is_old=is_old, is_card_due=is_card_due)
        current = self.keys.public  # the broker's machine writes local proplets' cards directly
        if current != self.announced:
            self.announced = current
            self.on_change(current)

    def _renew(self, *, is_old: bool, is_card_due: bool) -> None:
        try:
            if is_old:
                self.keys.renew()
            if is_card_due:
                self._renew_card()
        except (OSError, http.client.HTTPException, ChassisError) as error:
            get_logger().warning("keys.not_renewed", why=str(error))
        except (UntrustedCAError, ValueError) as error:  # the server may run an older Roost
            self._not_before += RETRY_AFTER_REJECTION_S
            get_logger().info("card.refused", why=str(error))

    def _is_certificate_due(self, now: float) -> bool:
        enrolled = self.settings.join_port and self.settings.ca_file and self.settings.tls
        if not enrolled or self.peer() is None:
            return False
        return needs_renewal(self.keys.certificate, now) or self.keys.is_certificate_older_than_ca

    def _renew_card(self) -> None:
        peer, password = self.peer(), self.settings.password
        if peer is None or password is None:
            return
        request = {
            "name": self.settings.proplet_id,
            "password": password.get_secret_value(),
            "key": self.keys.public.sign,
        }
        response = request_enrollment_server(self.settings, peer[0], CARD_PATH, json.dumps(request))
        card = CardAnswer.model_validate_json(response).card
        if card is not None:
            self.keys.store_certificate(card)
        elif self.keys.certificate is None:
            hint = f"`roost device certify {self.settings.proplet_id}` on the broker's machine"
            get_logger().info("card.awaited", key=key_fingerprint(self.keys.public.sign), cure=hint)
