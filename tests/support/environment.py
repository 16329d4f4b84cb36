"""Environment variables that speed up the processes that tests start."""

import hashlib
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

CACHE_VARIABLE: Final = "TESTS_CACHE"
_INHERITED: Final = (
    "PATH", "PYTHONPATH", "OPENBLAS_THREAD_TIMEOUT", "OMP_WAIT_POLICY", "PYDANTIC_DISABLE_PLUGINS",
    CACHE_VARIABLE,
)  # fmt: skip
_ROOT: Final = Path(__file__).parents[2]


def minimal_environment() -> dict[str, str]:
    """Return PATH and the speed-ups of tests/conftest.py, without any of Roost's settings."""
    return {name: os.environ[name] for name in _INHERITED if name in os.environ}


@contextmanager
def shared_cache() -> Iterator[None]:
    """Provide the directory that tests/as_installed/sitecustomize.py uses, for one test run."""
    with TemporaryDirectory(prefix="roost-tests-", ignore_cleanup_errors=True) as folder:
        for member in ("client-wasm", "libs/chassis"):
            for guest in (_ROOT / member / "src").rglob("*.wasm"):
                Path(folder, hashlib.sha256(guest.read_bytes()).hexdigest()).mkdir(exist_ok=True)
        os.environ[CACHE_VARIABLE] = folder
        try:
            yield
        finally:
            del os.environ[CACHE_VARIABLE]
