"""Conditions for tests that also run on macOS, whether real or emulated."""

import pytest
from roost.cli.platform_guards import is_linux

linux_only = pytest.mark.skipif(not is_linux(), reason="it needs Linux")

SANDBOX_CONSENT = () if is_linux() else ("--no-sandbox",)
"""The options that `roost program allow` needs on this platform."""
