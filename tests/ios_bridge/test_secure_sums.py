"""Phones in private sums: their keys, their orders, and what of them can be read."""

import json
import os
import random
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from roost.ios_bridge.adapters.key_certification import KeyCertifier
from roost.ios_bridge.core.effects import Vouch
from roost.ios_bridge.core.events import (
    KeysCertified,
    RevocationRequested,
    TaskFilesPrepared,
    Tick,
    UnmaskAnswered,
    UnmaskRequested,
)
from roost.ios_bridge.invitation import local_invite_marker
from roost.ios_bridge.simulator.core.states import PhoneProfile
from roost.ios_bridge.simulator.phone import SimulatedPhone, SimulationSettings
from roost.protocol.phone.messages import PhoneAnswer, PhoneAsk, PhoneFile, PhoneKeys, PhoneSum
from roost.protocol.task.request import TaskOutput, TaskRequest
from roost.protocol.task.secure_sum.sums import Card, PrivateSum, SumAgreed, SumOpened
from roost.simulation.phones import WasmtimeRunner
from roost.site.tls.certificates import create_ca
from roost.sums.key_certificates import RENEW_AFTER_S, find_certificate_error

from tests.proplet.guests import build
from tests.sums.devices import cached_keys, plan_for
from tests.sums.key_certificates import NOW, REGISTRAR, TRUST
from tests.support.processes import start_service
from tests.support.waiting import DEADLINE_S

from .conftest import Bridge, Operator
from .test_simulator import paired
from .world import IMAGE, PLAIN, SHA, World, phone_status, start, world

TASK_DEADLINE_S = 60.0
KEYS = PhoneKeys(**cached_keys(0)[1].model_dump(include=set(PhoneKeys.model_fields)))
WANTED = PrivateSum(at_least=4, id="warm")
SUMMED = PLAIN.model_copy(update={"outputs": (TaskOutput(file="n", topic="to", sum=WANTED),)})
FILE = PhoneFile(name="plan", sha256=SHA, size=9)
HIDDEN = PhoneSum(file="n", id="warm", at_least=4, plan=FILE, program=FILE)
BOARDS = tuple(f"proplet-{n}" for n in range(1, 3))
PHONES = ("phone-1", "phone-2")
TOKEN = "a" * 64
SECRET = b"21.5"
WARM = """
  (drop (call $write (i32.const 1) (i32.const 1030) (i32.const 15)))
  (drop (call $write (i32.const 2) (i32.const 1025) (i32.const 5)))
  (drop (call $write
    (call $open (i32.const 3) (i32.const 1024) (i32.const 1) (i32.const 1) (i64.const 64))
    (i32.const 1025) (i32.const 5)))"""
"""Writes its number to a file, tells it as progress, and prints it as a mistake."""


def with_keys(made: World, at: float, card: Card | None = None) -> World:
    """Let a phone say its keys, and the bridge vouch for them."""
    (vouch,) = (
        each for each in made.do(phone_status(at, keys=KEYS)).effects if isinstance(each, Vouch)
    )
    made.do(KeysCertified(at, vouch.device, vouch.keys, card))
    return made


def test_phone_keys_are_published_survive_restart_and_clear_on_revocation() -> None:
    """SUM-040."""
    made = with_keys(world("phone"), 1.0)
    (keys,) = made.take_published("phone/keys")
    assert (keys["sign"], keys["leaves"]) == (KEYS.sign, True)
    assert "sums" in made.take_published("phone/presence")[-1]["runtimes"]
    made.restart(2.0)
    assert made.take_published("phone/keys") == [keys]
    assert "sums" in made.take_published("phone/presence")[-1]["runtimes"]
    assert "lacks" not in made.take_published("phones/state")[-1]["phones"][0]
    made.do(RevocationRequested(3.0, "phone"))
    assert made.take_published("phone/keys") == [{}]


def test_phone_key_certificate_is_issued_and_renewed(tmp_path: Path) -> None:
    """SUM-045."""
    (tmp_path / "registrar").write_text(REGISTRAR.encode())
    local_invite_marker(tmp_path / "registrar", TOKEN).write_text("phone")
    vouching = KeyCertifier(lambda: 1.0, tmp_path / "registrar", now=lambda: float(NOW))
    (event,) = vouching.certify(Vouch("phone", KEYS, TOKEN))
    assert find_certificate_error("phone", KEYS.sign, event.card, TRUST) is None
    made = with_keys(world("phone"), float(NOW), event.card)
    assert made.take_published("phone/keys")[-1]["card"] == json.loads(event.card.model_dump_json())
    later = made.do(phone_status(NOW + 60.0, keys=KEYS)).effects
    assert not [each for each in later if isinstance(each, Vouch)]
    with_keys(made, NOW + RENEW_AFTER_S + 1.0, event.card)


