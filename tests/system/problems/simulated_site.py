"""A site whose faults are cheap to cause, and the displays that must report them.

The servers are wired as in production, and connect to a real Mosquitto with the generated ACL. The
cores of the manager and the coordinator run in their simulated worlds, and no clock runs by itself.
"""

import json
import random
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from types import SimpleNamespace
from unittest.mock import Mock

from pydantic import TypeAdapter
from roost.chassis.alerts.dispatcher import AlertDispatcher
from roost.chassis.core import Started
from roost.chassis.effects import Publish
from roost.chassis.heartbeats import HeartbeatSender
from roost.chassis.host_problems import HostProblemMonitor
from roost.chassis.log_level import LogLevelController
from roost.chassis.metrics import Metrics
from roost.chassis.mqtt.session import Session
from roost.chassis.problems import gauge
from roost.chassis.problems.records import OPEN_PROBLEMS, OpenProblems
from roost.chassis.problems.reporting_core import ProblemReportingCore
from roost.chassis.service import ServiceContext
from roost.chassis.transfer.fetcher import RetainedFetcher
from roost.client.mqtt.connection import BrokerConnection, broker_settings
from roost.client.state.read_model import SOURCE_TOPICS, ReadModel
from roost.coordinator import __main__ as coordinator
from roost.coordinator.core.effects import SendAlert
from roost.coordinator.settings import CoordinatorSettings
from roost.dashboard.core.overview import build_overview
from roost.doctor import service_health
from roost.manager.adapters import wiring as manager
from roost.manager.core.effects import Alert
from roost.manager.core.handle import ManagerCore
from roost.manager.settings import ManagerSettings
from roost.model_server import __main__ as model_server
from roost.model_server.settings import ModelServerSettings
from roost.protocol.round.messages import CoordinatorState
from roost.protocol.round.topics import COORDINATOR_STATE, MODEL_INDEX
from roost.protocol.task.topics import WORKLOADS_STATE
from roost.protocol.task.workloads import WorkloadsState
from roost.site.context import SiteContext
from roost.site.state_dir import StateDir
from roost.site.status import read_status
from roost.wire.redaction import topics_with_copies
from roost.wire.service_messages import HEARTBEAT_INTERVAL_S, LOG_LEVEL

from tests.coordinator.fleet import Fleet
from tests.manager.core.test_problems import _Site
from tests.manager.world import bindings_of
from tests.support.waiting import DEADLINE_S, wait_until

ROLES = {"operator": "operator/operator", "ana": "analyst/ana", "eye": None}
"""The users who read the status, each with the identity of their requests."""
WORKING, BROKEN = ("first", "second"), "broken"
"""The names of the alert channels."""
_ALERT_AFTER_S = 60
_PULSE_S = 0.02


class _Devices(_Site):
    """The manager's world, in which each device repeats the telemetry fields in `reports`."""

    reports: dict

    def telemetry(self, name):
        report = self.reports.get(name, {})
        self.receive(f"proplets/{name}/telemetry", report() if callable(report) else report)


class _RecordingCore(ProblemReportingCore):
    """A core that also hands its retained messages and its alerts to a server."""

    def __init__(self, core, server):
        super().__init__(core, server.parts.problems)
        self._server = server

    def handle(self, event, view):
        decision = super().handle(event, view)
        self._server.problems = decision.puts.get((OPEN_PROBLEMS, ""), self._server.problems)
        for effect in decision.effects:
            if isinstance(effect, Publish) and effect.retain:
                self._server.outbox[effect.topic] = effect
            elif isinstance(effect, Alert | SendAlert):
                self._server.parts.performers[type(effect)](effect)
        return decision


