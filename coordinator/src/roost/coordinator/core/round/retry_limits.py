"""The limits of task retries. The settings import this module, so it must not need NumPy."""

from typing import Final

MAX_RETRIES: Final = 2
DEFAULT_RETRY_PAUSE_S: Final = 5.0
