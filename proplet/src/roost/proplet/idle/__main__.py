"""``python -m roost.proplet.idle PLACE``: an idle proplet; PLACE is the file that it left."""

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
    """A connection in one thread: to an address, and to whoever has the right name there."""

    place: dict[str, Any]
    has_mail = False

    def _create_socket_connection(self) -> socket.socket:
        place = self.place
        found = socket.create_connection((place["host"], place["port"]), timeout=_CONNECT_S)
        self._host = place["server_name"]
        return found


def connect(place: dict[str, Any]) -> Holder:
    """Take the proplet's place.

    Raises:
        OSError: the broker is not there.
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
    """Keep the place until there is something to do; False: until this process shall end."""
    ended: list[int] = []
    for number in ENDS:
        signal.signal(number, lambda got, _frame: ended.append(got))
    signal.pthread_sigmask(signal.SIG_UNBLOCK, ENDS)  # the proplet left them so
    sample_at, stamps = time.monotonic() + place["telemetry_s"], stamps_of(place["files"])
    while not ended:
        is_lost = client.loop(LOOK_S) != paho.MQTT_ERR_SUCCESS
        is_due = time.clock_gettime(time.CLOCK_BOOTTIME) >= place["until"]
        if is_lost or is_due or client.has_mail or stamps_of(place["files"]) != stamps:
            return True
        if time.monotonic() >= sample_at:
            sample_at += place["telemetry_s"]
            tell(client, place)
    return False


def stamps_of(files: list[str]) -> list[int]:
    """Return when files changed: what the device's owner allows, and its data."""
    return [os.stat(file).st_mtime_ns if os.path.exists(file) else 0 for file in files]  # noqa: PTH110, PTH116


def tell(client: Holder, place: dict[str, Any]) -> None:
    """Publish how the device does, as a proplet that has work."""
    found = {name: value for name, value in feelings().items() if value is not None}
    properties = Properties(PacketTypes.PUBLISH)  # type: ignore[no-untyped-call]
    properties.MessageExpiryInterval = int(place["telemetry_s"] * _SAMPLES_KEPT)
    when = {"clock": round(time.time()), "period_s": place["telemetry_s"]}
    payload = json.dumps({"v": 1, **found, "running": 0, **when})
    client.publish(place["telemetry"], payload, 1, retain=True, properties=properties)


def main() -> None:
    """Hold the place, then become the proplet."""
    place = json.loads(Path(sys.argv[1]).read_bytes())
    handle = os.open(place["lock"], os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
    os.ftruncate(handle, 0)
    os.write(handle, f"{os.getpid()}\n".encode())
    try:
        client = connect(place)
        goes_on = hold(client, place)
    except OSError:
        goes_on = True  # the proplet knows where else to look
    else:
        if not goes_on:
            topic, _, stopped = place["presence"]
            told, latest = client.publish(topic, stopped, 1, retain=True), time.monotonic() + LOOK_S
            while not told.is_published() and time.monotonic() < latest:
                client.loop(LOOK_S / 10)  # what is closed too soon may never arrive
        client.disconnect()
    if goes_on:
        signal.pthread_sigmask(signal.SIG_BLOCK, ENDS)
        os.execv(sys.executable, [sys.executable, "-m", "roost.proplet"])  # noqa: S606 - no shell


if __name__ == "__main__":
    main()
