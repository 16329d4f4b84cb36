"""Entry point for ``python -m roost.proplet.idle PLACE``; PLACE is the proplet's handover file."""

import fcntl
import json
import os
import signal
import socket
import ssl
import sys
import time
from pathlib import Path
from typing import Any, Final

import paho.mqtt.client as paho
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from roost.proplet.feelings import feelings

assert sys.platform == "linux"

LOOK_S: Final = 1.0
ENDS: Final = (signal.SIGTERM, signal.SIGINT)
_CONNECT_S: Final = 10.0
_SAMPLES_KEPT: Final = 12


class Holder(paho.Client):
    """A single-threaded MQTT client that connects by address and verifies the server's name."""

    place: dict[str, Any]
    has_mail = False

    def _create_socket_connection(self) -> socket.socket:
        config = self.place
        sock = socket.create_connection((config["host"], config["port"]), timeout=_CONNECT_S)
        self._host = config["server_name"]
        return sock


def connect(place: dict[str, Any]) -> Holder:
    """Connect to the broker, resuming the proplet's session.

    Raises:
        OSError: If the broker is unreachable.
    """
    client = Holder(
        CallbackAPIVersion.VERSION2, place["client_id"], protocol=paho.MQTTv5, manual_ack=True
    )
    client.place = place
    if place["username"] is not None:
        client.username_pw_set(place["username"], os.environ.get("ROOST_PASSWORD"))
    if place["ca_file"] is not None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(place["ca_file"])
        client.tls_set_context(context)
    topic, will, _ = place["presence"]
    client.will_set(topic, will, qos=1, retain=True)

    def take(_client: object, _userdata: object, _message: object) -> None:
        client.has_mail = True

    client.on_message = take
    properties = Properties(PacketTypes.CONNECT)  # type: ignore[no-untyped-call]
    properties.SessionExpiryInterval = place["session_s"]
    client.connect(
        place["host"], place["port"], place["keepalive_s"], clean_start=False, properties=properties
    )
    return client


def hold(client: Holder, place: dict[str, Any]) -> bool:
    """Stay connected until the proplet is needed (True) or a signal requests exit (False)."""
    received: list[int] = []
    for signum in ENDS:
        signal.signal(signum, lambda caught, _frame: received.append(caught))
    signal.pthread_sigmask(signal.SIG_UNBLOCK, ENDS)  # the proplet blocked them before exec
    sample_at, stamps = time.monotonic() + place["telemetry_s"], stamps_of(place["files"])
    while not received:
        is_lost = client.loop(LOOK_S) != paho.MQTT_ERR_SUCCESS
        is_due = time.clock_gettime(time.CLOCK_BOOTTIME) >= place["until"]
        if is_lost or is_due or client.has_mail or stamps_of(place["files"]) != stamps:
            return True
        if time.monotonic() >= sample_at:
            sample_at += place["telemetry_s"]
            tell(client, place)
    return False


def stamps_of(files: list[str]) -> list[int]:
    """Return each path's modification time, or 0 if missing, to detect rule and data changes."""
    return [os.stat(file).st_mtime_ns if os.path.exists(file) else 0 for file in files]  # noqa: PTH110, PTH116


def tell(client: Holder, place: dict[str, Any]) -> None:
    """Publish telemetry in the same format as the full proplet."""
    stats = {name: value for name, value in feelings().items() if value is not None}
    properties = Properties(PacketTypes.PUBLISH)  # type: ignore[no-untyped-call]
    properties.MessageExpiryInterval = int(place["telemetry_s"] * _SAMPLES_KEPT)
    timing = {"clock": round(time.time()), "period_s": place["telemetry_s"]}
    payload = json.dumps({"v": 1, **stats, "running": 0, **timing})
    client.publish(place["telemetry"], payload, 1, retain=True, properties=properties)


def main() -> None:
    """Hold the broker session, then exec the proplet unless asked to exit."""
    config = json.loads(Path(sys.argv[1]).read_bytes())
    handle = os.open(config["lock"], os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
    os.ftruncate(handle, 0)
    os.write(handle, f"{os.getpid()}\n".encode())
    try:
        client = connect(config)
        resume = hold(client, config)
    except OSError:
        resume = True  # the full proplet can try other broker addresses
    else:
        if not resume:
            topic, _, stopped = config["presence"]
            message, deadline = (
                client.publish(topic, stopped, 1, retain=True),
                time.monotonic() + LOOK_S,
            )
            while not message.is_published() and time.monotonic() < deadline:
                client.loop(LOOK_S / 10)  # disconnecting too early could lose the message
        client.disconnect()
    if resume:
        signal.pthread_sigmask(signal.SIG_BLOCK, ENDS)
        os.execv(sys.executable, [sys.executable, "-m", "roost.proplet"])  # noqa: S606 - no shell


if __name__ == "__main__":
    main()
