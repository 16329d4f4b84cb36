"""The guide "Join from any MQTT client" as printed, directly and through the phone bridge."""

import json
import os
import re
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import paho.mqtt.client as mqtt
import pytest
from paho.mqtt.publish import single
from roost.protocol.round.formats.model import parse_model
from roost.site.broker_config.mosquitto import find_mosquitto

from tests.support.cli import SLEEPER, Roost, RunningRoost, wasm
from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.tutorial import Page, Tutorial
from tests.support.uv import ROOT
from tests.support.waiting import DEADLINE_S, wait_until
from tests.system.install.user import User

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(find_mosquitto() is None, reason="SKIPPED LOUDLY: needs mosquitto"),
]

GUIDE = ROOT / "docs/guides/devices/mqtt-clients.md"
PAGE = Page(str(GUIDE))
UPDATE_TOPIC = "fl/rounds/r1/updates/app-1"
VARIABLE_FIELDS = {"boot_id", "connection_id", "order_id", "remaining_s", "sha256"}
SMALL_PACKETS = """
limit = mqtt.Properties(mqtt.PacketTypes.CONNECT)
limit.MaximumPacketSize = 500
client.connect(properties=limit, host="""

Messages = list[tuple[str, bytes]]


@pytest.fixture(scope="module")
def broker_url(running: RunningRoost) -> str:
    instance = running.state.read_instance()
    assert instance is not None
    return instance.broker


@pytest.fixture(scope="module")
def messages(broker_url: str) -> Iterator[Messages]:
    """The topics and payloads of the site's messages so far."""
    received: Messages = []
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2)
    client.on_message = lambda _client, _data, each: received.append((each.topic, each.payload))
    client.connect("127.0.0.1", int(broker_url.rpartition(":")[2]))
    client.subscribe([(f"{root}/#", 0) for root in ("proplets", "ios", "fl", "phones")])
    client.loop_start()
    yield received
    client.disconnect()
    client.loop_stop()


