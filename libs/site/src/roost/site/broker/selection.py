"""Selection of a local Roost's broker and the command that runs it.

`auto` selects mosquitto if it is installed, and otherwise reports a fallback to the embedded one.
"""

import os
import re
import signal
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from roost.chassis.settings import split_broker_url
from roost.client.errors import NoBroker, UsageError
from roost.client.mqtt.reachability import is_port_open, make_no_broker_error
from roost.site.broker_config.mosquitto import (
    detect_release,
    find_mosquitto,
    install_command,
    mosquitto_config,
    mosquitto_version,
)
from roost.site.ports import find_port_owner
from roost.site.process_info import has_exited
from roost.site.state_dir import StateDir
from roost.wire.message import hide_credentials

_EXIT_TIMEOUT_S = 60.0
"""The time allowed for a broker to exit, matching the supervisor's grace period."""
_POLL_S = 0.02


@dataclass(frozen=True)
class BrokerLaunchPlan:
    """The broker that a Roost uses, and how to start it.

    Attributes:
        kind: `mosquitto`, `embedded` or `external`.
        url: The URL that clients connect to.
        host: The broker's host.
        port: The broker's port.
        argv: The command that starts the broker; empty for an external one.
        description: A description for the user.
    """

    kind: str
    url: str
    host: str
    port: int
    argv: tuple[str, ...]
    description: str


def parse_broker_url(text: str) -> tuple[str, str, int]:
    """Split `mqtt://host[:port]` or `mqtts://host[:port]` into (scheme, host, port).

    Raises:
        UsageError: If the text is not a broker URL.
    """
    try:
        return split_broker_url(text)
    except ValueError as error:
        raise UsageError(
            f"broker {hide_credentials(text)!r} is not auto, embedded, mosquitto, "
            "mqtt://HOST[:PORT] or mqtts://HOST[:PORT]"
            + ("; set ROOST_USERNAME and ROOST_PASSWORD to log in" if "@" in text else "")
        ) from error


def plan_broker(
    choice: str,
    port: int,
    state: StateDir,
    *,
    proplets: Sequence[str] = (),
    find: Callable[[], str | None] = find_mosquitto,
) -> BrokerLaunchPlan:
    """Select a broker and write its configuration.

    Args:
        choice: `auto`, `embedded`, `mosquitto` or a URL.
        port: The loopback port, if the broker is started locally.
        state: The state folder, whose `broker/` subfolder gets the configuration.
        proplets: The ids of the proplets that will connect.
        find: A function that returns the path of mosquitto, or None.

    Raises:
        UsageError: If the choice is invalid, or is `mosquitto` and that is not installed.
        NoBroker: If the port is in use, or an external broker is unreachable, used by another Roost
            or lacks a required feature.
    """
    if choice not in ("auto", "embedded", "mosquitto"):
        return _plan_external(choice, state, proplets)
    program = find() if choice != "embedded" else None
    if choice == "mosquitto" and program is None:
        raise UsageError(
            "mosquitto is not installed (looked on PATH and in /usr/sbin): install it, for example "
            f"with `{install_command()}`, or use --broker embedded"
        )
    _require_free_port(port, state)
    state.broker.mkdir(parents=True, exist_ok=True)
    if program is not None:
        return _plan_mosquitto(program, port, state)
    return _plan_embedded(port, state, fallback=choice == "auto")


def _plan_external(url: str, state: StateDir, proplets: Sequence[str]) -> BrokerLaunchPlan:
    from roost.site.broker.external_broker_checks import check_external_broker  # noqa: PLC0415 - only for external brokers

    _, host, port = parse_broker_url(url)
    if not is_port_open(host, port, timeout_s=3):
        raise make_no_broker_error(
            url, f"cannot connect to {url}: start that broker, or correct --broker"
        )
    missing = [f"Note that {lack}." for lack in check_external_broker(url, state.root, proplets)]
    about = "\n".join([f"broker: {url}, not started by Roost", *missing])
    return BrokerLaunchPlan("external", url, host, port, (), about)


