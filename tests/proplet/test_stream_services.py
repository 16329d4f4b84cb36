"""Stream services on a real proplet, with the site's broker behind a link that can be cut."""

import json
import re
import shlex
import shutil
import signal
import threading
import tomllib
from collections import Counter
from contextlib import ExitStack
from itertools import count

import psutil
import pytest
from roost.chassis.effects import Publish
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.proplet_requests import StopReason
from roost.protocol.task.topics import LOG, LOGGED
from roost.site.broker import plan_broker
from roost.site.state_dir import StateDir

from tests.proplet import guests, programs
from tests.proplet.test_system import Operator, PropletProcess
from tests.support.cli import roost  # noqa: F401 - fixture
from tests.support.ports import free_port, wait_open
from tests.support.processes import Process
from tests.support.tcp_gate import TcpGate
from tests.support.tutorial import Page
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = [pytest.mark.system, programs.sandboxed]
GUIDE = Page("../guides/tasks/local-broker.md")
COMMAND = GUIDE.code("sh")[0].removeprefix("roost ")
STREAM = tomllib.loads(re.search(r"(?m)^stream = .*", GUIDE.text)[0])["stream"]
# The padding exceeds a pipe's capacity, so the proplet has read the lines when `printed` appears.
SCRIPT = """
echo "state:$(cat ~/last 2>/dev/null)"
while read -r line; do case $line in
  crash) [ -e ~/crashed ] || { touch ~/crashed; exit 3; };;
  burst) [ -e ~/printed ] && continue; seq 2000; head -c 4000000 /dev/zero; touch ~/printed;;
  *) echo "$line" > ~/last; echo "$line" >&2; echo "$line";;
esac; done
"""
METER = """
import json, os, sys
if json.load(open(os.environ["ROOST_TASK"]))["env"]["VERSION"] == "broken":
    sys.exit("bad calibration table")
for line in sys.stdin:
    print(int(line), flush=True)
"""


class Site:
    """A proplet, the site's broker and a local broker, with a client on each broker."""

    def __init__(self, folder, stack, cli):
        self.folder, self.cli, self.attempt, ports = folder, cli, 0, []
        for name in ("site", "local"):
            plan = plan_broker("auto", free_port(), StateDir.at(folder / name))
            self.local_broker = stack.enter_context(Process(plan.argv))
            stack.callback(self.local_broker.kill)
            assert wait_open(plan.host, plan.port, DEADLINE_S)
            ports.append(plan.port)
        self.server, self.local, self.witness = (
            Operator(f"mqtt://127.0.0.1:{port}", f"client-{index}")
            for index, port in enumerate((*ports, ports[0]))
        )
        self.local.session.subscribe("valves/#", self.local._hear)
        self.witness.session.subscribe("#", self.witness._hear)
        for client in (self.server, self.local, self.witness):
            stack.callback(client.session.stop)
            assert client.session.wait_subscribed(DEADLINE_S)
        self.gate, self.local_port = TcpGate(ports[0]), ports[1]
        stack.callback(self.gate.stop)
        self.device = PropletProcess(folder, f"mqtt://127.0.0.1:{self.gate.port}")
        stack.callback(self.device.log.close)
        stack.callback(self.device.stop, signal.SIGKILL)
        cooling = programs.entry(folder, ["/bin/sh", "-c", SCRIPT])
        meter = programs.entry(folder, ["/usr/bin/python3", "-c", METER])
        programs.allow(folder / "data", cooling=cooling, meter=meter)
        self.server.presence(lambda presence: "cooling" in presence.programs)

    def declare(self, *options):
        """Run the guide's command with more options."""
        command = shlex.split(COMMAND.replace("1884", str(self.local_port)))
        result = self.cli(*command, "--file", self.folder / "data/mounts.toml", *options)
        assert result.code == 0, result.err
        if not options:
            GUIDE.check("declaration", result.out)

    def deploy(self, **changes):
        """Start the next version of the guide's service."""
        self.attempt += 1
        task = {"image": "program:cooling", "restart": "always", "stream": STREAM | changes}
        self.server.start("cooling", self.attempt, **task)

    def measure(self, reading):
        """Publish a reading on the local broker."""
        self.local.session.publish(Publish("sensors/a/temp", reading))

    def wait_report(self, text):
        """Wait for a report that contains a text."""
        self.server.until(lambda message: text.encode() in message.payload or None)

    def cut_link(self):
        """Disconnect the proplet from the site's broker."""
        self.gate.close()
        self.server.presence(lambda presence: presence.status is not PresenceStatus.ONLINE)


@pytest.fixture
def site(tmp_path, roost):  # noqa: F811
    with ExitStack() as stack:
        yield Site(tmp_path, stack, roost)


