"""The guide's service that follows a configuration file, on a site with permissions."""

import itertools
import json
import threading

import pytest
from roost.client.mqtt.connection import BrokerConnection
from roost.site.state_dir import StateDir

from tests.support.ports import free_port
from tests.support.tutorial import Page, Tutorial
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.extra, pytest.mark.system, pytest.mark.slow]
PROGRAM = """
import json, os, sys
limit = json.load(open(os.environ["ROOST_IN"] + "/limits.json"))["limit"]
for line in sys.stdin:
    print(json.dumps([int(line), limit]))
"""


def test_no_reading_is_lost_in_an_update_or_a_rollback(learner):
    """TASK-310, TASK-311, TASK-312, STREAM-013."""
    port = free_port()
    guide = Tutorial(Page("../guides/tasks/services.md"), learner, {"1883": str(port)})
    learner.run("mkdir workloads alarm; cat > alarm/alarm.py", stdin=PROGRAM)
    guide.save("workloads/alarm.toml")
    address = f"127.0.0.1:{free_port(others=2)}"
    up = f"ROOST_TELEMETRY_S=1 roost up --listen {address} --port {port} --proplets 1"
    watch = f"mosquitto_sub -p {port} -q 1 -v -t 'alarms/#' -t 'tasks/+/state'"
    with learner.running(up, "round start"), learner.running(watch, "awaiting_input") as log:

        def wait_for(text):
            wait_until(log.read_text, f"the log has {text!r}", accept=lambda seen: text in seen)

        def configure(content):
            (learner.home / "limits.json").write_text(content)
            guide.run("configure")

        learner.run("roost program allow alarm --folder alarm -- python3 alarm.py")
        configure('{"limit": 30}')
        wait_for('"running":1')
        numbers, done = itertools.count(), threading.Event()

        def send():
            broker = StateDir.at(learner.home / ".roost").read_instance().broker
            with BrokerConnection.connect(broker) as connection:
                while not done.wait(0.02):
                    connection.publish("sensors/proplet-1/temp", b"%d" % next(numbers))

        sensor = threading.Thread(target=send)
        sensor.start()
        try:
            wait_for(", 30]")
            configure("{")
            wait_for("rolled_back")
            configure('{"limit": 40}')
            wait_for(", 40]")
        finally:
            done.set()
            sensor.join()
        sent = next(numbers)
        wait_for(f"[{sent - 1}, 40]")
        lines = [line for line in log.read_text().splitlines() if line.startswith("alarms/")]
        answers = [json.loads(line.partition(" ")[2]) for line in lines]
        assert [number for number, _ in answers] == list(range(sent))
        assert [limit for limit, _ in itertools.groupby(row[1] for row in answers)] == [30, 40]
