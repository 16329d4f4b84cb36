"""The garbage collector rests while a process loads its modules, and only then."""

import gc

import pytest
from roost.chassis.import_gc import gc_paused_for_imports


def test_gc_is_reenabled_after_a_failed_import() -> None:
    with gc_paused_for_imports():
        assert not gc.isenabled()
    with pytest.raises(ImportError), gc_paused_for_imports():
        raise ImportError
    assert gc.isenabled()
