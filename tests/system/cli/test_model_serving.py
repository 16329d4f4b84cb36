"""The guides' commands for collecting readings and serving a model, on a running site."""

import json
import re
import shlex
import sys
from pathlib import Path

import psutil
import pytest
from roost.client import connect
from roost.client.errors import RoostError
from roost.client.mqtt.connection import BrokerConnection
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.site.state_dir import StateDir

from tests.support.cli import kill_and_wait, start, up
from tests.support.enrolled_devices import proplet, supervised_proplet
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = [pytest.mark.system, pytest.mark.slow]
GUIDES = Path(__file__).parents[3] / "docs/guides"
TEXT = "".join(
    (GUIDES / p).read_text() for p in ("training/inference.md", "privacy/data-owners.md")
)
DEVICE = ("--on", "proplet-1")
SECRET = 71.53125


def printed(command: str) -> list[str]:
    return shlex.split(re.findall(f"^roost ({command} .*)", TEXT, re.MULTILINE)[0], comments=True)


class _Site:
    """A site with one proplet, and clients of the central and the local broker."""

    def __init__(self, roost, state, pid, central, local):
        self.roost, self.state, self.pid, self.central, self.local = (
            roost,
            state,
            pid,
            central,
            local,
        )
        central.subscribe("#")
        local.subscribe("pumps/predictions")

    def run(self, *args):
        result = self.roost(*args, "--state", self.state.root)
        assert result.code == 0, result
        return result

    def status(self):
        return self.run("data", "collect", "--dataset", "pumps", *DEVICE, "--json").json[0]

    def await_state(self, text):
        def is_reached(message):
            assert str(SECRET).encode() not in message.payload
            return message.topic == "tasks/serve-pumps:proplet-1/state" and text in message.payload

        return json.loads(self.central.await_message(is_reached, DEADLINE_S, f"no {text}").payload)

    def ask(self, message):
        self.local.publish("pumps/readings", json.dumps(message, indent=1).encode())
        return json.loads(self.local.await_message(lambda _: True, DEADLINE_S, "no answer").payload)


@pytest.fixture
def site(roost, make_broker, tmp_path_factory, monkeypatch):
    monkeypatch.setenv("ROOST_LABELS", "hall=a")
    state, url = StateDir.at(tmp_path_factory.mktemp("site") / "state"), make_broker().url
    with (
        up(state, "--proplets", 1, "--port", free_port()) as ready,
        BrokerConnection.connect(state.read_instance().broker) as central,
        BrokerConnection.connect(url) as local,
    ):
        site = _Site(roost, state, ready["pid"], central, local)
        words = [url if "://" in word else word for word in printed("data local-broker")]
        site.run(*words, *DEVICE, "--reports")
        yield site


def check_that_unusual_readings_show_in_the_status(site):
    for _ in range(40):
        site.ask({"temperature": 500})
    status = ("status", "--state", site.state.root)
    wait_until(lambda: "serve-pumps mostly receives values outside" in site.roost(*status).out)
    (own,) = site.roost(*status, *DEVICE, "--json").json
    assert own["running"][0]["local_topics"] == ["$local/pumps/readings"]
    assert ((own["running"] + own["last_used"])[1]["program"], own["problems"][0]["code"]) == (
        "built-in training",
        "service_out_of_range",
    )


