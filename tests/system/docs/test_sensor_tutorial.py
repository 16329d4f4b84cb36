"""The sensor tutorial as printed, with a link that is cut before the crash."""

import json
from contextlib import ExitStack

import pytest

from tests.support.database_link import TcpRelay
from tests.support.ports import free_port
from tests.support.tutorial import Page, Tutorial
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.extra, pytest.mark.system, pytest.mark.slow]


class _Hall:
    def __init__(self, learner, stack):
        self.stack, self.home = stack, learner.home
        self.tls_port, port = free_port(others=2), free_port()
        ports = {"1883": str(port), "127.0.0.1": f"127.0.0.1:{self.tls_port} --port {port}"}
        self.tutorial = stack.enter_context(Tutorial(Page("sensor-service.md"), learner, ports))
        learner.run("mkdir meter workloads")
        for file in self.tutorial.page.files:
            self.tutorial.save(file)
        stack.enter_context(self.tutorial.running("server", "round start"))
        self.log = stack.enter_context(self.tutorial.running("watch", ""))

    def on(self, device):
        self.tutorial.replacements["press"] = device
        return self.tutorial

    def start(self, device):
        self.stack.enter_context(self.on(device).running_jobs("start"))

    def reports(self, device):
        lines = (line.partition(" ") for line in self.log.read_text().split("\n")[:-1])
        return [json.loads(payload) for topic, _, payload in lines if topic == f"totals/{device}"]

    def wait_for(self, device, **fields):
        wait_until(
            lambda: list(self.reports(device)),
            f"{device} reports {fields}",
            accept=lambda reports: any(fields.items() <= r.items() for r in reports),
        )

    def saved_report(self):
        [file] = self.home.glob("press/state/programs/homes/*/*/state.json")
        return json.loads(file.read_text())["report"]

    def wait_until_spooled(self, report):
        files = [path for path in self.home.glob("press/state/spool*/*") if path.is_file()]
        wait_until(lambda: any(b'"report": %d,' % report in f.read_bytes() for f in files))


def test_fleet_converges_with_its_totals_and_spooled_lines(learner):
    with ExitStack() as stack:
        hall = _Hall(learner, stack)
        link = stack.enter_context(TcpRelay(hall.tls_port))
        hall.on("press").run("enroll", "sensor")
        learner.run(f"echo ROOST_BROKER=mqtts://127.0.0.1:{link.port} >> press/proplet.env")
        hall.start("press")
        hall.wait_for("press", report=1)
        hall.on("press").run("reading", "reading")
        hall.on("lathe").run("enroll")
        hall.start("lathe")
        hall.wait_for("lathe", report=1)
        hall.on("lathe").run("reading")
        hall.wait_for("lathe", wh=40)

        hall.tutorial.edit("tariff", "workloads/meter.toml")
        hall.tutorial.run("update")
        hall.wait_for("press", wh=80, tariff="winter")
        hall.wait_for("lathe", wh=40, tariff="winter")

        link.is_partitioned = True
        spooled = hall.saved_report() + 3
        hall.wait_until_spooled(spooled)
        hall.on("press").run("crash")
        assert hall.reports("press")[-1]["report"] < spooled
        link.is_partitioned, last = False, hall.saved_report()
        hall.start("press")
        hall.wait_for("press", report=last + 2)
        hall.on("press").run("reading")
        hall.wait_for("press", wh=120, tariff="winter")
        numbers = list(dict.fromkeys(report["report"] for report in hall.reports("press")))
        assert numbers == sorted(numbers)
        assert numbers[:spooled] == list(range(1, spooled + 1))

        # A clean shutdown stops the service, and the next start resumes it.
        learner.run("kill $(cat press.pid); tail -s 0.1 --pid $(cat press.pid) -f /dev/null")
        last = hall.saved_report()
        hall.start("press")
        hall.wait_for("press", report=last)
        hall.wait_for("press", report=last + 1, wh=120)
        _check_changed_topics(hall, learner)
        learner.run("roost device remove lathe")
        wait_until((hall.home / "lathe/state/login-rejected").exists)


def _check_changed_topics(hall, learner):
    """The earlier topics outlast a rollback, but not a completed update (BROKER-018)."""
    edit, acl = (
        "sed -i '{}' workloads/meter.toml; roost workload reload",
        hall.home / ".roost/broker/acl",
    )
    learner.run(edit.format("s,/wh,/kwh,; s,totals/,totals/new/,; s,TARIFF,TYPO,"), code=1)
    assert all(topic in acl.read_text() for topic in ("meters/+/wh", "totals/press"))
    learner.run(edit.format("s,TYPO,TARIFF,"))
    assert "meters/+/wh" not in acl.read_text()
    assert "totals/press" in acl.read_text()
    learner.run("roost workload reload")
    assert "totals/press" not in acl.read_text()
