"""Mosquitto: where it is, which release it is, and the settings that Roost gives it.

`roost up` and `roost broker setup` write a configuration each; what both say is here. Releases
differ in the settings that they know, so a configuration is written for the one that will read it.
"""

import os
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from roost.client.errors import UsageProblem
from roost.site.files import is_root

#: Where packages put it that an ordinary user's PATH lacks (Debian: /usr/sbin).
_BESIDES_PATH = ("/usr/sbin", "/usr/local/sbin", "/opt/homebrew/sbin")

#: Mosquitto reads numbers as a C int: 2.1 refuses a larger one, 2.0 takes it for no limit at all.
LARGEST_NUMBER: Final = 2**31 - 1

#: Measured to lose nothing. The default of 1,000 queued messages drops what was acknowledged,
#: without a word. `max_packet_size` is announced to MQTT 5 clients, who check before they send;
#: `message_size_limit` would acknowledge and drop.
LIMITS: Final = (
    "persistent_client_expiration 7d",
    "max_packet_size 4194304",
    "max_inflight_messages 20",
    "max_queued_messages 1000000",
    f"max_queued_bytes {LARGEST_NUMBER}",
)

#: Seconds between two copies of the whole store on disk. Mosquitto writes all of it each time, also
#: if nothing changed, and serves nobody meanwhile.
SAVE_EVERY_S: Final = 1800

_SWEEPS_EXPIRED = (2, 0, 21)
#: From then on a session that waits for its client has no rights, if each listener has its own.
_FORGETS = (2, 0, 12)
_HAS_PLUGINS = (2, 1, 0)
_PASSWORD_PLUGIN = "mosquitto_password_file.so"  # noqa: S105 - a file's name
_RIGHTS_PLUGIN = "mosquitto_acl_file.so"


@dataclass(frozen=True)
class Release:
    """What a mosquitto knows, as far as a configuration depends on it.

    Attributes:
        version: such as (2, 0, 11).
        plugins: the folder with its plugins for passwords and rights; None: it has none, and reads
            these files by settings that release 3.0 will not have.
    """

    version: tuple[int, ...]
    plugins: Path | None = None

    @property
    def forgets(self) -> str | None:
        """What is lost at a broker that devices reach, and the cure; None: nothing."""
        if self.plugins is not None or self.version < _FORGETS:
            return None
        return (
            f"mosquitto {'.'.join(map(str, self.version))} keeps no messages for boards and "
            "services that are away: Roost sends its own again, but an order that somebody "
            "publishes by hand is lost. Mosquitto 2.1 with its plugins keeps them"
        )

    @property
    def password_plugin(self) -> str:
        """The plugin that reads a password file."""
        return f"{self.plugins}/{_PASSWORD_PLUGIN}"

    @property
    def rights_plugin(self) -> str:
        """The plugin that reads an ACL file."""
        return f"{self.plugins}/{_RIGHTS_PLUGIN}"


#: For a configuration whose reader is not known, as where another machine or container runs it.
ANY_RELEASE: Final = Release((2, 0, 0))


def install_command() -> str:
    """Return the command that installs Mosquitto on this system."""
    return "brew install mosquitto" if sys.platform == "darwin" else "apt-get install mosquitto"


def find_mosquitto() -> str | None:
    """The mosquitto program on this machine, or None."""
    places = os.pathsep.join([os.environ.get("PATH", os.defpath), *_BESIDES_PATH])
    return shutil.which("mosquitto", path=places)


def mosquitto_version(program: str) -> str:
    """Its version, such as `2.0.11`, or `unknown`."""
    asked = subprocess.run(  # noqa: S603 - a program found on this machine
        [program, "-h"], capture_output=True, text=True, check=False
    )
    found = re.search(r"mosquitto version (\S+)", asked.stdout + asked.stderr)
    return found.group(1) if found else "unknown"


def release_of(program: str | None) -> Release:
    """What a mosquitto program knows; None, or one that does not tell: what each release knows."""
    said = mosquitto_version(program) if program is not None else ""
    numbers = re.match(r"(\d+)\.(\d+)\.(\d+)", said)
    if program is None or numbers is None:
        return ANY_RELEASE
    version = tuple(map(int, numbers.groups()))
    return Release(version, _plugins_of(program) if version >= _HAS_PLUGINS else None)


def _plugins_of(program: str) -> Path | None:
    """Where the plugins of an installed mosquitto are: packages differ."""
    prefixes = dict.fromkeys((Path(program).resolve().parents[1], Path(program).parents[1]))
    for prefix in prefixes:
        for folder in (prefix / "lib", prefix / "lib64", *sorted(prefix.glob("lib/*-linux-*"))):
            for place in (folder, folder / "mosquitto"):
                if all((place / name).exists() for name in (_PASSWORD_PLUGIN, _RIGHTS_PLUGIN)):
                    return place
    return None


def refusal(program: str, config: Path) -> str | None:
    """Why a mosquitto would not start with a configuration; None: it would, or cannot tell.

    Only from 2.1 on does it look at a configuration without starting.
    """
    if release_of(program).version < _HAS_PLUGINS:
        return None
    looked = [program, "--test-config", "-c", str(config)]
    told = subprocess.run(  # noqa: S603 - mosquitto itself
        looked, capture_output=True, text=True, check=False, timeout=10
    )
    errors = re.findall(r"Error: (.+)", told.stdout + told.stderr)
    return None if told.returncode == 0 else " ".join(errors) or f"exit code {told.returncode}"


def common_settings(store: Path, release: Release) -> list[str]:
    """Return the settings of every mosquitto that Roost configures.

    Args:
        store: where it keeps retained messages and sessions.
        release: which mosquitto will read them.
    """
    # Without this an expired message stays in memory until somebody asks for its topic.
    sweeps = ["retain_expiry_interval 10"] if release.version >= _SWEEPS_EXPIRED else []
    return [
        "persistence true",
        f"persistence_location {store}/",
        f"autosave_interval {SAVE_EVERY_S}",
        *sweeps,
        *LIMITS,
        "set_tcp_nodelay true",
        "connection_messages false",
        "log_dest stdout",
        "log_type error",
        "log_type warning",
    ]


def mosquitto_config(folder: Path, port: int, release: Release = ANY_RELEASE) -> str:
    """The text of mosquitto.conf for a broker that only this machine reaches, without passwords.

    Args:
        folder: where it keeps retained messages and sessions.
        port: the loopback port to listen on.
        release: which mosquitto will read it.

    Raises:
        UsageProblem: mosquitto's configuration has no way to spell this folder's name.
    """
    store = f"{folder}/"
    if "\n" in store or store != store.strip():
        raise UsageProblem(f"mosquitto cannot keep its store in {folder!s}: choose another --state")
    lines = [
        "# Written by `roost up`; changes are overwritten.",
        f"listener {port} 127.0.0.1",
        "allow_anonymous true",
        "allow_zero_length_clientid true",
        *common_settings(folder, release),
    ]
    if is_root():
        # Started by root it would become the user `mosquitto`, who may not write the store.
        lines.append("user root")
    return "\n".join(lines) + "\n"
