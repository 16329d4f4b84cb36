"""The program that supervises a site's processes, and its commands for restarts and logs.

A deployment declares its supervisor: systemd through installed units that name the state folder,
and Docker Compose through `ROOST_SUPERVISOR=compose`. Any other site runs under `roost up`,
which the Helm chart starts with `ROOST_SUPERVISOR=kubernetes`.
"""

import os
import re
import shlex
import socket
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from roost.chassis.compose import is_in_compose_container
from roost.site import systemd_unit
from roost.site.state_dir import StateDir

_MANAGER_SETTINGS: Final = re.compile(r"^EnvironmentFile=(.+)/manager/roost\.env$", re.MULTILINE)
_QUERY_TIMEOUT_S: Final = 10.0


@dataclass(frozen=True)
class RoostUp:
    """`roost up`, which writes one log file for each process."""

    state: StateDir

    def restart_command(self, _service: str) -> str:
        """Return the command that starts the whole site, since it cannot start one service."""
        return _pod_restart_command() if is_in_kubernetes_pod() else f"roost up{self.state.option}"

    def log_command(self, service: str) -> str:
        """Return the command that shows a service's log."""
        return f"tail {shlex.quote(str(self.state.logs / f'{service}.log'))}"


@dataclass(frozen=True)
class Compose:
    """Docker Compose, with one container for each service."""

    name = "Docker Compose"

    def restart_command(self, service: str) -> str:
        """Return the command that starts or restarts a service."""
        return f"docker compose restart {service}"

    def log_command(self, service: str) -> str:
        """Return the command that shows a service's log."""
        return f"docker compose logs {service}"


@dataclass(frozen=True)
class Systemd:
    """systemd, with the units of `deploy/systemd`."""

    state: StateDir
    name = "systemd"

    def unit(self, service: str) -> str:
        """Return the name of a service's or local proplet's unit, without `.service`."""
        is_proplet = service in self.state.proplet_names()
        return f"roost-proplet@{service}" if is_proplet else f"roost-{service}"

    def restart_command(self, service: str) -> str:
        """Return the command that starts or restarts a service."""
        return f"sudo systemctl restart {self.unit(service)}"

    def log_command(self, service: str) -> str:
        """Return the command that shows a service's log."""
        return f"sudo journalctl -u {self.unit(service)}"

    def join_server_command(self) -> str:
        """Return the command that runs the enrollment server in the background, until a reboot."""
        state = shlex.quote(str(self.state.root))
        return f"systemd-run -u roost-join-server $(which roost) broker join-server --state {state}"

    def stopped_services(self) -> list[str]:
        """Return the services and proplets whose units are enabled, but not running."""
        links = sorted(systemd_unit.SYSTEMD_UNIT_DIR.glob("roost.target.wants/roost-*.service"))
        states = _query("systemctl", "is-active", *(link.name for link in links)) if links else []
        return [
            link.stem.removeprefix("roost-").removeprefix("proplet@")
            for link, state in zip(links, states, strict=False)
            if state not in ("active", "reloading")
        ]

    def read_log(self, service: str) -> list[str]:
        """Return the last lines that a service logged, or none if this user may not read them."""
        match = f"_SYSTEMD_UNIT={self.unit(service)}.service"
        return _query("journalctl", match, "--output=cat", "--lines=500", "--quiet", "--no-pager")


Supervisor = RoostUp | Compose | Systemd


def is_in_kubernetes_pod() -> bool:
    """Return whether Kubernetes starts this machine's `roost up`, so that users cannot."""
    return os.environ.get("ROOST_SUPERVISOR") == "kubernetes"


def restart_site_advice() -> str:
    """Return the instruction for restarting a running `roost up`."""
    if is_in_kubernetes_pod():
        return f"Restart the pod with `{_pod_restart_command()}`"
    return "Restart `roost up`"


def _pod_restart_command() -> str:
    return f"kubectl delete pod {socket.gethostname()}"


def find_supervisor(state: StateDir) -> Supervisor:
    """Return the supervisor of the site in a state folder, whether or not the site is running."""
    declared: Supervisor = RoostUp(state)
    if is_in_compose_container():
        declared = Compose()
    elif (site := find_systemd_site()) and site.root.resolve() == state.root.resolve():
        declared = Systemd(state)
    if isinstance(declared, RoostUp) or state.running_pid() is None:
        return declared
    return RoostUp(state)


def find_systemd_site() -> StateDir | None:
    """Return the state folder that this machine's installed units use, or None without units."""
    try:
        unit = (systemd_unit.SYSTEMD_UNIT_DIR / "roost-manager.service").read_text("utf-8")
    except (OSError, UnicodeError):
        return None
    match = _MANAGER_SETTINGS.search(unit)
    return match and StateDir(Path(match[1].replace("%S", "/var/lib")))


def find_overlooked_site(state: StateDir, broker: str | None) -> StateDir | None:
    """Return the site that systemd runs, if a command names neither a site nor a broker.

    Args:
        state: The command's state folder.
        broker: The command's `--broker`, or None.
    """
    site = None if broker or os.environ.get("ROOST_BROKER") else find_systemd_site()
    if site is None or site.root.resolve() == state.root.resolve():
        return None
    has_site = any(map(os.path.exists, (state.instance_file, state.broker))) or state.is_enrolled
    return None if has_site else site


def _query(*command: str) -> list[str]:
    """Return the lines that a command prints, or none if it cannot run."""
    try:
        result = subprocess.run(command, capture_output=True, timeout=_QUERY_TIMEOUT_S, check=False)  # noqa: S603 - systemd's own tools
    except (OSError, subprocess.TimeoutExpired):
        return []
    return result.stdout.decode(errors="replace").splitlines()
