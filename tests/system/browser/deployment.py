"""A whole Roost for the browsers: real broker, services, two proplets, and the bridge in HTTPS."""

import hashlib
import json
import os
import ssl
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

import numpy as np
from roost.chassis.one_time_tokens import make_token
from roost.client_wasm import guest_path
from roost.ios_bridge.invitation import build_invite, invitation_url
from roost.modeling.architectures import init_mlp
from roost.protocol.phone import topics
from roost.protocol.round.formats.model import Model, ModelFormat, digest, encode_model
from roost.protocol.round.formats.model_label import ModelLabel, with_label
from roost.site.tls.certificates import create_ca, issue_certificate
from roost.tables import import_table, merge_schemas

from tests.conftest import Mosquitto
from tests.ios_bridge.conftest import Bridge, Operator
from tests.support.ports import free_port
from tests.support.processes import Process, start_service
from tests.support.waiting import DEADLINE_S

LINUX: Final = ("proplet-1", "proplet-2")
WORKLOADS: Final = Path(__file__).parents[3] / "workloads"
MODEL: Final = {"w": [0.0, 0.0, 0.0], "b": 0.0, "version": 0}
ROWS: Final = 240


@dataclass
class Deployment:
    """What runs.

    Attributes:
        folder: Everything that is written.
        broker: A real mosquitto.
        operator: A client with all rights.
        csv: Data of the phones, and of proplet-1.
        settings: Those of the bridge.
        bridge: Its process.
    """

    folder: Path
    broker: Mosquitto
    operator: Operator
    csv: Path
    settings: dict[str, str] = field(default_factory=dict)
    bridge: Bridge = field(init=False)

    @property
    def trust(self) -> Any:
        """Trust in the bridge's authority, for httpx."""
        return ssl.create_default_context(cafile=self.settings["ROOST_PHONE_CA_FILE"])

    def start_bridge(self) -> None:
        """Run the bridge, as before if it ran before."""
        log = self.folder / "ios-bridge.log"
        self.operator.catch_up()  # a card of the bridge before it tells nothing of this one
        process = start_service("roost.ios_bridge", {**os.environ, **self.settings}, log)
        self.bridge = Bridge(process, log)
        self.bridge.card = self.operator.wait(
            topics.CARD.template, lambda said: said["status"] == "online"
        )

    def kill_bridge(self) -> None:
        """Kill whichever bridge runs now."""
        self.bridge.process.kill()
        self.bridge.process.wait(DEADLINE_S)

    def invite(self, device: str) -> str:
        """Invite a phone and return its link."""
        token = make_token()
        wanted = build_invite(token, device, 300.0)
        self.operator.publish(topics.INVITE.template, wanted)

        def is_open(said: Any) -> bool:
            # Another phone's invitation may still be open, and a list that came before has it.
            return any(each["invite_id"] == wanted.invite_id for each in said.get("invites", []))

        self.operator.wait(topics.PHONES.template, is_open)
        return invitation_url(self.bridge.url, token)

    def await_phone(self, device: str, **wanted: str) -> None:
        """Wait until the bridge's list says this of a phone."""

        def said(state: Any) -> bool:
            lines = [each for each in state["phones"] if each["device"] == device]
            return bool(lines) and wanted.items() <= lines[0].items()

        self.operator.wait(topics.PHONES.template, said)

    def start_round(self, round_id: str, participants: list[str], **more: Any) -> None:
        """Start a round that requires every participant."""
        order = {
            "round_id": round_id, "model_uri": "fl/models/global_model_v0", "timeout_s": 600,
            "task_wasm_image": f"file:{guest_path()}", "participants": participants,
            "k_of_n": len(participants),
            "hyperparams": {"epochs": 2, "lr": 0.1, "batch_size": 8}, **more,
        }  # fmt: skip
        self.operator.publish("fl/rounds/start", json.dumps(order).encode())

    def publish_image(self, wasm: bytes) -> str:
        """Offer a program to all devices and return its reference."""
        sha256 = hashlib.sha256(wasm).hexdigest()
        manifest = {"owner": "operator", "sha256": sha256, "size": len(wasm)}
        self.operator.publish(f"blobs/operator/{sha256}/0", wasm, retain=True)
        told = json.dumps(manifest).encode()
        self.operator.publish(f"blobs/operator/{sha256}/manifest", told, retain=True)
        return f"blob:operator/{sha256}"

    def publish_for_table(self, name: str, text: str, label: str, folder: Path) -> None:
        """Publish version 0 of a model for the columns of a table."""
        file = folder / "table.csv"
        file.write_text(text)
        schema, _ = merge_schemas({"": import_table(file, folder / "data", label).description()})
        tensors = init_mlp([schema.sizes[0], 8, schema.sizes[1]], 1)
        told = {"architecture": "mlp", "schema": schema.to_json()}
        self.publish_model(name, Model(ModelFormat.SAFETENSORS, tensors, told))

    def publish_model(self, name: str, model: Model) -> None:
        """Publish a model as version 0."""
        label = ModelLabel(name=name, publish_id=name, digest=digest(model.tensors))
        metadata = with_label(model.form, model.metadata, label)
        payload = encode_model(Model(model.form, model.tensors, metadata))
        self.operator.publish("fl/models/publish", payload)
        self.operator.wait("fl/models/index", lambda said: name in said["models"])


