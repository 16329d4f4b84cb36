"""The coordinator's entry point: ``python -m roost.coordinator``."""

import itertools
import sys
from typing import Final

from roost.chassis.server_imports import server_imports

with server_imports():
    from roost.chassis.alerts.dispatcher import AlertDispatcher
    from roost.chassis.heartbeats import HeartbeatSender, HeartbeatWatcher
    from roost.chassis.installed_purposes import load_purposes
    from roost.chassis.machine_limits import known_proplet_limit
    from roost.chassis.service import ServiceComponents, ServiceContext, load_settings, serve
    from roost.coordinator.adapters.audit import audit
    from roost.coordinator.adapters.effect_handlers import EffectHandlers
    from roost.coordinator.adapters.fleet_pages import FLEET_TOPICS, FleetPageDecoder
    from roost.coordinator.adapters.learning_metrics import GAUGES, LABEL, read_model_gauges
    from roost.coordinator.adapters.message_decoding import SUBSCRIPTIONS, MessageDecoder
    from roost.coordinator.adapters.model_cache import ModelCache
    from roost.coordinator.adapters.problems import experiment_problems, monitor_host
    from roost.coordinator.adapters.update_spool import UpdateSpool
    from roost.coordinator.core.aggregation.strategy_loader import add_strategy_directory
    from roost.coordinator.core.effects import SendAlert
    from roost.coordinator.core.external_state import RetentionLimits
    from roost.coordinator.core.handle import CoordinatorCore
    from roost.coordinator.settings import CoordinatorSettings
    from roost.protocol.round.topics import COORDINATOR, OPERATOR, TOPICS

_WORKERS: Final = 24
"""Concurrent effects. Downloads must leave enough for aggregating and publishing."""


def build(settings: CoordinatorSettings, context: ServiceContext) -> ServiceComponents:
    """Wire up the coordinator's core and adapters."""
    if settings.strategies is not None:
        add_strategy_directory(str(settings.strategies))
    process, count = f"{context.rng.getrandbits(64):016x}", itertools.count()
    folder, clock = settings.state_dir, context.clock
    spool = UpdateSpool(folder / "spool", lambda: f"{process}-{next(count)}", clock, context.files)
    models = ModelCache(folder / "models", clock, spool.unsynced.add, context.files)
    context.metrics.register_gauges(GAUGES, LABEL, lambda: read_model_gauges(context.state))
    max_bytes = settings.keep_mb * 1_000_000
    keep = RetentionLimits(
        settings.keep_rounds,
        settings.keep_updates,
        settings.outcome_expiry_s,
        max_bytes,
        known_proplet_limit(RetentionLimits().proplets),
    )
    performers = EffectHandlers(
        context.session,
        context.fetcher,
        spool,
        models,
        context.clock,
        context.blobs,
        max_bytes,
        context.blob_server,
        separate_scores=settings.generated_acl,
    )
    alerts = AlertDispatcher(settings, clock)
    servers = HeartbeatWatcher(context, COORDINATOR)
    return ServiceComponents(
        core=CoordinatorCore(keep, settings.retry_pause_s, load_purposes()),
        decode=FleetPageDecoder(
            MessageDecoder(spool, settings.strategy_seed), context.session.publish, process
        ),
        subscriptions=[*FLEET_TOPICS, *(row.filter for row in SUBSCRIPTIONS)],
        request_filters=[row.filter for row in SUBSCRIPTIONS if not row.retained],
        user_requests=[row.filter for row in SUBSCRIPTIONS if OPERATOR in row.writers],
        auditor=audit,
        performers={
            **performers.table(),
            SendAlert: lambda alert: alerts.send(alert.text, is_information=alert.is_information),
        },
        workers=_WORKERS,
        background=(
            alerts,
            HeartbeatSender(context, COORDINATOR, folder, failing_channels=alerts.failing_channels),
            monitor_host(context, settings, alerts, servers),
        ),
        before_commit=spool.unsynced.sync_all,
        topics=TOPICS,
        problems=experiment_problems(settings, servers.was_silent),
    )


def main() -> int:
    """Run the coordinator until it is stopped."""
    settings = load_settings(CoordinatorSettings)
    return serve("coordinator", settings, lambda context: build(settings, context))


if __name__ == "__main__":
    sys.exit(main())
