"""Sensors that publish rows on a local broker, where a device collects them."""

import datetime as dt
import json
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import count
from typing import Any, Final

import pandas as pd
from paho.mqtt.client import Client
from roost.chassis.storage.store import open_readonly
from roost.site.collection.declaration import CollectionFiles
from roost.site.state_dir import StateDir
from roost.tables.collecting.inbox import Inbox

from benchmarks.forwarding.run import broker, client
from benchmarks.mlp.site import Site
from tests.support.waiting import wait_until

DATASET: Final = "sensors"
_ANY_SENSOR: Final = "zigbee2mqtt/*"
_FIRST_READING: Final = dt.datetime(2013, 1, 1, tzinfo=dt.UTC)


def declare_samples(inputs: Sequence[str], label: str) -> dict[str, Any]:
    """Return the one declaration that every device uses, whatever its sensors are called."""
    return {
        "inputs": {name: {"topic": _ANY_SENSOR, "path": name} for name in inputs},
        "trigger": _ANY_SENSOR,
        "time": "time",
        "label": {"name": label, "topic": _ANY_SENSOR, "path": label, "time": "time"},
    }


@dataclass(frozen=True)
class Feed:
    """One device's two sensors: one measures the inputs, and the other reports the label."""

    publisher: Client
    device: str
    label: str
    files: CollectionFiles
    hours: Iterator[int]

    def count_checked(self) -> int:
        """Return the number of stored or rejected rows. The first of a new class are held back."""
        with open_readonly(self.files.inbox) as database:
            counts = Inbox(database).counts()
        return counts["stored"] + counts["rejected"]

    def publish(self, rows: pd.DataFrame) -> None:
        """Publish the rows, with event times an hour apart, and wait until they are checked."""
        expected = self.count_checked() + len(rows)
        for row in json.loads(rows.to_json(orient="records")):
            time = (_FIRST_READING + dt.timedelta(hours=next(self.hours))).isoformat()
            messages = {"observer": {self.label: row.pop(self.label)}, "station": row}
            for sensor in ("station", "observer"):
                payload = json.dumps(messages[sensor] | {"time": time})
                self.publisher.publish(f"zigbee2mqtt/{self.device}_{sensor}", payload, qos=1)
        wait_until(
            lambda: self.count_checked() == expected,
            f"{self.device} has {expected} rows",
            details=self.files.status.read_text,
        )


@contextmanager
def collect_feed(site: Site, device: str, inputs: Sequence[str], label: str) -> Iterator[Feed]:
    """Start a device's local broker and its collection, and yield its sensors."""
    files = CollectionFiles(StateDir(site.folder / ".roost").mount(device, DATASET))
    with broker() as port:
        url = f"mqtt://127.0.0.1:{port}"
        site.roost("data", "local-broker", url, "--read", "zigbee2mqtt/#", "--on", device)
        mapping = files.folder.with_name(f"{DATASET}.mapping.json")
        mapping.write_text(json.dumps({"samples": declare_samples(inputs, label)}))
        site.roost("data", "collect", "--dataset", DATASET, "--on", device, "--interval", "0.1")
        wait_until(
            lambda: files.status.exists() and json.loads(files.status.read_bytes())["is_subscribed"]
        )
        publisher = client("sensors", port, clean=True)
        publisher.loop_start()
        try:
            yield Feed(publisher, device, label, files, count())
        finally:
            publisher.loop_stop()
