"""Faults at a running site: every display reports each one, and every display clears it."""

import subprocess
import threading
from contextlib import ExitStack, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import httpx
import pytest
from prometheus_client.parser import text_string_to_metric_families
from roost.client import connect
from roost.client.mqtt.connection import BrokerConnection
from roost.protocol.phone.messages import BridgeCard, BridgeStatus, PhonesState
from roost.protocol.phone.topics import CARD, PHONES
from roost.site.state_dir import StateDir

from tests.support.certificates import write_certificate
from tests.support.cli import up
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = [pytest.mark.system, pytest.mark.thorough]
FRUIT = Path(__file__).parents[3] / "examples/fruit/attic.csv"
EXPECTED = {
    "service crasher": "service_crashing",
    "service refused": "service_not_started",
    "service answers": "service_errors",
    "schedule job": "schedule_failing",
    "experiment nightly": "rounds_failing",
    "experiment lonely": "experiment_waiting",
    "certificate server.pem": "certificate_expiring",
    "phone bridge": "bridge_down",
    "server disk": "disk_full",
}


@contextmanager
def webhook():
    texts = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            texts.append(self.rfile.read(int(self.headers["Content-Length"])).decode())
            self.send_response(200)
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}", texts
        server.shutdown()


class _Site:
    """A site with two devices, whose manager has a small disk."""

    def __init__(self, stack, folder, roost, monkeypatch):
        self.roost, self.state = roost, StateDir.at(folder / "state")
        self.port, *_ = (free_port(3) for _ in range(3))  # Each process takes the next port.
        self.certificate, self.disk = folder / "server.pem", self.state.service("manager")
        self.disk.mkdir(parents=True)
        mount = ["mount", "-t", "tmpfs", "-o", "size=32m", "tmpfs", str(self.disk)]
        if subprocess.run(mount, capture_output=True, check=False).returncode:
            pytest.skip("SKIPPED LOUDLY: only root may mount a small disk")
        stack.callback(subprocess.run, ["umount", "--lazy", str(self.disk)], check=True)
        monkeypatch.setenv("ROOST_HTTP_PORT", str(self.port))
        monkeypatch.setenv("ROOST_WATCHED_CERTIFICATES", str(self.certificate))
        url, self.alerts = stack.enter_context(webhook())
        options = "--proplets", 2, "--port", free_port(), "--dashboard-port", 0
        ready = stack.enter_context(
            up(self.state, *options, "--alert-url", url, "--alert-after", 1)
        )
        self.dashboard = ready["dashboard"]
        broker = self.state.read_instance().broker
        self.connection = stack.enter_context(BrokerConnection.connect(broker))

    def run(self, command, *program, code=0):
        words = command.split() if isinstance(command, str) else command
        result = self.roost(*words, "--state", self.state.root, *program)
        assert code in (None, result.code), result.out + result.err
        return result

    def allow(self, name, script):
        self.run(f"program allow {name}", "--", "sh", "-c", script)

    def set_bridge(self, status):
        phone = {"device": "ann", "presence": "asleep", "readiness": "paused", "why": "battery"}
        phones = PhonesState.model_validate({"phones": [phone]}, strict=False)
        for topic, message in ((PHONES, phones), (CARD, BridgeCard(status=status, boot_id="b"))):
            self.connection.publish(topic.template, message, retain=True, expiry_s=None)

    def await_alerts(self, titles, *, are_cleared, reading):
        """Send readings until the webhook has received an alert about each subject."""

        def find_missing():
            if missing := [title for title in titles if not self.count(title, are_cleared)]:
                self.connection.publish("sensors/a", reading)
                self.connection.next(1.0)
            return missing

        wait_until(
            find_missing,
            "no alert is missing",
            accept=lambda missing: not missing,
            details=lambda: self.run("status", code=None).out,
            deadline_s=2 * DEADLINE_S,
            max_pause_s=0,
        )

    def count(self, title, is_cleared):
        return sum(t.startswith(title) and ("no longer" in t) == is_cleared for t in self.alerts)

    def assert_displayed(self, expected):
        status = self.run("status --json", code=int(bool(expected))).json[0]
        assert {f"{p['kind']} {p['subject']}": p["code"] for p in status["problems"]} == expected
        assert set(status["services"].values()) == {"running"}
        listed = connect(state=self.state.root).problems().problems
        assert {problem.title: problem.code for problem in listed} == expected
        findings = {finding["what"] for finding in self.run("doctor --json", code=None).json}
        now = httpx.get(f"{self.dashboard}/api/v1/now", timeout=DEADLINE_S).json()
        shown = {" ".join(alert["what"].lower().split()[:2]) for alert in now["needs_a_hand"]}
        assert findings & EXPECTED.keys() == shown & EXPECTED.keys() == expected.keys()
        pages = (httpx.get(f"http://127.0.0.1:{self.port + n}/metrics").text for n in (0, 1))
        assert {
            sample.labels["code"]
            for page in pages
            for family in text_string_to_metric_families(page)
            for sample in family.samples
            if family.name == "roost_problems" and sample.value
        } == set(expected.values())


def cause_faults(site):
    write_certificate(site.certificate, 5)
    site.set_bridge(BridgeStatus.OFFLINE)
    site.allow("flaky", "exit 3")
    site.allow("echo", "cat")
    site.allow("idle", "sleep 3600")
    service = "--restart always --on proplet-1 --detach"
    site.run(f"task run program:flaky --id crasher {service}")
    site.run(f"task run program:echo --id answers --read sensors/a --publish out/a {service}")
    site.run(f"task run program:absent --id refused {service}", code=1)
    site.run(["schedule", "add", "job", "* * * * *", "program:flaky", "--on", "proplet-2"])
    for device in ("proplet-1", "proplet-2"):
        site.run(f"data import {FRUIT} --label kind --dataset fruit --on {device}")
    too_slow = '--round-time 0.1 --hyperparams {"epochs":10000,"batch_size":1}'
    for name, options in (("nightly", too_slow), ("lonely", "--at-least 3 --within 60")):
        start = f"experiment start --dataset fruit --model {name} --id {name} --rounds 50"
        site.run([*start.split(), *options.split(), "--at", "* * * * *", "--detach"])


def test_every_display_reports_and_clears_each_fault(tmp_path, roost, monkeypatch):
    """WIRE-100, WIRE-102, WIRE-104."""
    with ExitStack() as stack:
        site = _Site(stack, tmp_path, roost, monkeypatch)
        assert "problems    none" in site.run("status").out
        cause_faults(site)
        others = EXPECTED.keys() - {"server disk"}
        site.await_alerts(others, are_cleared=False, reading=b'{"error":"x"}')
        with suppress(OSError):
            (site.disk / "filler").write_bytes(bytes(32 * 2**20))
        site.await_alerts(EXPECTED, are_cleared=False, reading=b'{"error":"x"}')
        site.assert_displayed(EXPECTED)

        (site.disk / "filler").unlink()
        write_certificate(site.certificate, 300)
        site.set_bridge(BridgeStatus.ONLINE)
        site.allow("flaky", "sleep 1")
        site.run("task stop crasher")
        site.run("task run program:idle --id refused --restart always --on proplet-1 --detach")
        for name in ("nightly", "lonely"):
            site.run(f"experiment stop {name} --now")
        site.await_alerts(EXPECTED, are_cleared=True, reading=b"{}")
        site.assert_displayed({})
        assert {site.count(title, end) for title in EXPECTED for end in (False, True)} == {1}
    assert site.run("status", code=None).code != 0
