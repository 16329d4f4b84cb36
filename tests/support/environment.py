"""Environment variables for the processes that tests start."""

import os
from typing import Final

#: Settings that save CPU time in every process, and change no result.
CPU_SETTINGS: Final = {
    # Idle threads of NumPy and PyTorch sleep at once. They would spin, on cores that other tests
    # want: for a tenth of a second in each process that only imports NumPy.
    "OPENBLAS_THREAD_TIMEOUT": "4",
    "OMP_WAIT_POLICY": "passive",
    # pydantic would search all installed packages for plugins; there are none.
    "PYDANTIC_DISABLE_PLUGINS": "__all__",
}
_INHERITED: Final = (
    "PATH", "PYTHONPATH", "ROOST_COMPILED_DIR", "ROOST_RETRY_PAUSE_S", "ROOST_TRUST_SITE",
    "TESTS_FORK_SERVER", *CPU_SETTINGS,
)  # fmt: skip


def minimal_environment() -> dict[str, str]:
    """Return PATH and the variables of tests/conftest.py, without other settings of Roost."""
    return {name: os.environ[name] for name in _INHERITED if name in os.environ}