class _Server:
    """A service's connection and background components, which run only when they are called."""

    def __init__(self, name, settings, build, clock):
        self.name, self.is_frozen, self.write_error = name, False, None
        self.problems, self.outbox = OpenProblems(), {}
        self._settings, self._build, self._clock = settings, build, clock
        settings.state_dir.mkdir()
        self._create_process()

    def _create_process(self):
        settings, clock, rng = self._settings, self._clock, random.Random(1)
        self.session = Session(settings, self.name, rng=rng, clean=True)
        self.metrics = Metrics()
        state = SimpleNamespace(entities=self._read, retained_payloads=lambda _filter: ())
        context = ServiceContext(
            self.session, RetainedFetcher(self.session), self.metrics, clock, rng, Mock(), Mock(),
            threading.Event(), lambda: self.write_error, state=state,
            is_stop_requested=lambda: True, state_dir=settings.state_dir,
        )  # fmt: skip
        self.parts = self._build(settings, context)
        self.session.redacted_topics = topics_with_copies(self.parts.topics)
        self.session.subscribe("services/none/heartbeat", Mock())  # A round trip needs one.
        self.thaw()

    def restart(self, *, is_requested=False):
        """Replace the process after a crash or a requested stop. Only the state folder remains."""
        for sender in self.components(HeartbeatSender) if is_requested else ():
            sender.stop()
        self.session.stop()
        self._create_process()
        for sender in self.components(HeartbeatSender):
            sender.count_start()
        self.session.start()
        wait_until(lambda: self.session.connected, "connected")

    def _read(self, kind):
        body = TypeAdapter(OpenProblems).dump_json(self.problems)
        return [("", body)] if kind == OPEN_PROBLEMS else []

    def freeze(self):
        """Keep the connection, but neither answer nor publish, as after `kill -STOP`."""
        self.is_frozen = True
        self.session.unsubscribe(LOG_LEVEL.format(service=self.name))

    def thaw(self):
        """Answer pings, and run the components."""
        self.is_frozen = False
        LogLevelController(self.name, "info", self.session, self.metrics)

    def components(self, kind):
        """Return the running background components of a type."""
        return [p for p in self.parts.background if isinstance(p, kind) and not self.is_frozen]


@dataclass(frozen=True)
class Displays:
    """The number of problems by code on each display that has codes, and the other verdicts."""

    codes: dict[str, Counter]
    titles: set[str]
    doctor: set[str]
    is_healthy: set[bool]
    services: list[dict[str, str]]


