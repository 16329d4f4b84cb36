"""Locate Mosquitto, detect its release and generate its common settings.

`roost up` and `roost broker setup` each write a configuration, and this module holds what they
share. Releases support different settings, so each configuration targets a specific release.
"""

import os
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from roost.chassis.storage.private_state import is_root
from roost.client.errors import UsageError
from roost.site.broker_config.broker_memory import queue_limit

_EXTRA_SEARCH_PATH = ("/usr/sbin", "/usr/local/sbin", "/opt/homebrew/sbin")
"""Install locations that an ordinary user's PATH lacks, such as /usr/sbin on Debian."""

LIMITS: Final = (
    "persistent_client_expiration 7d",
    "max_packet_size 4194304",
    "max_inflight_messages 20",
    "max_queued_messages 1000000",
)
"""Limits under which no message loss was measured.

The default of 1,000 queued messages silently drops acknowledged messages. `max_packet_size` is
announced to MQTT 5 clients, which check it before sending, whereas `message_size_limit` would
acknowledge a message and then drop it.
"""

_LOOPBACK_HEADER = "# Written by `roost up`; changes are overwritten."
MOSQUITTO_ENV: Final = {
    "MALLOC_MMAP_THRESHOLD_": str(8 * 1024**2),
    "MALLOC_TRIM_THRESHOLD_": str(16 * 1024**2),
}
"""Variables that make glibc reuse the memory of large packets (see mallopt(3)).

By default it returns that memory to the kernel, and page faults triple a transfer's CPU time.
"""

SAVE_EVERY_S: Final = 1800
"""Seconds between saves. Each writes the whole store, even if unchanged, and blocks clients."""

_SWEEPS_EXPIRED = (2, 0, 21)
_DROPS_OFFLINE_MESSAGES = (2, 0, 12)
"""The first release in which offline sessions have no permissions under per-listener ACLs."""
_HAS_PLUGINS = (2, 1, 0)
_PASSWORD_PLUGIN = "mosquitto_password_file.so"  # noqa: S105 - a file's name
_ACL_PLUGIN = "mosquitto_acl_file.so"


@dataclass(frozen=True)
class MosquittoRelease:
    """The features of a Mosquitto release that affect its configuration.

    Attributes:
        version: The version, such as (2, 0, 11).
        plugins: The directory of its password and ACL plugins. If None, it reads those files
            through settings that release 3.0 removes.
    """

    version: tuple[int, ...]
    plugins: Path | None = None

    @property
    def offline_queue_warning(self) -> str | None:
        """A warning, with the fix, if this release drops messages for offline clients, or None."""
        if self.plugins is not None or self.version < _DROPS_OFFLINE_MESSAGES:
            return None
        return (
            f"mosquitto {'.'.join(map(str, self.version))} does not queue messages for offline "
            "devices and services: Roost resends its own, but a manually published request is "
            "lost. Mosquitto 2.1 with its plugins queues them"
        )

    @property
    def password_plugin(self) -> str:
        """The plugin that reads a password file."""
        return f"{self.plugins}/{_PASSWORD_PLUGIN}"

    @property
    def acl_plugin(self) -> str:
        """The plugin that reads an ACL file."""
        return f"{self.plugins}/{_ACL_PLUGIN}"


BASELINE_RELEASE: Final = MosquittoRelease((2, 0, 0))
"""The baseline for an unknown release, such as one on another machine or in a container."""


def install_command() -> str:
    """Return the command that installs Mosquitto on this system."""
    return "brew install mosquitto" if sys.platform == "darwin" else "apt-get install mosquitto"


def find_mosquitto() -> str | None:
    """Return the path of the mosquitto executable, or None if it is not installed."""
    search_path = os.pathsep.join([os.environ.get("PATH", os.defpath), *_EXTRA_SEARCH_PATH])
    return shutil.which("mosquitto", path=search_path)


