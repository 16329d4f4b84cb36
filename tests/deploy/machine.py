"""Helpers for tests that run processes in their own namespaces."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

ENTER = Path(__file__).with_name("enter.py")


def may_make_containers() -> bool:
    """Return whether this user can create namespaces on this machine."""
    if os.geteuid() != 0 or shutil.which("ip") is None or shutil.which("unshare") is None:
        return False
    name = f"rd{os.getpid()}-probe"
    made = subprocess.run(["ip", "netns", "add", name], capture_output=True, check=False)
    subprocess.run(["ip", "netns", "delete", name], capture_output=True, check=False)
    return made.returncode == 0
