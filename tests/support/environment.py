"""Environment variables for the processes that tests start."""

import os
from typing import Final

_INHERITED: Final = (
    "PATH", "PYTHONPATH", "OPENBLAS_THREAD_TIMEOUT", "OMP_WAIT_POLICY", "PYDANTIC_DISABLE_PLUGINS",
    "ROOST_COMPILED_DIR", "ROOST_RETRY_PAUSE_S", "TESTS_FORK_SERVER",
)  # fmt: skip


def minimal_environment() -> dict[str, str]:
    """Return PATH and the variables of tests/conftest.py, without other settings of Roost."""
    return {name: os.environ[name] for name in _INHERITED if name in os.environ}
