"""Entry point for ``python -m roost.proplet.idle PLACE``; PLACE is the proplet's handover file."""

import json
import os
import signal
import socket
import ssl
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import paho.mqtt.client as paho
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from roost.chassis.file_locks import try_lock
from roost.chassis.network.connector import flush_tunnels, open_connection
from roost.chassis.network.graceful_close import await_broker_close
from roost.chassis.network.route import TunnelRoute
from roost.proplet.heartbeat_schedule import HeartbeatSchedule
from roost.proplet.host_stats import read_host_stats

assert sys.platform == "linux"

POLL_S: Final = 1.0
EXIT_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)
_CONNECT_S: Final = 10.0
_SAMPLES_KEPT: Final = 12


class IdleClient(paho.Client):
    """A single-threaded MQTT client that connects by address and verifies the server's name."""

    config: dict[str, Any]
    has_message = False

    def _create_socket_connection(self) -> socket.socket:
        config = self.config
        # Stored: 0.2.0
        url = config.get("tunnel_url")  # An earlier release's handover file lacks it.
        tunnel = TunnelRoute(url, os.environ) if url else None
        sock = open_connection((config["host"], config["port"]), _CONNECT_S, tunnel)
        self._host = config["server_name"]
        return sock


def connect(config: dict[str, Any]) -> IdleClient:
    """Connect to the broker, resuming the proplet's session.

    Raises:
        OSError: If the broker is unreachable.
    """
    client = IdleClient(
        CallbackAPIVersion.VERSION2, config["client_id"], protocol=paho.MQTTv5, manual_ack=True
    )
    client.config = config
    if config["username"] is not None:
        client.username_pw_set(config["username"], os.environ.get("ROOST_PASSWORD"))
    if config["ca_file"] is not None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(config["ca_file"])
        client.tls_set_context(context)
    topic, will, _ = config["presence"]
    client.will_set(topic, will, qos=1, retain=True)

    def take(_client: object, _userdata: object, _message: object) -> None:
        client.has_message = True

    client.on_message = take
    properties = Properties(PacketTypes.CONNECT)  # type: ignore[no-untyped-call]
    properties.SessionExpiryInterval = config["session_s"]
    client.connect(
        config["host"],
        config["port"],
        config["keepalive_s"],
        clean_start=False,
        properties=properties,
    )
    return client


def hold_broker_session(client: IdleClient, config: dict[str, Any]) -> bool:
    """Stay connected until the proplet is needed (True) or a signal requests exit (False)."""
    received: list[int] = []
    for signum in EXIT_SIGNALS:
        signal.signal(signum, lambda caught, _frame: received.append(caught))
    signal.pthread_sigmask(signal.SIG_UNBLOCK, EXIT_SIGNALS)  # the proplet blocked them before exec
    with suppress(OSError):
        _serve_until_needed(client, config, received)
    signal.pthread_sigmask(signal.SIG_BLOCK, EXIT_SIGNALS)  # later ones wait for the proplet
    return not received


def _serve_until_needed(client: IdleClient, config: dict[str, Any], received: list[int]) -> None:
    """Send heartbeats until the proplet is needed, or `received` holds a signal."""
    sample_at, stamps = (
        time.monotonic() + config["telemetry_s"],
        modification_times(config["files"]),
    )
    schedule = HeartbeatSchedule(*config.get("schedule", ()))
    while not received:
        is_lost = client.loop(POLL_S) != paho.MQTT_ERR_SUCCESS
        if is_lost:
            resume_at = time.monotonic() + config.get("reconnect_delay_s", 0)
            while not received and time.monotonic() < resume_at:
                time.sleep(POLL_S)
            return
        is_due = time.clock_gettime(time.CLOCK_BOOTTIME) >= config["until"]
        if is_due or client.has_message or modification_times(config["files"]) != stamps:
            return
        if time.monotonic() >= sample_at:
            sample_at += config["telemetry_s"]
            publish_telemetry(client, config, schedule)


def modification_times(files: list[str]) -> list[int]:
    """Return each path's modification time, or 0 if missing, to detect rule and data changes."""
    return [os.stat(file).st_mtime_ns if os.path.exists(file) else 0 for file in files]  # noqa: PTH110, PTH116


def reclaimable_disk_mb(disk: dict[str, Any]) -> int:
    """Return the MiB available to tasks, as ``InputCache`` does without being imported here."""
    status = os.statvfs(disk["folder"])
    free_mb = status.f_bavail * status.f_frsize // 2**20
    total_mb: int = max(0, free_mb - disk["reserve_mb"]) + disk["cache_mb"]
    return total_mb - total_mb % int(disk["step_mb"])


def publish_telemetry(
    client: IdleClient, config: dict[str, Any], schedule: HeartbeatSchedule
) -> None:
    """Publish telemetry in the same format as the full proplet, if it is due."""
    stats = {name: value for name, value in read_host_stats().items() if value is not None}
    # Stored: 0.2.0
    if "disk" in config:  # An earlier release's handover file lacks it.
        stats["disk_free_mb"] = reclaimable_disk_mb(config["disk"])
    properties = Properties(PacketTypes.PUBLISH)  # type: ignore[no-untyped-call]
    period_s = max(config["telemetry_s"], schedule.idle_period_s)
    properties.MessageExpiryInterval = int(period_s * _SAMPLES_KEPT)
    timing = {"clock": round(time.time()), "period_s": period_s}
    if not schedule.is_due({**stats, **timing}, time.clock_gettime(time.CLOCK_BOOTTIME)):
        return
    payload = json.dumps({"v": 1, **stats, "running": 0, **timing})
    client.publish(config["telemetry"], payload, 1, retain=True, properties=properties)


def main() -> None:
    """Keep an idle proplet's broker session open, then exec the full proplet or exit."""
    config = json.loads(Path(sys.argv[1]).read_bytes())
    handle = os.open(config["lock"], os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    if not try_lock(handle):
        sys.exit(f"error: another proplet holds {config['lock']}; stop it first")
    os.ftruncate(handle, 0)
    os.write(handle, f"{os.getpid()}\n".encode())
    try:
        client = connect(config)
        resume = hold_broker_session(client, config)
    except OSError:
        resume = True  # the full proplet can try other broker addresses
    else:
        if not resume and client.is_connected():
            topic, _, stopped = config["presence"]
            message, deadline = (
                client.publish(topic, stopped, 1, retain=True),
                time.monotonic() + POLL_S,
            )
            while not message.is_published() and time.monotonic() < deadline:
                client.loop(POLL_S / 10)  # disconnecting too early could lose the message
        client.on_socket_close = await_broker_close
        client.disconnect()
    if resume:
        signal.pthread_sigmask(signal.SIG_BLOCK, EXIT_SIGNALS)
        flush_tunnels()
        os.execv(sys.executable, [sys.executable, "-m", "roost.proplet"])  # noqa: S606 - no shell


if __name__ == "__main__":
    main()
