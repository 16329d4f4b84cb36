"""Running one guest without a broker: ``run_guest(GuestRun(...), cache) -> GuestOutcome``."""

from roost.proplet.guest.module_cache import ModuleCache
from roost.proplet.guest.run import GuestOutcome, GuestRun, run_guest
from roost.proplet.guest.stopper import Stopper

__all__ = ["GuestOutcome", "GuestRun", "ModuleCache", "Stopper", "run_guest"]
