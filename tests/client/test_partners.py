"""Requests that named partners would make fail are rejected before they start (SUM-075)."""

import json
from types import SimpleNamespace
from typing import Any

import pytest
from roost.client.errors import RoostError
from roost.client.requests import partners
from roost.client.requests.validation import check_devices
from roost.protocol.round.messages import ExperimentStart
from roost.protocol.task.presence import Presence
from roost.wire.releases import SUPPORTED_RELEASES

from tests.sums.devices import cached_keys, device_name, partnership

DIGEST = "a" * 64
IMAGE = f"blob:operator/{DIGEST}"
WIRE = SimpleNamespace(releases=SUPPORTED_RELEASES)


def presence(number: int, *named: int, **fields: Any) -> Presence:
    policy = {"images": [f"sha256:{DIGEST}", "program:x"], "partners": partnership(*named).partners}
    content = {
        "proplet_id": device_name(number), "status": "online", "boot_id": "b", "mounts": ["train"],
        "runtimes": ["wasm", "program", "sums"], "policies": {"train": [policy]}, **fields,
    }  # fmt: skip
    return Presence.decode(json.dumps(content).encode())


def experiment(**fields: Any) -> ExperimentStart:
    content = {
        "experiment_id": "e", "model_uri": "fl/models/m_v0", "task_wasm_image": IMAGE, "rounds": 2,
        "participants": [device_name(n) for n in range(4)], "k_of_n": 3, "update_type": "sum",
        **fields,
    }  # fmt: skip
    return ExperimentStart.decode(json.dumps(content).encode())


@pytest.fixture
def keys(monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    published = {device_name(n): cached_keys(n)[1] for n in range(4)}
    monkeypatch.setattr(partners, "get_retained", lambda *_, proplet_id: published.get(proplet_id))
    return published


PAIR = [presence(0, 0, 1), presence(1, 0, 1), presence(2), presence(3)]


@pytest.mark.usefixtures("keys")
def test_mutual_partners_pass() -> None:
    partners.check_training_partners(WIRE, experiment(), PAIR, "train")
    unannounced = presence(1, policies={"train": []})
    partners.check_training_partners(WIRE, experiment(), [PAIR[0], unannounced], "train")


@pytest.mark.usefixtures("keys")
@pytest.mark.parametrize(
    ("second", "fields", "message"),
    [
        (
            PAIR[1],
            {"participants": [device_name(n) for n in (0, 2, 3)]},
            "add device-1 to the devices",
        ),
        (presence(1), {}, "device-1 does not name device-0"),
        (PAIR[1], {"participants_per_round": 3}, "leave out --per-round"),
        (PAIR[1], {"work_s": 5}, "leave out --work"),
        (presence(1, 0, programs=["x"]), {"task_wasm_image": f"program:x {IMAGE}"}, "different"),
    ],
)
def test_experiment_that_violates_a_partner_policy_is_rejected(
    second: Presence, fields: Any, message: str
) -> None:
    with pytest.raises(RoostError, match=message):
        partners.check_training_partners(WIRE, experiment(**fields), [PAIR[0], second], "train")


@pytest.mark.usefixtures("keys")
@pytest.mark.parametrize(
    ("fields", "state"), [({"status": "offline"}, "offline"), ({"draining": True}, "draining")]
)
def test_unavailable_partner_is_reported_as_offline_or_draining(fields: Any, state: str) -> None:
    presences = [PAIR[0], presence(1, 0, 1, **fields), *PAIR[2:]]
    request = experiment(participants=[device_name(n) for n in (0, 2, 3)])
    with pytest.raises(RoostError, match=f"device-1 is {state}, and the owner of device-0"):
        partners.check_training_partners(WIRE, request, presences, "train")


def test_a_regenerated_key_is_explained(keys: dict[str, Any]) -> None:
    keys[device_name(1)] = cached_keys(9)[1]
    with pytest.raises(RoostError, match="device-1 does not have the key"):
        partners.check_partners(WIRE, PAIR, list(keys), "train", IMAGE)


def test_a_quorum_does_not_make_up_for_a_partner_that_cannot_train() -> None:
    closed = {"guarded": ["train"], "readers": {"train": {}}}
    check_devices(experiment(), [*PAIR[:3], presence(3, **closed)], tell=lambda _text: None)
    with pytest.raises(RoostError, match="device-1 cannot take part"):
        check_devices(experiment(), [PAIR[0], presence(1, **closed), *PAIR[2:]])
