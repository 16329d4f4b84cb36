"""The output masker of a simulated device, for tests of secure sums."""

from pathlib import Path

from roost.proplet.adapters.secure_sum.key_store import SumKeys
from roost.proplet.adapters.secure_sum.masking import OutputMasker
from roost.proplet.adapters.secure_sum.plans import VerifiedPlanCache
from roost.proplet.adapters.secure_sum.replay_guard import ReplayGuard

from tests.support.memory_broker import MemoryTransport


def make_masker(folder: Path, transport: MemoryTransport, name: str = "p1") -> OutputMasker:
    """Return a device's output masker, whose keys are created on first use."""
    folder = folder / name
    folder.mkdir(exist_ok=True)
    keys = SumKeys(folder)
    plans = VerifiedPlanCache(name, keys, transport, folder)
    return OutputMasker(name, keys, ReplayGuard(folder / "used"), plans)
