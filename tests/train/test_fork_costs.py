"""The shortcuts that make a forked task start and exit faster change nothing else."""

import sys
import weakref
from pathlib import Path
from types import ModuleType

import pytest
from roost.train.process.exit_cleanup import skip_operator_deregistration
from roost.train.project import preload
from roost.train.project.project_imports import ScriptProject
from roost.train.simulated.huge_pages import dense_mappings

SMAPS = b"""\
00400000-00800000 rw-p 00000000 00:00 0                                  [heap]
Size:               4096 kB
Anonymous:          4000 kB
10000000-20000000 rw-p 00000000 00:00 0\x20
Anonymous:          4096 kB
20000000-20400000 rw-p 00000000 fe:00 42                                 /lib/libtorch.so
Anonymous:          4096 kB
30000000-30400000 rw-s 00000000 00:00 0\x20
Anonymous:          4096 kB
40000000-40200000 rw-p 00000000 00:00 0\x20
Anonymous:          2048 kB
50000000-50200000 rw-p 00000000 00:00 0                                  [stack]
Anonymous:          2048 kB
"""


def test_only_dense_private_anonymous_memory_is_collapsed() -> None:
    """Collapsing a sparse mapping would allocate all of its pages."""
    assert dense_mappings(SMAPS) == [(0x400000, 4 << 20), (0x40000000, 2 << 20)]


def test_only_pytorchs_operator_finalizers_are_skipped() -> None:
    """Other finalizers, such as that of a temporary directory, still run at exit."""

    def deregister() -> None:
        pass

    deregister.__module__ = "torch.library"
    owner = ModuleType("owner")
    skipped, other = weakref.finalize(owner, deregister), weakref.finalize(owner, print, end="")
    skip_operator_deregistration()
    assert (skipped.atexit, other.atexit) == (False, True)


def test_imports_are_recorded_after_the_newest_module_is_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A script may delete the module that marks where its own imports begin."""
    replayed: list[str] = []
    monkeypatch.setattr(preload, "_import", replayed.extend)
    sys.modules["newest"] = ModuleType("newest")
    recorder = preload.ImportRecorder(ScriptProject(tmp_path))
    del sys.modules["newest"]
    monkeypatch.delitem(sys.modules, "colorsys", raising=False)
    __import__("colorsys")
    recorder.record()
    recorder.replay()
    recorder.close()
    assert replayed[-1] == "colorsys"
