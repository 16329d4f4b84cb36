"""Device self-maintenance: updating Roost, and freeing memory while idle."""

import platform
import sys
from collections.abc import Callable
from dataclasses import dataclass

from roost.chassis.background import BackgroundComponent
from roost.chassis.effects import Publish
from roost.chassis.service import ServiceContext
from roost.chassis.transfer.transport import MqttTransport
from roost.images.signature import TrustedKey
from roost.proplet.adapters.device_info import python_version
from roost.proplet.adapters.executor import Executor
from roost.proplet.adapters.fleet_pace import PaceFollower
from roost.proplet.adapters.idle_detection import IdleWatcher
from roost.proplet.adapters.update_program_check import ProgramRegressionCheck
from roost.proplet.adapters.update_trial import PostUpdateHealthCheck
from roost.proplet.guest import ModuleCache
from roost.proplet.runtimes.interface import RunnableImage
from roost.proplet.runtimes.program.runtime import ProgramRuntime
from roost.proplet.runtimes.self_update.runtime import SelfUpdate
from roost.proplet.runtimes.signatures import trusted_keys
from roost.proplet.settings import PropletSettings
from roost.protocol.task.release import UPDATE
from roost.updater.launch import find_release_store
from roost.updater.release_store import ReleaseStore


def site_keys(settings: PropletSettings) -> tuple[TrustedKey, ...] | None:
    """Return the keys that may sign on behalf of the site.

    None means that the device has neither site keys nor a CA file, so scripts need no signature.
    An empty tuple means that no signer is trusted.
    """
    if settings.site_keys is None and settings.ca_file is None:
        return None
    return trusted_keys(settings.site_keys, settings.ca_file)


def find_updatable_release_store(settings: PropletSettings) -> ReleaseStore | None:
    """Return this device's installed releases, or None if it can only be updated manually."""
    if settings.personal or sys.platform != "linux":
        return None
    has_trusted_keys = (
        settings.ca_file is not None if settings.site_keys is None else settings.site_keys
    )
    return find_release_store(settings.state_dir) if has_trusted_keys else None


@dataclass(frozen=True)
class Maintenance:
    """The components that update a proplet's Roost release and free its memory while idle.

    Attributes:
        programs: Roost's built-in programs, by name.
        background: The background services.
        pace: The follower of the manager's pace.
        is_busy: Returns whether anything is running, apart from Roost's version maintenance.
    """

    programs: dict[str, RunnableImage]
    background: tuple[BackgroundComponent, ...]
    pace: PaceFollower
    is_busy: Callable[[], bool]

    @classmethod
    def create(
        cls,
        settings: PropletSettings,
        context: ServiceContext,
        transport: MqttTransport,
        executor: Executor,
        will: Callable[[], Publish],
        has_other_work: Callable[[], bool] = bool,
    ) -> "Maintenance":
        """Create the components for self-updates and idling, where this device supports them."""
        updates, programs = find_updatable_release_store(settings), dict[str, RunnableImage]()
        background, settled = list[BackgroundComponent](), set[str]()
        if updates is not None:
            runtime = executor.runtimes.program
            assert isinstance(runtime, ProgramRuntime)
            check = ProgramRegressionCheck(runtime, updates.root / "programs.json")
            self_update = SelfUpdate(
                updates,
                f"{python_version()} {platform.machine()}",
                lambda: site_keys(settings) or (),
                transport,
                lambda: executor.is_busy() or has_other_work(),
                context.restart,
                settings.fetch_timeout_s,
                before_switch=check.record_baseline,
                refresh_ca=context.refresh_ca,
            )
            programs, settled = {UPDATE: self_update}, self_update.up_to_date_tasks
            guests = ModuleCache(settings.compiled, settings.max_image_bytes)
            trial = PostUpdateHealthCheck(
                updates,
                lambda: context.session.connected,
                guests if settings.guests else None,
                context.restart,
                programs=check,
            )
            background.append(trial)

        def is_busy() -> bool:
            has_backlog = executor.streams.has_backlog
            return executor.running > len(settled) or has_backlog or has_other_work()

        pace = PaceFollower(context.session, settings.proplet_id)
        context.session.reconnect_delay_s = lambda: (
            0.0 if not pace.reconnect_delay_s or is_busy() else pace.reconnect_delay_s
        )
        # A proplet that serves metrics over HTTP must stay awake.
        if (
            settings.idle_s
            and not (settings.http_port or settings.personal)
            and sys.platform == "linux"
        ):
            watch = IdleWatcher(
                settings, context.session, is_busy, will, context.exec_program, context.clock, pace
            )
            background.append(watch.periodic_task)
        return cls(programs, (*background, pace), pace, is_busy)
