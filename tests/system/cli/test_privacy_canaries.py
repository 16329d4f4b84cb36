"""A private request is private from its first message.

Every device's table holds canary values. Each private mode runs while all broker traffic is
recorded, and the traffic, the server's files and the published model are searched for them.
"""

import json
import math
import os
import re
import struct
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pytest
from roost.client import connect
from roost.client.mqtt.broker_discovery import resolve_broker_url
from roost.client.mqtt.connection import BrokerConnection
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.site.state_dir import StateDir
from roost.tables import import_table, merge_schemas, schema_from_json

from tests.support.cli import RunningRoost, up
from tests.support.ports import free_port

pytestmark = pytest.mark.system

DEVICES = ("proplet-1", "proplet-2", "proplet-3")
HEADER = "pressure,weight,diagnosis,outcome"
SUM, NOISE = ("--update-type", "sum"), ("--epsilon", 3)
MODES = {
    "sum": SUM,
    "noise": NOISE,
    "sum-and-noise": (*SUM, *NOISE),
    "noise-on-two": (*NOISE, "--on", "proplet-1,proplet-2"),
}


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    state = StateDir.at(tmp_path_factory.mktemp("canaries") / "state")
    broker = "mosquitto" if find_mosquitto() else "embedded"
    options = ["--proplets", 3, "--port", free_port(), "--broker", broker]
    with up(state, *options, "--dashboard-port", 0) as ready:
        yield RunningRoost(state, ready)


def ordinary_rows(rng, count):
    return [
        f"{rng.normal(128, 16):.4f},{rng.normal(80, 8):.4f},{['zoster', 'asthma'][n % 2]},"
        f"{['ill', 'well'][n // 2 % 2]}"
        for n in range(count)
    ]


@dataclass
class Study:
    """A table on each device, whose first row is a canary."""

    fleet: RunningRoost
    mount: str

    def __post_init__(self):
        self.rng = np.random.default_rng([*self.mount.encode()])
        self.words, self.numbers, self.summaries = set(), set(), {}
        self.rows = {name: ordinary_rows(self.rng, 227 + 10 * n) for n, name in enumerate(DEVICES)}
        for name in DEVICES:
            self.add_canary_row(name)

    def add_canary_row(self, device):
        """Put a row with a unique diagnosis, outcome and pressure first, and import again."""
        diagnosis, outcome = ("".join(self.rng.choice([*"bcdfghjklm"], 12)) for _ in range(2))
        pressure = round(self.rng.uniform(120, 140), 6)
        self.rows[device].insert(0, f"{pressure},81.5,{diagnosis},{outcome}")
        file, folder = Path(f"{device}.csv"), self.fleet.state.mount(device, self.mount)
        file.write_text("\n".join([HEADER, *self.rows[device], ""]))
        self.summaries[device] = import_table(file, folder, "outcome").description()
        self.words |= {diagnosis, outcome}
        self.numbers.add(pressure)
        for column in self.summaries[device]["inputs"][:2]:
            mean = column["sum"] / column["count"]
            self.numbers |= {column["sum"], column["squares"], column["spread"], mean}

    def canaries_in(self, content):
        """Return the planted values, and the statistics of single devices, that occur in it."""
        leaked = {word for word in self.words if word.encode() in content}
        numbers = np.array([*self.numbers])
        written = [float(n) for n in set(re.findall(rb"\d+\.\d+(?:e[-+]?\d\d?)?", content))]
        is_written = (abs(np.array(written)[:, None] / numbers - 1) < 1e-9).any(axis=0)
        leaked |= set(numbers[is_written].tolist())
        leaked |= {
            n for n in self.numbers for order in "<>" if struct.pack(f"{order}d", n) in content
        }
        counts = "|".join(str(len(rows)) for rows in self.rows.values())
        pattern = rf'"(?:rows|count)": ?(?:{counts})\b'
        return leaked | set(re.findall(pattern.encode(), content))

    def leaks(self, traffic, model):
        """Return the canaries by where they were found."""
        root = self.fleet.state.root
        places = {f"message {n} on {m.topic}": m.payload for n, m in enumerate(traffic)}
        places["the model"] = connect(state=root).models.fetch(name=model)[1]
        files = (Path(folder, name) for folder, _, names in os.walk(root) for name in names)
        for file in files:
            if file.is_file() and not file.is_relative_to(root / "proplets"):
                with suppress(FileNotFoundError):  # The services are still running.
                    places[str(file)] = file.read_bytes()
        return {where: found for where in places if (found := self.canaries_in(places[where]))}

    def train(self, roost, *options):
        """Run an experiment, and return the command's result and all traffic."""
        with recording(self.fleet) as traffic:
            request = ["--dataset", self.mount, "--rounds", 1, *options, *self.fleet.at]
            answer = roost("experiment", "start", *request)
        assert answer.code == 0, answer.out + answer.err
        return answer, traffic


