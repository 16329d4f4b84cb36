"""What a board does for itself: it changes its version of Roost, and gives memory back."""

import platform
import sys
from collections.abc import Callable
from dataclasses import dataclass

from roost.chassis.effects import Publish
from roost.chassis.service import Background, Context
from roost.chassis.transport import MqttTransport
from roost.images.signature import TrustedKey
from roost.proplet.adapters.device import own_python
from roost.proplet.adapters.executor import Executor
from roost.proplet.adapters.idle_watch import IdleWatch
from roost.proplet.adapters.trial_programs import ProgramCheck
from roost.proplet.adapters.update_trial import UpdateTrial
from roost.proplet.guest import ModuleCache
from roost.proplet.runtimes.own.runtime import OwnUpdate
from roost.proplet.runtimes.port import Runnable
from roost.proplet.runtimes.program.runtime import Programs
from roost.proplet.runtimes.signed import trusted_keys
from roost.proplet.settings import PropletSettings
from roost.protocol.task.release import UPDATE
from roost.updater.folder import Updates
from roost.updater.launch import updates_of


def site_keys(settings: PropletSettings) -> tuple[TrustedKey, ...] | None:
    """Return whose signature counts as the site's; None: this site has no authority."""
    if settings.site_keys is None and settings.ca_file is None:
        return None
    return trusted_keys(settings.site_keys, settings.ca_file)


def versions_here(settings: PropletSettings) -> Updates | None:
    """Return this board's versions of Roost; None: they are changed by hand alone."""
    if settings.personal or sys.platform != "linux":
        return None
    trusts = settings.ca_file is not None if settings.site_keys is None else settings.site_keys
    return updates_of(settings.state_dir) if trusts else None


@dataclass(frozen=True)
class Upkeep:
    """What a proplet gets for that.

    Attributes:
        programs: Those that come with Roost, by name.
        background: What runs beside the core.
    """

    programs: dict[str, Runnable]
    background: tuple[Background, ...]

    @classmethod
    def make(
        cls,
        settings: PropletSettings,
        context: Context,
        transport: MqttTransport,
        executor: Executor,
        will: Callable[[], Publish],
    ) -> "Upkeep":
        """Put the parts together, as far as this board takes versions and may sleep."""
        updates, programs = versions_here(settings), dict[str, Runnable]()
        background, settled = list[Background](), set[str]()
        if updates is not None:
            runtime = executor.runtimes.program
            assert isinstance(runtime, Programs)
            check = ProgramCheck(runtime, updates.root / "programs.json")
            own = OwnUpdate(
                updates,
                f"{own_python()} {platform.machine()}",
                lambda: site_keys(settings) or (),
                transport,
                executor.is_busy,
                context.restart,
                settings.fetch_timeout_s,
                before_switch=check.record_baseline,
            )
            programs, settled = {UPDATE: own}, own.settled
            guests = ModuleCache(settings.images, settings.max_image_bytes)
            trial = UpdateTrial(
                updates,
                lambda: context.session.connected,
                guests if settings.guests else None,
                context.restart,
                programs=check,
            )
            background.append(trial)
        # Whoever asks for metrics needs it awake.
        if (
            settings.idle_s
            and not (settings.http_port or settings.personal)
            and sys.platform == "linux"
        ):
            watch = IdleWatch(
                settings,
                context.session,
                lambda: executor.running > len(settled),
                will,
                context.become,
                context.clock,
            )
            background.append(watch.every)
        return cls(programs, tuple(background))
