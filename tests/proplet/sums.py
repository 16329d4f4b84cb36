"""What hides outputs in private sums, on a device that plays with given keys."""

from pathlib import Path

from roost.chassis.testing import MemoryTransport
from roost.proplet.adapters.once import Once
from roost.proplet.adapters.private_sums import PrivateSums
from roost.proplet.adapters.sum_keys import SumKeys
from roost.proplet.adapters.sum_plans import SumPlans


def private_sums(folder: Path, transport: MemoryTransport, name: str = "p1") -> PrivateSums:
    """Return a device's part of private sums; its keys are made when they are needed."""
    folder = folder / name
    folder.mkdir(exist_ok=True)
    keys = SumKeys(folder)
    plans = SumPlans(name, keys, transport, folder)
    return PrivateSums(name, keys, Once(folder / "used"), plans)
