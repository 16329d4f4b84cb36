"""Puts the manager together."""

import random
from typing import Final

from roost.chassis.service import STORE_NAME, Background, Context, Wiring
from roost.chassis.session import Session
from roost.chassis.settings import BrokerSettings
from roost.images.registry import Registry
from roost.manager.adapters.alerts import Alerts
from roost.manager.adapters.decode import CONTROL, decode
from roost.manager.adapters.forwarder import CLIENT_ID, Forwarder
from roost.manager.adapters.images import Images
from roost.manager.adapters.launches import LaunchSubscriptions
from roost.manager.adapters.proplet_metrics import GAUGES, LABEL, read_proplets
from roost.manager.adapters.wall_clock import WallClock
from roost.manager.adapters.workloads import WorkloadsFolder
from roost.manager.bindings import Bindings
from roost.manager.core.effects import (
    Alert,
    ApplyBindings,
    OfferImage,
    ReadBindings,
    ReadClock,
    ResolveImage,
    WithdrawImage,
)
from roost.manager.core.events import BindingsRead, ForwardDropped
from roost.manager.core.handle import ManagerCore
from roost.manager.settings import ManagerSettings

_FORWARDS_KEPT_S: Final = 7 * 86_400
"""So long the broker keeps what is to be forwarded while the manager is away."""


class _Beside(Background):
    """Hands the bindings to the core, and runs the forwarder beside it."""

    def __init__(
        self, context: Context, bindings: Bindings, folders: tuple[str, ...], forwarder: Forwarder
    ) -> None:
        self._context, self._bindings, self._forwarder = context, bindings, forwarder
        self._folders = folders

    def start(self) -> None:
        self._context.post(BindingsRead(self._context.clock(), self._bindings, None, self._folders))
        self._forwarder.start()

    def stop(self) -> None:
        self._forwarder.stop()

    def problem(self) -> str | None:
        return self._forwarder.problem


def forwarding_user(settings: ManagerSettings) -> BrokerSettings:
    """Return the settings of the forwarding connection: one user per connection."""
    username = settings.forwarder_username
    if username is None and settings.username is not None:
        username = f"{settings.username}-fwd"
    password = settings.forwarder_password or settings.password
    return settings.model_copy(update={"username": username, "password": password})


def forwarding_session(
    settings: BrokerSettings, rng: random.Random, client_id: str = CLIENT_ID
) -> Session:
    """Return the connection of the forwards."""
    return Session(settings, client_id, rng=rng, expiry_s=_FORWARDS_KEPT_S, resends=False)


def _counted_from(settings: ManagerSettings, now: float) -> int:
    """Return more than the number of any attempt so far: the state may be a copy of an older one.

    Nothing in it tells: it may have been restored, copied back, or be in a machine that was.
    """
    begins_anew = not (settings.state_dir / STORE_NAME).exists()
    return 0 if begins_anew else int(now * 1000)


def _alert_after_s(settings: ManagerSettings) -> float | None:
    """Return how long a board is away before somebody is told, if anybody wants that."""
    if settings.alert_command is None and settings.alert_url is None:
        return None
    return 60 * settings.alert_after_min


def build(context: Context, settings: ManagerSettings, bindings: Bindings) -> Wiring:
    """Return the manager's parts."""
    session = forwarding_session(forwarding_user(settings), context.rng)
    # Looked up when it is needed: the process sets it after this.
    session.on_fatal = lambda reason: context.session.on_fatal(reason)  # noqa: PLW0108
    forwarder = Forwarder(
        session,
        lambda name, why: context.post(ForwardDropped(context.clock(), name, why)),
        settings.state_dir,
    )
    # Before anything connects: what waits in a session must find its rule, or it is dropped.
    forwarder.apply([(rule.source, rule.to) for rule in bindings.forwards])
    topics = [rule.topic for rule in bindings.launches]
    launches = LaunchSubscriptions(context.session, context.take_orders, topics)
    folder = WorkloadsFolder(settings.binding_layers, bindings, launches, forwarder, context.clock)
    images = Images(
        settings.state_dir / "images",
        Registry(settings.registry_access, settings.max_image_bytes),
        context.session,
        context.fetcher,
        context.clock,
    )
    images.sweep()
    alerts = Alerts(
        settings.alert_command, settings.alert_url, context.clock, context.stopping.wait
    )
    context.metrics.read(
        GAUGES, LABEL, lambda: read_proplets(settings.state_dir / STORE_NAME, context.clock)
    )
    control = [topic.filter for topic in CONTROL if not topic.retained]
    return Wiring(
        core=ManagerCore(
            settings.max_tasks,
            _counted_from(settings, context.clock()),
            _alert_after_s(settings),
            generated_acl=settings.generated_acl,
        ),
        decode=decode,
        subscriptions=[*(topic.filter for topic in CONTROL), *topics],
        orders=[*control, *topics],
        performers={
            ReadBindings: folder.read,
            ApplyBindings: folder.apply,
            ResolveImage: images.resolve,
            OfferImage: images.offer,
            WithdrawImage: images.withdraw,
            ReadClock: WallClock(context.clock).read,
            Alert: alerts.send,
        },
        background=(_Beside(context, bindings, settings.binding_layers.paths, forwarder),),
    )