def test_only_locally_invited_phones_are_certified(tmp_path: Path) -> None:
    """Otherwise any operator could pair arbitrarily many certified phones (SUM-045)."""
    (tmp_path / "registrar").write_text(REGISTRAR.encode())
    local_invite_marker(tmp_path / "registrar", TOKEN).write_text("phone")
    vouching = KeyCertifier(lambda: 1.0, tmp_path / "registrar")
    for stranger in (Vouch("phone", KEYS, "b" * 64), Vouch("other", KEYS, TOKEN)):
        (event,) = vouching.certify(stranger)
        assert event.card is None
    (vouch,) = world("phone").do(phone_status(1.0, keys=KEYS)).effects[:1]
    assert isinstance(vouch, Vouch)
    assert len(vouch.token_sha256) == len(TOKEN)


def test_bridge_reports_uncertified_keys_in_a_sum_plan(tmp_path: Path) -> None:
    """The phone already trusts its bridge, which serves its page (SUM-045)."""
    (tmp_path / "registrar").write_text(REGISTRAR.encode())
    (tmp_path / "ca.pem").write_bytes(create_ca("x", datetime.now(UTC)).certificate)
    (tmp_path / "plan").write_bytes(plan_for(4).text)
    vouching = KeyCertifier(lambda: 1.0, tmp_path / "registrar", tmp_path / "ca.pem")
    assert "the keys of device-0 are not certified" in str(
        vouching.describe_uncertified_keys(tmp_path / "plan")
    )
    assert KeyCertifier(lambda: 1.0).describe_uncertified_keys(tmp_path / "plan") is None


def test_phone_without_keys_loses_sum_support_and_gets_an_https_hint() -> None:
    """Safari has no keys over plain HTTP (SUM-041)."""
    made = with_keys(world("phone"), 1.0)
    made.published.clear()
    made.do(phone_status(2.0))
    assert made.take_published("phone/keys") == [{}]
    assert "sums" not in made.take_published("phone/presence")[-1]["runtimes"]
    assert "HTTPS" in made.take_published("phones/state")[-1]["phones"][0]["lacks"]


def test_request_lists_the_sum_separately_from_outputs() -> None:
    """An app without secure sum support must not upload the unmasked output.

    SUM-042, PHONE-061.
    """
    made = with_keys(world("phone"), 1.0)
    made.do(start("t", spec=SUMMED))
    made.do(TaskFilesPrepared(1.0, "t", 1, IMAGE, (), HIDDEN, device="phone"))
    task = made.last_request("phone")["task"]
    assert task["outputs"] == []
    assert PhoneSum.model_validate(task["sum"]) == HIDDEN


@pytest.fixture
def house(broker: Any, operator: Operator, tmp_path: Path) -> Iterator[Path]:
    """Run manager, sum server and two boards; return the folder whose images they run."""
    images = tmp_path / "images"
    images.mkdir()
    common = {**os.environ, "ROOST_BROKER": broker.url, "ROOST_FILE_IMAGES": str(images)}
    wanted = {
        "manager": {}, "sum_server": {}, **{name: {"ROOST_PROPLET_ID": name} for name in BOARDS},
    }  # fmt: skip
    with ExitStack() as stack:
        for name, own in wanted.items():
            module = "proplet" if name in BOARDS else name
            env = {**common, **own, "ROOST_STATE_DIR": str(tmp_path / "state" / name)}
            process = start_service(f"roost.{module}", env, tmp_path / f"{name}.log")
            stack.callback(process.wait, DEADLINE_S)
            stack.callback(process.kill)
        operator.wait_topics({f"proplets/{name}/presence" for name in BOARDS})
        yield images