def write_csv(place: Path) -> None:
    """Write points and on which side of a plane they lie, in decimals of all lengths."""
    rng = np.random.default_rng(7)
    points = rng.normal(size=(ROWS, 3))
    lines = [f"{x!r},{y:.3f},{z:.9g},{int(x + y + z > 0)}" for x, y, z in points.tolist()]
    place.write_text("\n".join(["a,b,c,side", *lines, ""]))


@contextmanager
def running_site(folder: Path) -> Iterator[Deployment]:
    """Run everything while the block runs."""
    with ExitStack() as stack:
        broker = Mosquitto(folder)
        broker.start()
        stack.callback(broker.kill)
        operator = Operator(broker.url)
        stack.callback(operator.session.stop)
        csv = folder / "plane.csv"
        write_csv(csv)
        site = Deployment(folder, broker, operator, csv, _bridge_settings(folder, broker))
        for name, settings in _services(site).items():
            stack.enter_context(running_service(folder, name, settings))
        presences = {f"proplets/{name}/presence" for name in LINUX}
        operator.wait_topics(
            {*presences, "workloads/state", "fl/models/index", "fl/coordinator/state"}
        )
        operator.publish("fl/models/publish", json.dumps(MODEL).encode())
        operator.wait("fl/models/index", lambda said: said.get("models"))
        site.start_bridge()
        stack.callback(site.kill_bridge)
        yield site


def _bridge_settings(folder: Path, broker: Mosquitto) -> dict[str, str]:
    now = datetime.now(UTC)
    authority = create_ca("Roost authority of a test", now)
    certificate, key = issue_certificate(authority, ["127.0.0.1"], now, begin=now)
    places = {"CERT": certificate, "KEY": key, "CA": authority.certificate}
    for name, text in places.items():
        (folder / f"{name}.pem").write_bytes(text)
    return {
        "ROOST_BROKER": broker.url,
        "ROOST_STATE_DIR": str(folder / "ios-bridge"),
        "ROOST_FILE_IMAGES": str(guest_path().parent),
        "ROOST_PHONE_PORT": str(free_port()),
        "ROOST_PHONE_TRUST_PORT": "0",
        **{f"ROOST_PHONE_{name}_FILE": str(folder / f"{name}.pem") for name in places},
    }


def _services(site: Deployment) -> dict[str, dict[str, str]]:
    common = {"ROOST_BROKER": site.broker.url, "ROOST_FILE_IMAGES": str(guest_path().parent)}
    found = {
        "manager": {**common, "ROOST_WORKLOADS": str(WORKLOADS)},
        "coordinator": common,
        "model_server": common,
        "sum_server": common,
    }
    for name in LINUX:
        place = site.folder / name / "data"
        import_table(site.csv, place / "train", "side")
        found[name] = {**common, "ROOST_PROPLET_ID": name, "ROOST_DATA_DIR": str(place)}
    return found


@contextmanager
def running_service(folder: Path, name: str, settings: dict[str, str]) -> Iterator[Process[bytes]]:
    """Run a service, or a proplet, while the block runs."""
    module = "proplet" if name in LINUX else name
    environment = {**os.environ, **settings, "ROOST_STATE_DIR": str(folder / "state" / name)}
    (folder / f"{name}.log").unlink(missing_ok=True)
    process = start_service(f"roost.{module}", environment, folder / f"{name}.log")
    try:
        yield process
    finally:
        process.kill()
        process.wait(DEADLINE_S)