class Site:
    """A manager, a coordinator and a model server, with the devices a and b."""

    def __init__(self, stack: ExitStack, url, folder, chats):
        self.at, self.url, self.folder, self.chats = 1_000_000.0, url, folder, chats
        chats.deliveries.clear()
        chats.refusals[BROKEN] = 500
        self.anyone = stack.enter_context(BrokerConnection.connect(url))
        stack.callback(self._clear_broker)
        self.certificate, self.backup = folder / "server.pem", folder / "roost-1.backup"
        self.backup.touch()
        self.servers = {server.name: server for server in self._create_servers()}
        for server in self.servers.values():
            server.session.start()
            stack.callback(lambda server=server: server.session.stop())
        self._people = {
            name: stack.enter_context(
                BrokerConnection.connect_as(
                    broker_settings(broker=url, username=name, requester=requester)
                )
            )
            for name, requester in ROLES.items()
        }
        wait_until(lambda: all(s.session.connected for s in self.servers.values()), "connected")
        for topic, state in (
            (WORKLOADS_STATE, WorkloadsState(bindings=())),
            (COORDINATOR_STATE, CoordinatorState()),
        ):
            self.anyone.publish(topic.template, state, retain=True, expiry_s=None)
        core = ManagerCore(alert_after_s=_ALERT_AFTER_S)
        self.manager = world = _Devices(_RecordingCore(core, self.servers["manager"]))
        world.reports = {}
        world.set_clock("2026-01-10T01:00:05+00:00")
        world.handle(Started(world.at))
        world.load(bindings_of())
        world.connect()
        runtimes = ["wasm", "program", "services", "streams", "streams-2"]
        world.add("ab", runtimes=runtimes, mounts=["train"])
        world.run(70)
        self.use_coordinator(Fleet()).connect_and_sync("a", "b")
        self.pass_time(6)

    def _create_servers(self):
        urls = json.dumps([self.chats.webhook_url(name) for name in (BROKEN, *WORKING)])
        alerts = {"alert_url": urls, "alert_after_min": _ALERT_AFTER_S / 60}
        watched = {
            "watched_certificates": str(self.certificate),
            "watched_backups": str(self.folder),
        }
        for name, settings, build, more in (
            ("manager", ManagerSettings, lambda s, c: manager.build(c, s, bindings_of()), watched),
            ("coordinator", CoordinatorSettings, coordinator.build, {}),
            ("model-server", ModelServerSettings, model_server.build, {}),
        ):
            own = {"broker": self.url, "username": name, "state_dir": self.folder / name}
            yield _Server(name, settings(**own, **alerts, **more), build, lambda: self.at)

    def use_coordinator(self, world):
        """Run the coordinator in a world, and return that world."""
        self.coordinator = world
        world.core = _RecordingCore(world.core, self.servers["coordinator"])
        return world

    def send_alert(self, name):
        """Queue an alert at a server."""
        (dispatcher,) = self.servers[name].components(AlertDispatcher)
        dispatcher.send("a note")

    def _clear_broker(self):
        for received in self.anyone.collect("#"):
            if not received.topic.startswith("replies/"):
                self.anyone.publish(received.topic, b"", retain=True)

    def _each(self, kind):
        return [part for server in self.servers.values() for part in server.components(kind)]

    def _synchronize(self):
        """Wait until the broker has each server's messages, and then until each has the others'."""
        for server in 2 * [*self.servers.values()]:
            assert server.session.round_trip(DEADLINE_S)

    def _send_heartbeats(self):
        for sender in self._each(HeartbeatSender):
            sender.send()

    def pass_time(self, seconds):
        """Advance the servers' clock, and run their periodic work. The worlds have own clocks."""
        for _ in range(int(seconds // (2 * HEARTBEAT_INTERVAL_S))):
            self.at += 2 * HEARTBEAT_INTERVAL_S
            self._run_servers()

    def _run_servers(self):
        self._send_heartbeats()
        self._synchronize()
        for monitor in self._each(HostProblemMonitor):
            monitor.check()
            monitor.send_alerts()
        for dispatcher in self._each(AlertDispatcher):
            for channel in dispatcher.channels:
                while dispatcher.attempt(channel):
                    pass

    def read_displays(self):
        """Publish the worlds' states, deliver the alerts, and read every display."""
        index = Publish(
            MODEL_INDEX.template, self.coordinator.current_index().encode(), retain=True
        )
        self.servers["model-server"].outbox[index.topic] = index
        for server in self.servers.values():
            for message in server.outbox.values():
                server.session.publish(replace(message, expiry_s=None))
            server.outbox.clear()
        self._run_servers()
        self._synchronize()
        with self._beating(), ThreadPoolExecutor() as pool:
            doctor = pool.submit(self._run_doctor)
            statuses = dict(zip(ROLES, pool.map(read_status, self._people.values()), strict=True))
            findings = doctor.result()
        codes = {
            name: Counter(problem.code for problem in status.problems.problems)
            for name, status in statuses.items()
        }
        return Displays(
            codes | {"dashboard": self._read_dashboard(), "gauge": self._read_gauges()},
            {problem.title for problem in statuses["operator"].problems.problems},
            findings,
            {status.is_healthy for status in statuses.values()},
            [dict(status.services) for status in statuses.values()],
        )

    @contextmanager
    def _beating(self):
        """Send heartbeats quickly while the clock stands still, so that no reader waits long."""
        done = threading.Event()

        def beat():
            while not done.wait(_PULSE_S):
                self._send_heartbeats()

        thread = threading.Thread(target=beat)
        thread.start()
        try:
            yield
        finally:
            done.set()
            thread.join()

    def _run_doctor(self):
        call = SiteContext(Mock(), StateDir.at(self.folder / "elsewhere"), self.url)
        return {f.what for f in service_health.check_services(call) if f.level != "ok"}

    def _read_dashboard(self):
        model = ReadModel()
        for received in self.anyone.collect(*(topic.filter for topic, _ in SOURCE_TOPICS)):
            model.apply(received, time.time())
        overview = build_overview(model, connected=True)
        shown = [alert for alert in overview.needs_a_hand if alert.code]
        assert {failure.what for failure in overview.failures} <= {alert.what for alert in shown}
        return Counter(alert.code for alert in shown)

    def _read_gauges(self):
        counts = Counter()
        for server in self.servers.values():
            for family in server.metrics.registry.collect():
                for sample in family.samples if family.name == gauge.NAME else ():
                    counts[sample.labels[gauge.LABEL]] += int(sample.value)
        return +counts
