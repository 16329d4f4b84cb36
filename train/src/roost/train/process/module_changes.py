"""Detection of loaded modules that have since changed on disk."""

import os
import sys
import sysconfig
from contextlib import suppress


class ModuleChangeDetector:
    """The modification times of the files of this process's modules.

    Installed libraries are tracked by their folder, which any installation or removal changes.
    """

    def __init__(self) -> None:
        self._seen: dict[str, int] = {}
        self._folders = {sysconfig.get_path(name) for name in ("purelib", "platlib")}
        self._installed = (*self._folders, sysconfig.get_path("stdlib"))
        self.have_changed()

    def have_changed(self) -> bool:
        """Return whether any file has changed since the first check after it was loaded."""
        modules = (getattr(module, "__file__", None) for module in list(sys.modules.values()))
        own = {path for path in modules if path and not path.startswith(self._installed)}
        changed = False
        for file in self._folders | own:
            with suppress(OSError):  # such as one in an archive
                mtime_ns = os.stat(file).st_mtime_ns  # noqa: PTH116 - hundreds of them between two rounds
                changed |= self._seen.setdefault(file, mtime_ns) != mtime_ns
        return changed