def test_local_readings_stay_on_the_device(site):
    """STREAM-020, STREAM-021, STREAM-022, STREAM-023."""
    site.deploy()
    site.wait_report("this device has no local broker")
    site.declare()
    site.deploy()
    assert site.local.output("valves/cooling").payload == b"state:"
    site.server.session.publish(Publish("proplets/p1/tasks/cooling/follow"))
    site.measure(b"secret-1")
    assert site.local.output("valves/cooling").payload == b"secret-1"
    site.measure(b"crash")
    site.wait_report("details withheld")
    site.cut_link()
    assert site.local.output("valves/cooling").payload == b"state:secret-1"
    site.measure(b"secret-2")
    assert site.local.output("valves/cooling").payload == b"secret-2"
    site.gate.open()

    site.deploy(to="out/leak")
    site.wait_report("may not publish to out/leak")
    site.deploy(topics=[], to="out/unrestricted")
    assert site.server.output("out/unrestricted").payload == b"state:"
    request = json.dumps({"request_id": "r", "task_id": "cooling"}).encode()
    site.server.session.publish(Publish(LOG.format(proplet_id="p1"), request))
    while True:
        message = site.witness.heard.get(timeout=DEADLINE_S)
        assert b"secret-" not in message.payload
        if LOGGED.match(message.topic):
            break

    site.declare("--export", "out/#")
    site.deploy(to="out/exported")
    assert site.server.output("out/exported").payload == b"state:secret-2"
    site.declare()
    site.wait_report("changed the local broker")
    site.wait_report("may not publish to out/exported")


@pytest.mark.thorough
def test_a_dead_local_broker_is_reported_without_an_update(site):
    """STREAM-028."""
    site.declare()
    site.deploy()
    site.local.output("valves/cooling")
    site.local_broker.kill()
    site.witness.until(lambda message: b"local_broker_down" in message.payload or None)
    site.deploy()
    site.wait_report("input_unavailable: cannot connect to the local broker")


def test_spool_survives_a_kill_during_an_outage_and_an_update(site):
    """STREAM-005."""
    site.declare("--export", "out/#")
    site.deploy(to="out/lines")
    site.server.output("out/lines")
    site.cut_link()
    site.measure(b"burst")
    wait_until(lambda: any(site.folder.glob("state/programs/*/_services/*/printed")))
    site.device.stop(signal.SIGKILL)
    site.deploy(to="out/lines")
    site.gate.open()
    site.device.start()
    site.server.until(lambda message: message.payload == b"1" or None)
    lines = [site.server.output("out/lines").payload for _ in range(1999)]
    assert lines == [b"%d" % number for number in range(2, 2001)]


@pytest.mark.thorough
def test_local_stream_starts_after_a_reboot_without_the_server(site):
    """STREAM-022."""
    site.declare()
    site.deploy()
    site.local.output("valves/cooling")
    site.measure(b"21")
    site.local.output("valves/cooling")
    site.cut_link()
    site.device.stop(signal.SIGKILL)
    site.device.start()
    site.local.until(lambda message: message.payload == b"state:21" or None)
    site.measure(b"22")
    answer = site.local.output("valves/cooling").payload
    if answer == b"21":  # Delivery is at least once.
        answer = site.local.output("valves/cooling").payload
    assert answer == b"22"


@pytest.mark.thorough
@pytest.mark.skipif(not shutil.which("mosquitto"), reason="mosquitto is not installed")
def test_meter_loses_no_pulse_in_an_update_a_rollback_and_kills(site):
    """STREAM-024, STREAM-025, STREAM-027."""
    site.declare("--reports")
    sent, counted, is_done = [], Counter(), threading.Event()

    def deploy(version):
        site.attempt += 1
        task = {"image": "program:meter", "restart": "always", "env": {"VERSION": version}}
        site.server.start("meter", site.attempt, stream=STREAM, **task)

    def send_pulses():
        for number in count():
            if is_done.wait(0.02):
                return
            sent.append(number)
            site.measure(b"%d" % number)

    def await_pulses(more=20):
        last = len(sent) - 1 + more
        while last not in counted:
            counted[int(site.local.output("valves/cooling").payload)] += 1

    deploy("1")
    site.server.report("meter", "running")
    sensor = threading.Thread(target=send_pulses, daemon=True)
    sensor.start()
    try:
        await_pulses()
        deploy("2")
        await_pulses(100)
        deploy("broken")
        site.wait_report("bad calibration table")
        deploy("2")
        await_pulses()
        for process in psutil.Process(site.device.process.pid).children(recursive=True):
            if process.cmdline()[:1] == ["/usr/bin/python3"] and METER in process.cmdline():
                process.kill()
        site.wait_report("ended by SIGKILL")
        await_pulses()
        site.device.stop(signal.SIGKILL)
        site.measure(b"not a number")
        site.device.start()
        await_pulses()
        site.wait_report('"dropped":1,"trouble":"the program stopped 3 times')
    finally:
        is_done.set()
        sensor.join()
    await_pulses(0)
    assert sorted(counted) == sent

    site.server.stop("meter", StopReason.CANCELLED, site.attempt)
    wait_until(lambda: not any(site.folder.glob("state/spool/sessions/*")))


@pytest.mark.thorough
def test_proplet_syncs_a_sidecars_dataset_before_a_task_mounts_it(site):
    """STREAM-041. The package has no such module, so the proplet logs the attempt."""
    (site.folder / "data/attic.sidecar.json").write_text('{"package": "roost.wire"}')
    image = site.device.image("count.wasm", guests.prints("x"))
    site.server.start("count", image=image, mounts=["attic"])
    site.server.report("count", "succeeded")
    assert "roost.wire.sync" in (site.folder / "log").read_text()