@pytest.mark.system
def test_sum_over_phones_and_proplets_reveals_only_the_total(
    operator: Operator, house: Path, start_bridge: Callable[..., Bridge], tmp_path: Path
) -> None:
    """With fewer than four other devices, phones help to unmask the sum.

    SUM-043, SUM-044, SUM-046.
    """
    (house / "warm.wasm").write_bytes(build(WARM, 'n21.5\n{"warm":21.5}\n'))
    bridge = start_bridge(ROOST_FILE_IMAGES=str(house))
    runner = WasmtimeRunner(tmp_path / "cache")
    with ExitStack() as stack:
        for n, name in enumerate(PHONES):
            who = paired(operator, bridge, name)
            life = SimulatedPhone(
                who, PhoneProfile("test 1", f"b{n}"), SimulationSettings(), tmp_path / name, dict,
                runner,
                random.Random(n),
            )  # fmt: skip
            stack.callback(life.stop)
            life.start()
            operator.wait(f"proplets/{name}/presence", lambda said: "sums" in said["runtimes"])
        request = TaskRequest(
            task_id="warm", image=f"file:{house / 'warm.wasm'}", proplets=(*BOARDS, *PHONES),
            deadline_s=TASK_DEADLINE_S,
            outputs=(TaskOutput(file="n", topic="outputs/house", sum=PrivateSum(at_least=4)),),
        )  # fmt: skip
        operator.publish("tasks/launch", request)
        said = operator.collect_until("outputs/house")
    assert said["outputs/house"] == [b"86\n"]
    for name in PHONES:
        (part,) = said[f"tasks/sums/warm/parts/{name}"]
        head, _, numbers = part.partition(b"\n")
        assert (json.loads(head)["count"], len(numbers)) == (3, 12)
        told = [each for topic, all_ in said.items() if f"/{name}/" in topic for each in all_]
        assert told
        assert not any(SECRET in each for each in told)


def test_uncertified_keys_are_certified_again_once_after_a_restart() -> None:
    """The bridge may have been given a registrar in the meantime."""
    bridge = with_keys(world("phone"), 1.0)
    bridge.restart(2.0)
    with_keys(bridge, 3.0)
    assert not any(
        isinstance(effect, Vouch) for effect in bridge.do(phone_status(4.0, keys=KEYS)).effects
    )


def test_keys_that_the_phone_dropped_during_certification_are_not_published() -> None:
    bridge = world("phone")
    bridge.do(phone_status(1.0, keys=KEYS))
    bridge.do(phone_status(2.0))
    bridge.do(KeysCertified(3.0, "phone", KEYS, None))
    assert bridge.take_published("phone/keys") == []


def test_an_unmask_request_is_forwarded_only_while_the_phone_is_awake() -> None:
    bridge = with_keys(world("phone"), 1.0)
    bridge.do(UnmaskRequested(2.0, "phone", PhoneAsk(sum_id="warm")))
    assert [request["sum_id"] for request in bridge.take_published("/ask")] == ["warm"]
    bridge.do(Tick(60.0))
    bridge.do(UnmaskRequested(61.0, "phone", PhoneAsk(sum_id="warm")))
    assert bridge.take_published("/ask") == []


@pytest.mark.parametrize(
    ("at", "is_answered", "count"), [(20.0, False, 1), (20.0, True, 0), (40.0, False, 0)]
)
def test_an_open_unmask_request_is_repeated_on_reconnection(at, is_answered, count) -> None:
    """SUM-046."""
    bridge = with_keys(world("phone"), 1.0)
    bridge.do(UnmaskRequested(2.0, "phone", PhoneAsk(sum_id="warm")))
    assert len(bridge.take_published("/ask")) == 1
    if is_answered:
        bridge.do(UnmaskAnswered(3.0, "phone", PhoneAnswer(sum_id="warm")))
    for expected in (count, 0):
        bridge.do(phone_status(at, connection_id="next"))
        assert len(bridge.take_published("/ask")) == expected


@pytest.mark.parametrize(("step", "reply"), [("agreed", SumAgreed), ("opened", SumOpened)])
def test_an_unmask_reply_is_forwarded_on_the_topic_of_its_step(step, reply) -> None:
    bridge = with_keys(world("phone"), 1.0)
    answer = PhoneAnswer(sum_id="warm", **{step: reply(refused="too few")})
    (published,) = bridge.do(UnmaskAnswered(2.0, "phone", answer)).effects
    assert {"warm", step, "phone"} <= set(published.topic.split("/"))
    assert reply.decode(published.payload).refused == "too few"
