"""What hides outputs in private sums, on a device that plays with given keys."""

from pathlib import Path

from roost.proplet.adapters.secure_sum.key_store import SumKeys
from roost.proplet.adapters.secure_sum.masking import OutputMasker
from roost.proplet.adapters.secure_sum.plans import VerifiedPlanCache
from roost.proplet.adapters.secure_sum.replay_guard import ReplayGuard

from tests.support.memory_broker import MemoryTransport


def private_sums(folder: Path, transport: MemoryTransport, name: str = "p1") -> OutputMasker:
    """Return a device's part of private sums; its keys are made when they are needed."""
    folder = folder / name
    folder.mkdir(exist_ok=True)
    keys = SumKeys(folder)
    plans = VerifiedPlanCache(name, keys, transport, folder)
    return OutputMasker(name, keys, ReplayGuard(folder / "used"), plans)
