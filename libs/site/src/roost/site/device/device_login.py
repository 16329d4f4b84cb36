"""The one decision whether a command connects as this machine's enrolled device (OWNER-001)."""

import os
from pathlib import Path

from roost.site.device.local_proplets import LocalProplet, read_enrolled_device
from roost.site.state_dir import StateDir


def find_device_login(
    state: StateDir, broker: str | None = None, device: LocalProplet | None = None
) -> LocalProplet | None:
    """Return the device that a reading command connects as; None if anything else is configured.

    Args:
        state: The state folder, whose site takes precedence.
        broker: The value of `--broker`, if given.
        device: The device that the command line selects; None for the one enrolled by default.
    """
    if broker:
        return None
    if os.environ.get("ROOST_BROKER") or os.environ.get("ROOST_USERNAME"):
        return find_device_in_environment()
    if state.site or any(map(os.path.lexists, (state.instance_file, state.broker))):
        return None
    device = device or read_enrolled_device(state.device_dir) or read_enrolled_device(Path.cwd())
    return device if device and "broker" in device.broker_login() else None


def find_device_in_environment() -> LocalProplet | None:
    """Return the device whose settings file a shell has loaded, if its login is still in effect."""
    for variable in ("ROOST_STATE_DIR", "ROOST_DATA_DIR"):
        folder = os.environ.get(variable)
        device = read_enrolled_device(Path(folder).parent) if folder else None
        if device and all(
            key in os.environ and device.settings.get(key) == os.environ[key]
            for key in ("ROOST_BROKER", "ROOST_USERNAME")
        ):
            return device
    return None
