"""Assembly of the manager's core and adapters."""

import random
from typing import Final

from roost.chassis.alerts.dispatcher import AlertDispatcher
from roost.chassis.background import BackgroundComponent
from roost.chassis.heartbeats import HeartbeatSender
from roost.chassis.installed_purposes import load_purposes
from roost.chassis.logs import get_logger
from roost.chassis.machine_limits import known_proplet_limit
from roost.chassis.mqtt.session import Session
from roost.chassis.service import ServiceComponents, ServiceContext
from roost.chassis.settings import BrokerSettings
from roost.images.registry import Registry
from roost.manager.adapters.alerts import format_alert
from roost.manager.adapters.audit import audit
from roost.manager.adapters.fleet_directory import DirectoryService
from roost.manager.adapters.forwarder import CLIENT_ID, Forwarder
from roost.manager.adapters.image_cache import ImageCache
from roost.manager.adapters.image_inspector import ImageInspector
from roost.manager.adapters.input_copies import InputCopies
from roost.manager.adapters.launch_subscriptions import LaunchSubscriptions
from roost.manager.adapters.message_decoding import CONTROL
from roost.manager.adapters.problems import monitor_host, work_problems
from roost.manager.adapters.proplet_metrics import GAUGES, LABEL, read_proplet_gauges
from roost.manager.adapters.task_blobs import TaskBlobs
from roost.manager.adapters.workloads_folder import WorkloadsFolder
from roost.manager.bindings import Bindings, InvalidBindingsError
from roost.manager.core.effects import (
    Alert,
    ApplyBindings,
    CopyInput,
    DeleteBlobs,
    IndexLabels,
    InspectImage,
    OfferImage,
    ReadBindings,
    ResolveImage,
    RestoreInput,
    SyncBlobs,
    WatchInput,
    WithdrawImage,
    WithdrawInputs,
)
from roost.manager.core.events import BindingsRead, ForwardDropped
from roost.manager.core.fleet.eviction import MAX_KNOWN_PROPLETS
from roost.manager.core.handle import ManagerCore
from roost.manager.settings import ManagerSettings
from roost.protocol.task.topics import FLEET_QUERY, MANAGER, OPERATOR, TOPICS

_FORWARD_SESSION_EXPIRY_S: Final = 7 * 86_400
"""How long the broker queues messages to forward while the manager is offline."""


class _ForwarderComponent(BackgroundComponent):
    """A background component that posts the initial workload bindings and runs the forwarder."""

    def __init__(
        self,
        context: ServiceContext,
        bindings: Bindings,
        folders: tuple[str, ...],
        forwarder: Forwarder,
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


def forwarder_settings(settings: ManagerSettings) -> BrokerSettings:
    """Return the broker settings for the forwarding connection, which has its own user."""
    username = settings.forwarder_username
    if username is None and settings.username is not None:
        username = f"{settings.username}-fwd"
    password = settings.forwarder_password or settings.password
    return settings.model_copy(update={"username": username, "password": password})


def forwarding_session(
    settings: BrokerSettings, rng: random.Random, client_id: str = CLIENT_ID
) -> Session:
    """Create the forwarding connection."""
    return Session(settings, client_id, rng=rng, expiry_s=_FORWARD_SESSION_EXPIRY_S, resends=False)


def _attempt_base(context: ServiceContext) -> int:
    """Return an offset for task attempt numbers above any used so far, or 0 on a first start.

    The stored state cannot provide one: it may come from a backup or a machine snapshot.
    """
    return 0 if context.is_first_start else int(context.clock() * 1000)


def build(
    context: ServiceContext, settings: ManagerSettings, bindings: Bindings
) -> ServiceComponents:
    """Create the manager's components and connect them."""
    if settings.store_url:  # The files may have changed while this process was a standby.
        try:
            bindings = settings.binding_layers.load()
        except InvalidBindingsError as error:
            get_logger().error("workloads.not_reread", why=str(error))
    session = forwarding_session(forwarder_settings(settings), context.rng)
    # Late binding: the process sets this callback after ``build`` returns.
    session.on_fatal = lambda reason: context.session.on_fatal(reason)  # noqa: PLW0108
    forwarder = Forwarder(
        session,
        lambda name, message: context.post(ForwardDropped(context.clock(), name, message)),
        settings.state_dir,
    )
    # Apply the rules before connecting: queued messages without a matching rule are dropped.
    forwarder.apply([(rule.source, rule.to) for rule in bindings.forwards])
    topics = [rule.topic for rule in bindings.launches]
    live = bindings.every_message_topics
    requests = [topic for topic in topics if topic not in live]
    launches = LaunchSubscriptions(
        context.session, context.subscribe_requests, topics, context.subscribe_live, live
    )
    folder = WorkloadsFolder(settings.binding_layers, bindings, launches, forwarder, context.clock)
    images = ImageCache(
        settings.state_dir / "images",
        Registry(settings.registry_access, settings.max_image_bytes),
        context.session,
        context.fetcher,
        context.clock,
        context.files,
    )
    images.remove_partial_downloads()
    inspector = ImageInspector(images.registry, context.session, context.fetcher, context.clock)
    inputs = InputCopies(context, settings.state_dir / "inputs")
    blobs = TaskBlobs(context, settings.state_dir / "task-blobs")
    alerts = AlertDispatcher(settings, context.clock)
    context.metrics.register_gauges(
        GAUGES, LABEL, lambda: read_proplet_gauges(context.state, context.clock)
    )
    max_proplets = known_proplet_limit(MAX_KNOWN_PROPLETS)
    directory = DirectoryService(
        context,
        max_proplets,
        may_drop=not settings.generated_acl,
        has_long_queue=not settings.start_window,
    )
    control = [topic.filter for topic in CONTROL if not topic.retained]
    return ServiceComponents(
        core=ManagerCore(
            settings.max_tasks,
            _attempt_base(context),
            settings.alert_after_s,
            max_proplets=known_proplet_limit(MAX_KNOWN_PROPLETS),
            generated_acl=settings.generated_acl,
            start_window=settings.start_window,
            topic_prefix=settings.topic_prefix,
            purposes=load_purposes(),
        ),
        decode=directory.decode,
        subscriptions=[*(topic.filter for topic in CONTROL), FLEET_QUERY.filter, *requests],
        request_filters=[*control, *requests],
        live_filters=live,
        user_requests=[*(topic.filter for topic in CONTROL if OPERATOR in topic.writers), *topics],
        auditor=audit,
        performers={
            ReadBindings: folder.read,
            ApplyBindings: folder.apply,
            ResolveImage: images.resolve,
            InspectImage: inspector.inspect,
            OfferImage: images.offer,
            WithdrawImage: images.withdraw,
            WatchInput: inputs.watch,
            CopyInput: inputs.copy,
            RestoreInput: inputs.restore,
            WithdrawInputs: inputs.withdraw,
            SyncBlobs: blobs.sync,
            DeleteBlobs: blobs.delete,
            Alert: lambda alert: alerts.send(format_alert(alert)),
            IndexLabels: directory.index_labels,
        },
        background=(
            _ForwarderComponent(context, bindings, settings.binding_layers.paths, forwarder),
            directory,
            alerts,
            HeartbeatSender(context, MANAGER, site_services=settings.site_services),
            monitor_host(context, settings, alerts),
        ),
        topics=TOPICS,
        problems=work_problems(settings.alert_after_s),
    )
