"""Entry point of ``python -m roost.ios_bridge``, configured by environment variables."""

import sys
import uuid
from collections.abc import Mapping
from typing import Any, Final

from roost.chassis.server_imports import server_imports

with server_imports():
    from roost.agent.effects import Discard, SendOutputs
    from roost.chassis.background import PeriodicTask
    from roost.chassis.effects import Publish
    from roost.chassis.errors import ChassisError
    from roost.chassis.runner import Performer
    from roost.chassis.service import ServiceComponents, ServiceContext, load_settings, serve
    from roost.chassis.transfer.file_publisher import FilePublisher
    from roost.chassis.transfer.transport import MqttTransport
    from roost.images.registry import Registry
    from roost.ios_bridge.adapters.ca_setup import CaInstallPages
    from roost.ios_bridge.adapters.core_requests import CoreRequestDispatcher
    from roost.ios_bridge.adapters.feeds import FeedReader
    from roost.ios_bridge.adapters.file_stores import FileCache, UploadStore
    from roost.ios_bridge.adapters.http_server import WebServer, bind, bind_ca_setup
    from roost.ios_bridge.adapters.key_certification import KeyCertifier
    from roost.ios_bridge.adapters.mdns import MdnsAdvertiser
    from roost.ios_bridge.adapters.message_decoding import decode, request_filters, subscriptions
    from roost.ios_bridge.adapters.mqtt_proxy import MqttProxy
    from roost.ios_bridge.adapters.output_publisher import OutputPublisher
    from roost.ios_bridge.adapters.phone_api import PhoneApi
    from roost.ios_bridge.adapters.task_preparation import TaskFileFetcher
    from roost.ios_bridge.core.effects import Answer, Cut, Prepare, Vouch
    from roost.ios_bridge.core.events import Tick
    from roost.ios_bridge.core.handle import BridgeCore
    from roost.ios_bridge.settings import BridgeSettings
    from roost.protocol.phone import topics
    from roost.protocol.phone.messages import BridgeCard, BridgeStatus

NAME: Final = "ios-bridge"
_MB: Final = 1024 * 1024
_WORKERS: Final = 16
TICK_S: Final = 5.0
_CERTIFICATE_CHECK_S: Final = 60.0


def offline_status(card: BridgeCard) -> Publish:
    """Return the bridge's offline status message, used as last will and on clean shutdown."""
    offline = card.model_copy(update={"status": BridgeStatus.OFFLINE})
    return Publish(topics.CARD.template, offline.encode(), retain=True, durable=False)


def build(settings: BridgeSettings, boot_id: str, context: ServiceContext) -> ServiceComponents:
    """Wire together the bridge's core, adapters and background tasks."""
    listener = bind(settings)
    url = settings.url(listener.getsockname()[1])
    trust, servers = create_ca_setup(settings, url)
    card = BridgeCard(
        status=BridgeStatus.ONLINE,
        boot_id=boot_id,
        url=url,
        trust_url=None if trust is None else settings.trust_url(servers[0].port),
        trust_sha256=None if trust is None else trust.sha256,
        invitation_details=True,  # Peer: 0.6.0, whose clients send details only if it is set.
    )
    web = create_web_app(settings, context, boot_id, trust)
    server = WebServer(web.application(), listener, settings.certificate)
    return ServiceComponents(
        core=BridgeCore(card, settings.output_max_mb, settings.topic_prefix),
        decode=decode,
        subscriptions=subscriptions(owntracks=settings.owntracks),
        request_filters=request_filters(),
        performers=build_effect_handlers(settings, context, web),
        workers=_WORKERS,
        background=(
            server,
            PeriodicTask(_CERTIFICATE_CHECK_S, "certificate", server.reload_certificate),
            *servers,
            MdnsAdvertiser(settings, url, listener.getsockname()[:2]),
            PeriodicTask(TICK_S, "ticker", lambda: context.post(Tick(context.clock()))),
        ),
    )


def create_web_app(
    settings: BridgeSettings, context: ServiceContext, boot_id: str, trust: CaInstallPages | None
) -> PhoneApi:
    """Build the web application and its file stores, removing leftover temporary files."""
    cache = FileCache(settings.state_dir / "files", settings.files_max_mb * _MB, context.files)
    uploads = UploadStore(settings.state_dir / "outputs", context.files)
    cache.sweep()
    uploads.sweep()
    questions = CoreRequestDispatcher(context.post, boot_id)
    password = settings.phone_password
    secret = None if password is None else password.get_secret_value()
    credentials = (settings.phone_username, secret)
    return PhoneApi(
        questions,
        context.post,
        context.clock,
        cache,
        uploads,
        MqttProxy(settings, questions, context.clock, credentials, lambda: context.session.peer),
        settings.topic_prefix,
        settings.output_max_mb * _MB,
        trust=trust,
        feeds=FeedReader(
            cache, MqttTransport(context.session, context.fetcher), settings.fetch_timeout_s
        ),
        origins=settings.allowed_origins,
        url=settings.url(settings.phone_port),
    )


def build_effect_handlers(
    settings: BridgeSettings, context: ServiceContext, web: PhoneApi
) -> Mapping[type[Any], Performer]:
    """Map each effect type of the core to the function that performs it."""
    transport = MqttTransport(context.session, context.fetcher)
    registry = Registry(settings.registry_access, settings.max_image_bytes)
    vouching = KeyCertifier(context.clock, settings.registrar_file, settings.phone_ca_file)
    preparer = TaskFileFetcher(
        web.cache,
        transport,
        context.clock,
        settings.fetch_timeout_s,
        registry,
        vouching,
        settings.file_images,
    )
    outputs = OutputPublisher(
        web.upload_store,
        FilePublisher(transport, web.upload_store.blob_lists, context.blobs),
        context.clock,
    )
    return {
        Prepare: preparer.prepare,
        SendOutputs: outputs.send,
        Discard: outputs.discard,
        Cut: lambda effect: web.mqtt_proxy.disconnect(effect.device),
        Vouch: vouching.certify,
        Answer: web.core_requests.answer,
    }


def create_ca_setup(
    settings: BridgeSettings, url: str
) -> tuple[CaInstallPages | None, list[WebServer]]:
    """Return the CA setup pages and their plain HTTP server, or ``(None, [])`` without a CA.

    Raises:
        ChassisError: If the CA certificate cannot be read or the address cannot be bound.
    """
    if settings.phone_ca_file is None or not settings.phone_trust_step:
        return None, []
    try:
        trust = CaInstallPages.from_pem_file(settings.phone_ca_file, url)
    except (OSError, ValueError) as error:
        raise ChassisError(f"ROOST_PHONE_CA_FILE: {error}") from error
    return trust, [WebServer(trust.application(), bind_ca_setup(settings))]


def main() -> int:
    """Run the bridge until it is stopped, and return the exit code."""
    settings = load_settings(BridgeSettings)
    boot_id = uuid.uuid4().hex
    card = BridgeCard(status=BridgeStatus.ONLINE, boot_id=boot_id)
    return serve(
        NAME, settings, lambda context: build(settings, boot_id, context), will=offline_status(card)
    )


if __name__ == "__main__":
    sys.exit(main())
