"""``python -m roost.dashboard``: the dashboard as one process, configured by the environment."""

import sys
import time
from functools import partial
from importlib.util import find_spec
from typing import Final

from roost.chassis.server_imports import server_imports

with server_imports():
    from roost.chassis.allocator import use_single_malloc_arena
    from roost.chassis.background import PeriodicTask
    from roost.chassis.heartbeats import HeartbeatSender, HeartbeatWatcher
    from roost.chassis.import_gc import gc_paused_for_imports
    from roost.chassis.service import ServiceComponents, ServiceContext, load_settings, serve
    from roost.chassis.upgrade_guard import is_supervised
    from roost.client.mqtt.connection import reply_topic_client_name
    from roost.client.requests.built_in_guests import list_training_digests
    from roost.client.state.read_model import ReadModel
    from roost.dashboard.adapters.credentials import AccessTokens
    from roost.dashboard.adapters.http_server import (
        WebServer,
        allowed_hosts,
        build_on_first_request,
        is_loopback,
        open_public_socket,
        open_socket,
        restrict_to_socket,
    )
    from roost.dashboard.adapters.live_read_model import LiveReadModel
    from roost.dashboard.adapters.local_storage import LocalStorage
    from roost.dashboard.adapters.logins import LoginRegistry
    from roost.dashboard.adapters.silent_servers import SilentServers
    from roost.dashboard.core.noop_core import NoOpCore
    from roost.dashboard.settings import DashboardSettings
    from starlette.types import ASGIApp

    if find_spec("fastapi") is None:  # Fail now, although only the first request imports it.
        raise ModuleNotFoundError(name="fastapi")

NAME: Final = "dashboard"
_SWEEP_INTERVAL_S: Final = 10.0
_CONNECTION_CHECK_S: Final = 1.0
_PROBLEM_CHECK_S: Final = 2.0


def build(settings: DashboardSettings, context: ServiceContext) -> ServiceComponents:
    """Wire up the dashboard's components."""
    listening = open_socket(settings)
    watch = LiveReadModel(
        context.session,
        # This dates rounds and tasks. Following a clock that is set back would evict new messages.
        lambda: max(context.clock(), time.time()),
        ReadModel(trainers=list_training_digests()),
        settings.broker,
        reply_topic_client_name(settings.username, NAME),
    )
    watch.sharing.scratch = settings.state_dir  # In a container, /tmp is held in memory.
    is_open = is_loopback(listening)
    public = open_public_socket(settings)
    has_tokens = AccessTokens.exist_in(settings.state_dir)  # Clients may still be sending them.
    needs_tokens = not is_open or settings.cors_origins or public or has_tokens
    users_file = (settings.dashboard_site or settings.state_dir) / "users.json"
    logins = LoginRegistry(settings.state_dir / "logins", time.time)
    if has_tokens or users_file.exists():
        logins.date_released_cookies()
    tokens = AccessTokens.load_or_create(settings.state_dir) if needs_tokens else None
    images = settings.dashboard_images or settings.state_dir / "images"
    machine = LocalStorage(settings.dashboard_devices, images)

    def build_web_app() -> ASGIApp:
        # FastAPI and the routes cost a sixth of a site's start, and many sites get no request.
        with gc_paused_for_imports():
            from roost.dashboard.adapters.app import create_app  # noqa: PLC0415

        build_app = partial(
            create_app,
            watch,
            access_tokens=tokens,
            site=settings.dashboard_site,
            machine=machine,
            logins=logins,
            users_file=users_file,
            cors_origins=settings.cors_origins,
        )
        app = build_app(allowed_hosts(listening) if is_open else None, is_open=is_open)
        if is_open and public is not None:
            return restrict_to_socket(app, listening, otherwise=build_app(None))
        return app

    # Only the supervisor protects a later import from a package upgrade in the meantime.
    web = build_on_first_request(build_web_app) if is_supervised() else build_web_app()
    servers = SilentServers(HeartbeatWatcher(context, NAME), context.clock)
    return ServiceComponents(
        core=NoOpCore(),
        decode=lambda _received, _at: None,
        subscriptions=(),
        workers=1,
        background=(
            WebServer(web, listening, watch.wait_for_retained, public),
            PeriodicTask(_SWEEP_INTERVAL_S, "sweeper", watch.resync_retained),
            PeriodicTask(_CONNECTION_CHECK_S, "connection", watch.check_connection),
            PeriodicTask(
                _PROBLEM_CHECK_S, "problems", lambda: watch.check_problems(servers.check())
            ),
            HeartbeatSender(context, NAME, is_optional=True),
        ),
    )


def main() -> int:
    """Run the dashboard until it is stopped."""
    use_single_malloc_arena()  # Several threads take turns resizing the read model's tables.
    settings = load_settings(DashboardSettings)
    return serve(
        NAME,
        settings,
        lambda context: build(settings, context),
        session_id=settings.dashboard_client_id,
        clean=True,
    )


if __name__ == "__main__":
    sys.exit(main())
