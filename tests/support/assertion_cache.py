"""Fills pytest's cache of test modules with rewritten assertions, which a new clone lacks.

Every worker collects the same files at the same time, so each would rewrite all of them. pytest has
no public interface for this cache; it validates an entry before using it.
"""

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import pytest
from _pytest.assertion import rewrite


def cache_rewritten(files: Iterable[Path], config: pytest.Config) -> None:
    """Rewrite and cache the test files that have no entry yet, without importing them."""
    for file in files:
        entry = rewrite.get_cache_dir(file) / f"{file.stem}{rewrite.PYC_TAIL}"
        if not entry.exists() and rewrite.try_makedirs(entry.parent):
            with suppress(SyntaxError):  # collection reports it
                source_hash, code = rewrite._rewrite_test(file, config)
                rewrite._write_pyc(config.stash[rewrite.assertstate_key], code, source_hash, entry)
