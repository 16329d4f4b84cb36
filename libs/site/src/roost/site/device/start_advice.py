"""The commands that start a stopped proplet."""

import shlex
import sys
from pathlib import Path

from roost.site.device.local_proplets import LocalProplet
from roost.site.systemd_unit import SYSTEMD_UNIT_DIR, UNIT
from roost.updater import SETTINGS_FILE_NAME


def format_foreground_command(settings: Path) -> str:
    """Return the shell command that runs an enrolled device's proplet until Ctrl-C."""
    file, python = shlex.quote(str(settings)), shlex.quote(sys.executable)
    return f"set -a; . {file}; {python} -m roost.updater"


def describe_start(proplet: LocalProplet) -> str:
    """Return a sentence that tells the owner how to start a proplet."""
    if not proplet.settings:
        return "Start it as you did before, for example with `roost up`"
    if (SYSTEMD_UNIT_DIR / UNIT).exists():
        return f"Start it with `sudo systemctl start {UNIT}`"
    return f"Start it with `{format_foreground_command(proplet.state.parent / SETTINGS_FILE_NAME)}`"