@contextmanager
def recording(fleet):
    """Collect every distinct message.

    A proplet that finds a new mount reconnects to update its last will, and then sends its
    unacknowledged messages again (WIRE-005).
    """
    traffic = []
    with BrokerConnection.connect(resolve_broker_url(None, fleet.state.root)) as wire:
        wire.subscribe("#", retained=False)
        yield traffic
        wire.catch_up()
        received = iter(lambda: wire.next(0), None)
        traffic.extend({(m.topic, m.payload): m for m in received}.values())


def sent_in_the_clear(traffic):
    """Return each device's replies about its table, and all that its tasks printed."""
    replies = [(m.topic.rpartition("/")[2], m.payload) for m in traffic if "fl/tables/" in m.topic]
    states = [json.loads(m.payload) for m in traffic if re.fullmatch("tasks/[^/]+/state", m.topic)]
    fields = ("stdout_tail", "stderr_tail", "progress")
    printed = {json.dumps(state[key]) for state in states for key in fields if state.get(key)}
    # Metrics with noise differ in every run, and which steps are reported depends on timing.
    varying = ('"dp_sgd": true', '"step_finished"')
    return sorted(replies), {text for text in printed if not any(v in text for v in varying)}


def schema_of(fleet, model):
    pulled = connect(state=fleet.state.root).models.pull(name=model)
    return schema_from_json(pulled.metadata["schema"])


@pytest.mark.parametrize("mode", MODES)
def test_no_canary_leaves_a_device(fleet, roost, mode):
    """Covers new and existing models; an extra row changes no cleartext message."""
    study = Study(fleet, mode)
    answer, first = study.train(roost, *MODES[mode])
    assert "each device sends in the clear the names" in answer.err
    assert "the server still sees" in answer.err
    assert "in the model, without noise" in answer.err
    schema = schema_of(fleet, mode)
    assert (schema.inputs[0].words, schema.output.classes) == (
        ("asthma", "zoster"),
        ("ill", "well"),
    )
    exact = merge_schemas(study.summaries)[0].inputs[1]
    assert math.isclose(schema.inputs[1].mean, exact.mean, rel_tol=1e-12) == (mode == "sum")
    assert math.isclose(schema.inputs[1].scale, exact.scale, rel_tol=1e-9 if mode == "sum" else 0.4)

    study.add_canary_row("proplet-2")
    _, second = study.train(roost, *MODES[mode], "--model", f"{mode}-again")
    assert sent_in_the_clear(first)[0]
    assert sent_in_the_clear(second) == sent_in_the_clear(first)
    if mode != "sum":
        assert schema_of(fleet, f"{mode}-again") == schema

    _, third = study.train(roost, *MODES[mode], "--fresh")
    verdicts = {payload for _, payload in sent_in_the_clear(third)[0]}
    assert verdicts <= {b'{"v":1,"fits":true,"reason":""}'}
    assert study.leaks([*first, *second, *third], mode) == {}


@pytest.mark.parametrize("rule", [("--sum-of", 3), ("--epsilon", 9)], ids=["summed", "budgeted"])
def test_data_under_a_policy_trains_from_a_public_sample(fleet, roost, rule):
    study = Study(fleet, rule[0].strip("-"))
    for device in DEVICES:
        allowed = roost("data", "allow", "--on", device, "--dataset", study.mount, *rule, *fleet.at)
        assert allowed.code == 0, allowed.err
    options = SUM if rule[0] == "--sum-of" else NOISE
    refused = roost("experiment", "start", "--dataset", study.mount, *options, *fleet.at)
    assert refused.code == 1
    [command] = re.findall(r"`roost (model init --table[^`]*)`", refused.err.splitlines()[-1])
    Path("SAMPLE.csv").write_text("\n".join([HEADER, *ordinary_rows(study.rng, 12), ""]))
    made = roost(*command.replace("COLUMN", "outcome").split(), *fleet.at)
    assert made.code == 0, made.err
    answer, traffic = study.train(roost, *options)
    assert "from 3 updates" in answer.out
    assert "in the model, without noise" not in answer.err
    assert sent_in_the_clear(traffic)[0] == []
    assert study.leaks(traffic, study.mount) == {}


def test_no_canary_leaves_a_device_without_privacy_options(fleet, roost):
    """TABLE-015, TABLE-095. The search does find the canaries in a device's own description."""
    study = Study(fleet, "plain")
    answer, traffic = study.train(roost)
    assert study.leaks(traffic, "plain") == {}
    own = study.summaries["proplet-1"]
    canaries = {*study.rows["proplet-1"][0].split(",")[2:], own["inputs"][0]["sum"]}
    assert canaries <= study.canaries_in(json.dumps(own).encode())
    assert "warning: a class of outcome is left out of the model" in answer.err
    assert "some values of diagnosis may count as missing" in answer.err
    assert "the server still sees" not in answer.err
