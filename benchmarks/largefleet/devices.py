"""A paced fleet of simulated proplets, some of them with their own TLS connection and user."""

import os
import sys
import threading
import time
from typing import Any, Final

import paho.mqtt.client as paho
from roost.chassis.settings import BrokerSettings
from roost.manager.core.fleet.pacing import HEARTBEATS_PER_S

from benchmarks.scale.fleet import Fleet
from benchmarks.scale.run import PARAMETERS

_ARRIVALS_PER_S: Final = 400
_CAPABILITIES: Final = {
    "labels": {"arch": "aarch64", "os": "linux", "kind": "board"},
    "mounts": ["train"],
    "device_model": "Simulated board",
}


class PacedFleet(Fleet):
    """A fleet whose heartbeats have the period that the manager would announce (TASK-260)."""

    def serve(self, connections: int) -> None:
        """Connect, announce and serve until standard input ends. ROOST_… has the TLS settings."""
        while len(self._names) / self._period_s > HEARTBEATS_PER_S:
            self._period_s *= 2
        self._clients.open_shared(self._names)
        self._clients.open_separate(self._names[:connections], BrokerSettings())
        for proplet in self._names:
            with self._clients.lock:
                self._presence(proplet)
                self._telemetry(proplet)
            time.sleep(1 / _ARRIVALS_PER_S)
        threading.Thread(target=self._tick, daemon=True).start()
        print("ready", flush=True)
        sys.stdin.read()

    def _telemetry(self, proplet: str) -> None:
        content = {"load": 0.5, "memory_free_mb": 1000, "running": 0, "period_s": self._period_s}
        self._send(proplet, "telemetry", content, retain=True)

    def _send(
        self, proplet: str, suffix: str, content: Any, *, retain: bool = False
    ) -> paho.MQTTMessageInfo:
        content = content | _CAPABILITIES if suffix == "presence" else content
        return super()._send(proplet, suffix, content, retain=retain)

    def _on_message(self, client: paho.Client, _userdata: Any, message: paho.MQTTMessage) -> None:
        levels = message.topic.split("/")
        if levels[0] == "proplets" and self._clients[levels[1]] is not client:
            client.ack(message.mid, message.qos)  # The shared wildcard matches every proplet.
        else:
            super()._on_message(client, _userdata, message)


if __name__ == "__main__":
    PacedFleet(sys.argv[1], int(sys.argv[2]), PARAMETERS).serve(int(sys.argv[3]))
    os._exit(0)
