"""The model server's entry point: ``python -m roost.model_server``."""

import itertools
import sys

from roost.chassis.server_imports import server_imports

with server_imports():
    from roost.chassis.alerts.dispatcher import AlertDispatcher
    from roost.chassis.heartbeats import HeartbeatSender
    from roost.chassis.service import ServiceComponents, ServiceContext, load_settings, serve
    from roost.model_server.adapters.audit import audit
    from roost.model_server.adapters.effect_handlers import EffectHandlers
    from roost.model_server.adapters.message_decoding import SUBSCRIPTIONS, MessageDecoder
    from roost.model_server.adapters.model_files import ModelFiles
    from roost.model_server.core.effects import SendInformation
    from roost.model_server.core.handle import ModelServerCore
    from roost.model_server.core.states import OWNER
    from roost.model_server.settings import ModelServerSettings
    from roost.protocol.round.topics import OPERATOR

_LANES = 10
"""The number of effect lanes, so that no slow effect makes another lane wait for a thread."""


def build(settings: ModelServerSettings, context: ServiceContext) -> ServiceComponents:
    """Wire up the model server's core and adapters."""
    process, count = f"{context.rng.getrandbits(64):016x}", itertools.count()
    files = ModelFiles(settings.state_dir, lambda: f"{process}-{next(count)}", context.files)
    performers = EffectHandlers(
        context.session,
        context.fetcher,
        files,
        context.clock,
        context.blobs,
        context.blob_server,
        has_catalog=settings.username is not None,
    )
    alerts = AlertDispatcher(settings, context.clock)
    return ServiceComponents(
        core=ModelServerCore(settings.limits),
        decode=MessageDecoder(files, lambda: context.session.max_packet_bytes),
        subscriptions=[row.filter for row in SUBSCRIPTIONS],
        request_filters=[row.filter for row in SUBSCRIPTIONS if not row.retained],
        user_requests=[row.filter for row in SUBSCRIPTIONS if OPERATOR in row.writers],
        auditor=audit,
        performers={
            **performers.table(),
            SendInformation: lambda alert: alerts.send(alert.text, is_information=True),
        },
        workers=_LANES,
        background=(
            alerts,
            HeartbeatSender(
                context, OWNER, settings.state_dir, failing_channels=alerts.failing_channels
            ),
        ),
    )


def main() -> int:
    """Run the model server until it is stopped."""
    settings = load_settings(ModelServerSettings)
    return serve(OWNER, settings, lambda context: build(settings, context))


if __name__ == "__main__":
    sys.exit(main())