def mosquitto_version(program: str) -> str:
    """Return the executable's version, such as `2.0.11`, or `unknown`."""
    result = subprocess.run(  # noqa: S603 - a program found on this machine
        [program, "-h"], capture_output=True, text=True, check=False
    )
    match = re.search(r"mosquitto version (\S+)", result.stdout + result.stderr)
    return match.group(1) if match else "unknown"


def detect_release(program: str | None) -> MosquittoRelease:
    """Detect an executable's release. Return ANY_RELEASE for None or an unknown version."""
    version_text = mosquitto_version(program) if program is not None else ""
    match = re.match(r"(\d+)\.(\d+)\.(\d+)", version_text)
    if program is None or match is None:
        return BASELINE_RELEASE
    version = tuple(map(int, match.groups()))
    return MosquittoRelease(version, _plugins_of(program) if version >= _HAS_PLUGINS else None)


def _plugins_of(program: str) -> Path | None:
    """Find the plugin directory of an installed Mosquitto, which varies between packages."""
    prefixes = dict.fromkeys((Path(program).resolve().parents[1], Path(program).parents[1]))
    for prefix in prefixes:
        for folder in (prefix / "lib", prefix / "lib64", *sorted(prefix.glob("lib/*-linux-*"))):
            for candidate in (folder, folder / "mosquitto"):
                if all((candidate / name).exists() for name in (_PASSWORD_PLUGIN, _ACL_PLUGIN)):
                    return candidate
    return None


def find_config_error(program: str, config: Path) -> str | None:
    """Return why Mosquitto rejects a configuration, or None if it accepts it or cannot check it.

    Only release 2.1 and later can check a configuration without starting.
    """
    if detect_release(program).version < _HAS_PLUGINS:
        return None
    command = [program, "--test-config", "-c", str(config)]
    result = subprocess.run(  # noqa: S603 - mosquitto itself
        command, capture_output=True, text=True, check=False, timeout=10
    )
    errors = re.findall(r"Error: (.+)", result.stdout + result.stderr)
    return None if result.returncode == 0 else " ".join(errors) or f"exit code {result.returncode}"


def common_settings(store: Path, release: MosquittoRelease) -> list[str]:
    """Return the settings shared by every Mosquitto configuration that Roost writes.

    Args:
        store: The directory for retained messages and sessions.
        release: The Mosquitto release that will read the settings.
    """
    # Without this, an expired message stays in memory until a client subscribes to its topic.
    sweeps = ["retain_expiry_interval 10"] if release.version >= _SWEEPS_EXPIRED else []
    return [
        "persistence true",
        f"persistence_location {store}/",
        f"autosave_interval {SAVE_EVERY_S}",
        *sweeps,
        *LIMITS,
        f"max_queued_bytes {queue_limit()}",
        "set_tcp_nodelay true",
        "connection_messages false",
        "log_dest stdout",
        "log_type error",
        "log_type warning",
    ]


def mosquitto_config(folder: Path, port: int, release: MosquittoRelease = BASELINE_RELEASE) -> str:
    """Render mosquitto.conf for a loopback-only broker without passwords.

    Args:
        folder: The directory for retained messages and sessions.
        port: The loopback port to listen on.
        release: The Mosquitto release that will read the file.

    Raises:
        UsageError: If the directory's name cannot be written in a Mosquitto configuration.
    """
    store = f"{folder}/"
    if "\n" in store or store != store.strip():
        raise UsageError(f"mosquitto cannot keep its store in {folder!s}: choose another --state")
    lines = [
        _LOOPBACK_HEADER,
        f"listener {port} 127.0.0.1",
        "allow_anonymous true",
        "allow_zero_length_clientid true",
        *common_settings(folder, release),
    ]
    if is_root():
        # Otherwise it would switch to the user `mosquitto`, which cannot write the store.
        lines.append("user root")
    return "\n".join(lines) + "\n"


def is_loopback_config(file: Path) -> bool:
    """Return whether a configuration is the one that `roost up` writes without `--listen`."""
    return file.read_text(errors="replace").startswith(_LOOPBACK_HEADER)