@pytest.fixture(scope="module")
def bridge(
    broker_url: str, messages: Messages, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[None]:
    """A phone bridge, added to the shared site."""
    settings = {
        "ROOST_BROKER": broker_url,
        "ROOST_STATE_DIR": str(tmp_path_factory.mktemp("bridge")),
        "ROOST_PHONE_HOST": "127.0.0.1",
        "ROOST_PHONE_PORT": str(free_port()),
        "ROOST_MDNS": "off",
    }
    with Process([sys.executable, "-m", "roost.ios_bridge"], env=os.environ | settings) as process:
        try:
            await_online(messages, "phones/bridge")
            yield
        finally:
            process.terminate()
            process.wait(DEADLINE_S)


@pytest.fixture
def guide(bridge: None, running: RunningRoost, broker_url: str, tmp_path: Path) -> Tutorial:
    """A reader of the guide, whose commands reach the shared site."""
    home = tmp_path / "home"
    home.mkdir()
    (home / ".roost").symlink_to(running.state.root)
    user = User(Path(sys.prefix), home, None)
    return Tutorial(PAGE, user, {"mqtt://localhost:1883": broker_url}, tolerance=1)


def await_online(messages: Messages, topic: str) -> None:
    wait_until(
        lambda: any(name == topic and b'"online"' in body for name, body in messages),
        f"{topic} is online",
    )


@contextmanager
def devices(guide: Tutorial, messages: Messages, *names: str) -> Iterator[None]:
    """Run `device.py` directly and through the bridge, until the block ends."""
    with ExitStack() as stack:
        for step in ("direct", "bridge"):
            stack.enter_context(guide.user.running(guide.command(step), ""))
        for name in names:
            await_online(messages, f"proplets/{name}/presence")
        yield


def is_excerpt(shown: Any, real: Any) -> bool:
    """Return whether a JSON value of the guide equals a real one, apart from omitted fields."""
    if isinstance(shown, dict):
        return all(
            name in real and (name in VARIABLE_FIELDS or is_excerpt(value, real[name]))
            for name, value in shown.items()
        )
    if isinstance(shown, list):
        return len(shown) == len(real) and all(map(is_excerpt, shown, real))
    return bool(real == pytest.approx(shown))


def test_example_joins_a_round_with_the_messages_shown(
    guide: Tutorial, messages: Messages, broker_url: str
) -> None:
    assert not re.search(r"(import|from) roost", PAGE.files["device.py"])
    with guide:
        guide.save("device.py")
        guide.run("model")
        with devices(guide, messages, "app-1", "app-2"):
            guide.run("round")
            count = [topic for topic, _ in messages].count(UPDATE_TOPIC)
            single("proplets/app-1/tasks/r1:app-1/resend", port=urlsplit(broker_url).port or 0)
            wait_until(
                lambda: [topic for topic, _ in messages].count(UPDATE_TOPIC) > max(count, 1),
                "the update is sent again",
            )
            image = guide.user.run(f"roost image push {wasm(guide.user.home, SLEEPER)}").split()[-1]
            for name in ("app-1", "app-2"):
                other_task = f"roost task run {image} --on {name}"
                assert "this app only trains" in guide.user.run(other_task, code=1)
    shown = re.findall(r"<!-- message: (\S+) -->\n```json\n(.*?)```", GUIDE.read_text(), re.DOTALL)
    assert len(shown) == 8
    wait_until(lambda: "fl/rounds/r1/complete" in dict(messages), "the outcome has arrived")
    for topic, text in shown:
        sent = [json.loads(body) for name, body in messages if name == topic]
        assert any(is_excerpt(json.loads(text), payload) for payload in sent), (text, sent)


def test_larger_models_have_the_tensors_shown(
    roost: Roost, running: RunningRoost, messages: Messages
) -> None:
    text = GUIDE.read_text()
    for command in re.findall(r"`roost (model init .*?)`", text):
        assert roost(*command.split(), *running.at).code == 0
    pair, net = (
        wait_until(lambda name=name: dict(messages).get(f"fl/models/{name}_v0"), f"{name} arrives")
        for name in ("pair", "net")
    )
    [shown] = re.findall(r'^{"w": \[\[.*', text, re.MULTILINE)
    assert is_excerpt(json.loads(shown), json.loads(pair))
    shapes = {name: str(list(array.shape)) for name, array in parse_model(net).tensors.items()}
    assert dict(re.findall(r"\| `(layers\.\S+)` \| `(.*?)`", text)) == shapes


def test_packet_size_is_named_when_the_broker_drops_the_task(
    guide: Tutorial, messages: Messages, roost: Roost, running: RunningRoost
) -> None:
    """Both clients have the packet limit of CocoaMQTT's README (TASK-420, PHONE-099)."""
    guide.replacements |= {"app-1": "small-1", "app-2": "small-2"}
    code = PAGE.files["device.py"].replace("\nclient.connect(", SMALL_PACKETS)
    (guide.user.home / "device.py").write_text(code.replace("url.port or", "port=url.port or"))
    requests = {
        "small-1": "proplets/small-1/tasks/dropped:small-1/start",
        "small-2": "ios/small-2/down/order",
    }
    with devices(guide, messages, *requests):
        start = ("round", "start", "--id", "dropped", "--on", ",".join(requests), "-k", 1)
        assert roost(*start, "--detach", *running.at).code == 0
        for name in requests:
            wait_until(
                lambda name=name: roost("task", "show", f"dropped:{name}", *running.at).out,
                "the task names its size",
                accept=lambda output: "possibly because of its size" in output,
                max_pause_s=1,
            )
        for name in requests:
            roost("task", "stop", f"dropped:{name}", *running.at)
        outcome = wait_until(lambda: dict(messages).get("fl/rounds/dropped/complete"), "it ends")
    for name, topic in requests.items():
        [stated] = re.findall(r"up to (\d+) bytes", json.loads(outcome)["verdicts"][name])
        size = max(len(topic) + len(body) for sent_on, body in messages if sent_on == topic)
        assert 500 < size < int(stated) < size + 150