def test_readings_are_collected_and_a_model_serves_them(site):
    """TABLE-040, STREAM-040, STREAM-008, STREAM-043, GUEST-120."""
    site.run(*printed("data collect"), *DEVICE, "--interval", 0.2)
    wait_until(lambda: site.status()["collecting"])
    children = psutil.Process(site.pid).children(recursive=True)
    (sidecar,) = [child for child in children if "roost.site.collection.sidecar" in child.cmdline()]
    for n in range(401):
        reading = {"temperature": SECRET + n % 9 if n else -999, "state": ("ok", "worn")[n % 2]}
        site.local.publish("pumps/labeled", json.dumps(reading).encode())
        if n == 200:
            kill_and_wait(sidecar.pid)
    wait_until(lambda: site.status()["stored"] >= 400)
    assert [site.status()[key] for key in ("stored", "pending", "rejected")] == [400, 0, 1]
    assert "-999" in site.run("data", "collect", "--dataset", "pumps", *DEVICE, "--rejected").out
    site.run("data", "collect", "--dataset", "pumps", *DEVICE, "--stop")
    site.central.await_message(
        lambda m: m.topic.endswith("/presence") and b'"pumps"' in m.payload,
        DEADLINE_S,
        "no dataset",
    )

    site.run("model", "init", "--dataset", "pumps", "--model", "pumps")
    assert "no version in production yet" in site.run(*printed("model serve")).err
    site.run(*printed("model promote"))
    site.await_state(b'"state":"running"')
    assert site.ask({"temperature": f"{SECRET} K"})["error"] == "temperature must be a number"
    assert "warnings" in site.ask({"temperature": 500})
    answer = site.ask({"temperature": SECRET, "id": 7})
    risk = "probability of state = worn"
    assert answer.keys() == {"predicted state", "certainty", risk, "id", "topic", "model"}
    assert (answer["id"], answer["model"]) == (7, "fl/models/pumps_v0")
    counts = site.await_state(b'"printed":3')["progress"]
    assert (counts["error_lines"], counts["warning_lines"]) == (1, 1)
    check_that_unusual_readings_show_in_the_status(site)

    old = Presence(proplet_id="old", status=PresenceStatus.ONLINE, boot_id="b")
    site.central.publish("proplets/old/presence", old)
    site.central.await_message(
        lambda m: m.topic == "proplets/old/state", DEADLINE_S, "unknown device"
    )
    refused = site.roost(
        "model", "serve", "pumps", "--on=old", "--id=o", "--state", site.state.root
    )
    assert refused.code == 1, refused
    assert "'old' cannot run it" in refused.err
    assert "no selected device can run o" in refused.err
    site.central.await_message(
        lambda m: b'"then_at_once":10' in m.payload, DEADLINE_S, "no default step"
    )
    models, request = connect(state=site.state.root).models, {"proplets": ["old"], "task_id": "o"}
    site.run("task", "stop", "o")
    with pytest.warns(UserWarning, match="no selected device can run o"):
        assert models.serve("pumps", **request).task_id == "o"
    site.run("task", "stop", "o")
    with pytest.raises(RoostError, match="no selected device can run o"):
        models.serve("pumps", check=True, **request)
    site.run("task", "stop", "o")

    delete = ("model", "remove", "pumps", "--yes")
    assert "`roost task stop serve-pumps`" in site.roost(*delete, "--state", site.state.root).err
    site.run("task", "stop", "serve-pumps")
    site.await_state(b'"state":"cancelled"')
    wait_until(lambda: site.roost(*delete, "--state", site.state.root).code == 0)


def test_a_project_is_handed_the_model(site, tmp_path):
    folder = tmp_path / "serve-pumps"
    folder.mkdir()
    (folder / "requirements.txt").touch()
    (folder / "main.py").write_text(re.findall(r"```python\n(.*?)```", TEXT, re.DOTALL)[0])
    site.run("model", "init", "--arch", "mlp", "--layers", "2,3", "--model", "pumps")
    site.run(*printed("model promote"))
    at = ("--state", site.state.root)
    with start("model", "serve", "pumps", folder, *at) as serving:
        try:
            wait_until(
                lambda: "fl.serve" in site.roost("program", "review", *at).out or serving.poll()
            )
            assert serving.poll() is None, serving.communicate()
            site.run("program", "approve", "--python", sys.prefix)
            errors = serving.communicate(timeout=DEADLINE_S)[1]
            assert serving.returncode == 0, errors
        finally:
            serving.kill()
    site.await_state(b'"state":"running"')
    assert site.ask({"numbers": [1]})["error"] == "the prediction failed: ValueError"
    answer = site.ask({"numbers": [0, 0], "id": "a"})
    assert (answer["prediction"], answer["model"]) == ([0, 0, 0], "fl/models/pumps_v0")


