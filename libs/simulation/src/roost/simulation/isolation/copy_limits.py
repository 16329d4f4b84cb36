"""The limits on the time and disk space that copies of the script's folders may take."""

import math
import os
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Final

from roost.client.errors import UsageError
from roost.simulation.isolation.copy_plan import CopyPlan
from roost.simulation.isolation.folder_copies import reflink
from roost.wire.quantities import format_size

FILES_PER_GB: Final = 5000
"""The number of files that take about as long as a gigabyte, since each task checks them."""
_DEFAULT_GB: Final = 4
_FULL_COPIES: Final = 4
"""All copies together may be this many times the limit of one."""
_BLOCK_BYTES: Final = 4096


def limit_gb() -> float:
    """Return the largest size of one copy, in gigabytes.

    Raises:
        UsageError: If `ROOST_COPY_GB` is invalid.
    """
    text = os.environ.get("ROOST_COPY_GB") or str(_DEFAULT_GB)
    with suppress(ValueError):
        if 0 < float(text) < math.inf:
            return float(text)
    raise UsageError(f"ROOST_COPY_GB must be a positive number of gigabytes, got {text!r}")


def find_excess(plan: CopyPlan, copies: int, work: Path, fewer: str) -> str | None:
    """Return why a plan's copies are too large, with the fixes, or None if they are not.

    Args:
        plan: The plan.
        copies: The number of copies that exist concurrently.
        work: A folder on their disk.
        fewer: The instruction to lower that number.
    """
    limit = limit_gb()
    higher = f"raise ROOST_COPY_GB (now {limit:g})"
    if plan.file_counts.total() > (max_files := int(limit * FILES_PER_GB)):
        culprit = plan.file_counts.most_common(1)[0][0]
        return f"it has over {max_files:,} files, most in {_advise(culprit)}, or {higher}"
    size = plan.sizes.total()
    if not size or _can_reflink(plan.largest[1], work):
        return None
    culprit, culprit_size = plan.sizes.most_common(1)[0]
    cause = f"{format_size(culprit_size)} are in {_advise(culprit)}"
    if size > limit * 10**9:
        return f"it has {format_size(size)}, of which {cause}, or {higher}"
    total = copies * (size + _BLOCK_BYTES * plan.file_counts.total())
    needed = f"{copies} copies need {format_size(total)}"
    if total > (free := shutil.disk_usage(work).free):
        return (
            f"{needed}, but only {format_size(free)} are free. In each, {cause}, {fewer}, or put "
            "--state on another disk"
        )
    if total > _FULL_COPIES * limit * 10**9:
        return f"{needed}. In each, {cause}, {fewer}, or {higher}"
    return None


def _advise(culprit: Path) -> str:
    name = os.path.relpath(culprit)
    if culprit.is_dir():
        return f"{name}. Declare it with `fl.data_folder({name!r})` if it is data, move it away"
    return f"{name}. Move it away or into the folder that you pass to `fl.data_folder`"


def _can_reflink(file: Path, work: Path) -> bool:
    try:
        return reflink(file, work / "reflink")
    finally:
        (work / "reflink").unlink(missing_ok=True)
