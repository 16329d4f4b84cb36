"""Secure sums: devices mask their values, and the sum server unmasks their total."""

from pathlib import Path
from typing import Final

PROGRAM: Final = Path(__file__).with_name("masks.wasm")
"""The Wasm program that adds values and masks on devices, phones and the server."""