def _plan_mosquitto(program: str, port: int, state: StateDir) -> BrokerLaunchPlan:
    config = state.broker / "mosquitto.conf"
    config.write_text(mosquitto_config(state.broker, port, detect_release(program)))
    about = f"broker: mosquitto {mosquitto_version(program)} on 127.0.0.1:{port}"
    argv = (program, "-c", str(config))
    return BrokerLaunchPlan("mosquitto", f"mqtt://127.0.0.1:{port}", "127.0.0.1", port, argv, about)


def _plan_embedded(port: int, state: StateDir, *, fallback: bool) -> BrokerLaunchPlan:
    config = state.broker / "embedded.toml"
    config.write_text(f"# Written by `roost up`; changes are overwritten.\nport = {port}\n")
    reason = ", because mosquitto is not installed" if fallback else ""
    about = f"broker: embedded on 127.0.0.1:{port}{reason}"
    argv = (sys.executable, "-m", "roost.site.broker.embedded", str(config))
    return BrokerLaunchPlan("embedded", f"mqtt://127.0.0.1:{port}", "127.0.0.1", port, argv, about)


def _require_free_port(port: int, own: StateDir) -> None:
    """Fail if the port is in use, naming its holder and the possible fixes.

    Raises:
        NoBroker: If another process listens on the port.
    """
    stop_orphaned_broker(port, own)
    holder = find_port_owner(port)
    if holder is None and not is_port_open("127.0.0.1", port):
        return
    if holder is not None and (other := _running_owner(holder.command)) and other != own:
        pid = other.running_pid()
        raise NoBroker(
            f"port {port} is in use by the Roost in {other.root} (pid {pid}); stop it with "
            f"`roost down{other.option}`, or choose another port with --port",
            port=port,
            pid=pid,
        )
    holder_text = str(holder) if holder is not None else "another program"
    stop = f"stop it (`kill {holder.pid}`), " if holder is not None and holder.pid else "stop it, "
    raise NoBroker(
        f"port {port} is in use by {holder_text}; {stop}choose another port with --port, or, "
        f"if that is a broker you want to use, pass --broker mqtt://127.0.0.1:{port}",
        port=port,
        pid=holder.pid if holder else None,
    )


def stop_orphaned_broker(port: int, state: StateDir) -> int | None:
    """Stop the broker of a killed supervisor, and return its pid, or None if there is none.

    The caller ensures that no other supervisor runs on the state folder.
    """
    holder = find_port_owner(port)
    if holder is None or holder.pid is None or _state_dir_in(holder.command) != state:
        return None
    if holder.command.endswith("mosquitto.conf"):  # Switching users cancels the death signal.
        with suppress(OSError):
            os.kill(holder.pid, signal.SIGTERM)
    _wait_for_exit(holder.pid)  # It is saving its store.
    return holder.pid


def _wait_for_exit(pid: int) -> None:
    """Wait for a process to exit, giving up after `_EXIT_TIMEOUT_S`."""
    deadline = time.monotonic() + _EXIT_TIMEOUT_S
    while not has_exited(pid) and time.monotonic() < deadline:
        time.sleep(_POLL_S)


def find_running_site(ports: Sequence[int]) -> StateDir | None:
    """Return the state folder of a `roost up` whose broker listens on one of the ports, or None."""
    holders = filter(None, map(find_port_owner, ports))
    return next(filter(None, (_running_owner(holder.command) for holder in holders)), None)


def _state_dir_in(command: str) -> StateDir | None:
    """Return the state folder named in a broker's command line, or None."""
    match = re.search(r" (/.+)/broker/(?:mosquitto\.conf|embedded\.toml)$", command)
    return StateDir.at(match[1]) if match else None


def _running_owner(command: str) -> StateDir | None:
    """Return the state folder whose `roost up` supervises a broker process, or None."""
    state = _state_dir_in(command)
    return state if state is not None and state.running_pid() else None