@pytest.mark.thorough
def test_an_enrolled_device_switches_versions_and_reboots_alone(roost, make_broker, tmp_path):
    state, device, url = StateDir.at(tmp_path / "state"), tmp_path / "pi", make_broker().url
    listen = ("--listen", f"127.0.0.1:{free_port(others=2)}", "--host", "127.0.0.1")
    at, collect = (
        ("--state", state.root),
        ("data", "collect", "--dir", device, "--dataset", "pumps"),
    )

    def run(*args):
        result = roost(*args)
        assert result.code == 0, result
        return result

    def send_labeled():
        for n in range(100):
            local.publish("pumps/labeled", b'{"heat": %d, "state": %d}' % (n % 7, n % 2))

    def probe():
        local.publish("pumps/readings", b'{"heat": 1}')
        return local.next(0.2)

    def ask(id_):
        local.publish("pumps/readings", b'{"heat": 1, "id": %d}' % id_)
        reply = json.loads(
            local.await_message(lambda m: b'"id"' in m.payload, DEADLINE_S, "lost").payload
        )
        assert reply["id"] == id_
        return reply["model"]

    with BrokerConnection.connect(url) as local:
        local.subscribe("pumps/predictions")
        with up(state, "--proplets", 0, "--port", free_port(), *listen):
            invitation = run("device", "invite", "--json", "pi", *at).json[0]["line"]
            run("device", "join", invitation, "--dir", device)
            with proplet(device / "proplet.env") as process:
                topics = ("--read", "pumps/#", "--publish", "pumps/#")
                run("data", "local-broker", url, *topics, "--dir", device)
                run(*collect, "pumps/labeled", "--label", "state", "--interval", 0.2)
                send_labeled()
                wait_until(lambda: "pumps" in run("device", "list", "--json", *at).out)
                run("experiment", "start", "--id", "e", "--dataset", "pumps", "--rounds", 1, *at)
                connect(state=state.root).models.serve("pumps")
                run("model", "promote", 0, "--model", "pumps", *at)
                wait_until(probe)
                with start("model", "promote", 1, "--model", "pumps", *at) as promotion:
                    assert "fl/models/pumps_v1" in map(ask, range(50_000))
                    promotion.communicate()
                run("model", "serve", "pumps", "--on", "pi", "--monitor", 0, *at)
                process.kill()
        send_labeled()
        with supervised_proplet(device / "proplet.env"):
            wait_until(probe)
            assert ask(-1) == "fl/models/pumps_v1"
            wait_until(lambda: "200 stored, 0 pending" in run(*collect).out)


@pytest.mark.thorough
def test_the_guides_declaration_is_followed_and_its_edits_are_checked(site):
    """TABLE-050, TABLE-052."""
    guide = (GUIDES / "training/sensor-feeds.md").read_text()
    declaration = re.findall(r"```json\n(.*?)```", guide, re.DOTALL)[0]
    file = next(site.state.root.rglob("local-broker.toml")).with_name("office.mapping.json")
    collect = ("data", "collect", "--dataset", "office", *DEVICE)

    def status():
        return site.run(*collect, "--json").json[0]

    def send(n):
        site.local.publish("office/lux", b"%d" % n)
        site.local.publish("tele/desk/SENSOR", b'{"SCD40": {"CarbonDioxide": %d}}' % (400 + n))
        sample = json.loads(site.local.await_message(bool, DEADLINE_S, "no sample").payload)
        label = {"id": sample.pop("id"), "state": ("empty", "busy")[n % 2]}
        site.local.publish("office/notes", json.dumps(label).encode())
        return sample

    file.write_text(declaration.replace("hold_s", "hold"))
    assert "did you mean 'hold_s'" in site.roost(*collect, "--state", site.state.root).err
    file.write_text(declaration)
    site.local.subscribe("office/readings")
    assert "input light: office/lux (number, held for 3600 s)" in site.run(*collect).out
    expected = {"co2": 429, "light": 29, "door": None, "missing_inputs": ["door"]}
    assert [*map(send, range(30))][-1] == expected
    site.run(*collect, "office/#", "--interval", 0.2)
    wait_until(lambda: status()["stored"] == 30)

    stored = file.read_text()
    file.write_text(stored.replace('"light": {', '"lux": {').replace("office/lux", "hall/lux"))
    assert "also has the input 'light'" in status()["problem"]
    file.write_text(stored.replace("3600", "60"))
    wait_until(lambda: status()["declaration"]["inputs"]["light"]["hold_s"] == 60)
    assert send(30)["light"] == 30
    wait_until(lambda: (status()["stored"], status()["problem"]) == (31, None))
    assert "no more samples are published" in site.run(*collect, "--stop").err
