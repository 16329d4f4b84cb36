"""Messages without an id, between a real mosquitto and a manager that is killed."""

import signal
import socket
import threading
from contextlib import suppress

import pytest

from .client import Client
from .test_system import IMAGE, Manager

pytestmark = pytest.mark.system

PUBACK = 0x40
PREFIX = "site/roost/"
BINDING = f"""
[[launch]]
topic = "tele/+/SENSOR"
key = "{{$1}}"
every_message = true
task = {{ image = "{IMAGE}", env.READING = "{{$payload}}" }}
"""


class _AckDroppingRelay:
    """A TCP relay to the broker that loses its clients' PUBACKs while `drops_acks` is set."""

    def __init__(self, broker_port):
        self.server, self.drops_acks = socket.create_server(("127.0.0.1", 0)), False
        threading.Thread(target=self._accept, args=(broker_port,), daemon=True).start()

    def _accept(self, broker_port):
        with suppress(OSError):
            while True:
                client = self.server.accept()[0]
                broker = socket.create_connection(("127.0.0.1", broker_port))
                for ends in ((client, broker, True), (broker, client, False)):
                    threading.Thread(target=self._copy, args=ends, daemon=True).start()

    def _copy(self, source, target, is_from_client):
        with suppress(OSError, IndexError), source, source.makefile("rb") as stream:
            while header := stream.read(2):
                while header[-1] & 0x80:
                    header += bytes([stream.read(1)[0]])
                size = sum((byte & 0x7F) << 7 * place for place, byte in enumerate(header[1:]))
                packet = header + stream.read(size)
                if not (is_from_client and self.drops_acks and packet[0] == PUBACK):
                    target.sendall(packet)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


def tasks_before(client, last):
    """Publish a reading of the device `last`; return the ids of the tasks before its own."""
    client.publish(f"{PREFIX}tele/{last}/SENSOR", b"ON", qos=0)
    ids = set()
    while not (task_id := client.wait(f"{PREFIX}tasks/+/state").json["task_id"]).startswith(last):
        ids.add(task_id)
    return ids


def test_kill_launches_each_of_two_equal_readings_once(broker, tmp_path):
    """BIND-061, BIND-063: one reading is committed but not acknowledged, the other is neither."""
    relay = _AckDroppingRelay(broker.port)
    manager = Manager(f"mqtt://127.0.0.1:{relay.server.getsockname()[1]}", tmp_path, PREFIX)
    (manager.workloads / "tasmota.toml").write_text(BINDING)
    with relay.server, Client(broker.port) as client:
        client.subscribe(f"{PREFIX}#")
        client.publish(f"{PREFIX}tele/stale/SENSOR", b"ON", retain=True)
        manager.start()
        try:
            client.wait(f"{PREFIX}workloads/state")
            relay.drops_acks = True
            client.publish(f"{PREFIX}tele/plug/SENSOR", b"ON", retain=True)
            tasks = {client.wait(f"{PREFIX}tasks/+/state").json["task_id"]}
            manager.process.send_signal(signal.SIGSTOP)
            client.publish(f"{PREFIX}tele/plug/SENSOR", b"ON", retain=True)
            manager.kill()
            relay.drops_acks = False
            manager.start()
            while len(tasks) < 2:
                tasks.add(client.wait(f"{PREFIX}tasks/+/state").json["task_id"])
            tasks |= tasks_before(client, "last")
        finally:
            manager.kill()
        relay.server.shutdown(socket.SHUT_RDWR)
    assert [task_id.partition(":")[0] for task_id in tasks] == ["plug", "plug"]
    assert manager.logged().count('"redelivered"') == 1
    assert "order.refused" not in manager.logged()
