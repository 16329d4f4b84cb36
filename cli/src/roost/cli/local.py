"""A whole Roost on this machine: which processes, with which settings, and how it is run."""

from __future__ import annotations

import os
import shutil
import signal
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from types import MappingProxyType
from typing import Any

from roost.cli import success
from roost.cli.broker import BrokerPlan, plan_broker
from roost.cli.children import Program
from roost.cli.dashboard import DASHBOARD, Door, folders, open_door
from roost.cli.errors import INTERRUPTED, OK
from roost.cli.forked import load
from roost.cli.hosting import Hosted, broker_of_team, host, host_team, why_closed
from roost.cli.logs import LogSink
from roost.cli.output import Output
from roost.cli.phone_bridge import BRIDGE, FIRST_PHONE, bridge_settings, ports_of
from roost.cli.planning import Wishes
from roost.cli.state import StateDir
from roost.cli.supervisor import Supervisor
from roost.cli.upstream.settings import Upstream
from roost.cli.welcome import first_steps, phones_text, unadopted_lines
from roost.cli.workloads import describe, find_workloads, startup_warnings
from roost.client.connection import broker_settings
from roost.client.finding import Instance
from roost.manager.binding_layers import BindingLayers
from roost.proplet.adapters.sum_keys import SumKeys
from roost.proplet.cgroup import processors
from roost.protocol.task.topics import SUM_SERVER
from roost.site.acl import MANAGER
from roost.site.folder import BrokerFolder
from roost.site.services import always_started

DEFAULT_PROPLETS = 3
DEFAULT_PORT = 1883
_NO_SETTINGS: Mapping[str, Any] = MappingProxyType({})


@dataclass(frozen=True)
class LocalRoost:
    """What to run.

    Attributes:
        state: the folder for everything that is written.
        proplets: their ids.
        port: loopback port of a broker of our own.
        broker: `auto`, `embedded`, `mosquitto` or a URL.
        workloads: folders of workload bindings.
        listen: `ADDRESS[:PORT]` where devices of other machines reach the broker; None: nowhere.
        hosts: what they call this machine.
        phones: whether to run the bridge for phones, too.
        dashboard_port: port of the dashboard, or `off`; None: the usual one, or one that is free.
        upstream: another Roost in whose rounds this one takes part, by its broker's URL or an
            invitation, or `off`; None: as before.
        site: the name of this site there.
        forked: whether services are copies of this process, which start sooner.
        slow: how many times slower the last proplet plays to be; None: not at all.
        alerts: the manager's settings about whom it tells of boards that are away.
    """

    state: StateDir
    proplets: tuple[str, ...]
    port: int
    broker: str
    workloads: BindingLayers
    listen: str | None = None
    hosts: tuple[str, ...] = ()
    phones: bool = False
    dashboard_port: str | None = None
    upstream: str | None = None
    site: str | None = None
    backups: Path | None = None
    forked: bool = False
    slow: float | None = None
    alerts: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def plan(
        cls,
        state: StateDir,
        *,
        proplets: int | None = None,
        port: int | None = None,
        broker: str = "auto",
        workloads: str | None = None,
        no_builtin_workloads: bool = False,
        **others: Any,
    ) -> LocalRoost:
        """Fill in options that were not given from the state folder's last instance, else defaults.

        Args:
            state: the folder for everything that is written.
            proplets: how many.
            port: loopback port of a broker of our own.
            broker: `auto`, `embedded`, `mosquitto` or a URL.
            workloads: folder of the user's workload bindings.
            no_builtin_workloads: whether to leave out the built-in bindings.
            **others: further attributes, as they are.

        Raises:
            UsageProblem: there is no folder of workload bindings.
        """
        last = state.read_instance()
        number = proplets
        if number is None:
            number = last.proplets if last else state.proplet_count() or DEFAULT_PROPLETS
        if port is None:
            port = last.port if last and last.kind != "external" else DEFAULT_PORT
        names = tuple(f"proplet-{n}" for n in range(1, number + 1))
        found = find_workloads(workloads, state, builtin=not no_builtin_workloads)
        return cls(state, names, port, broker, found, **others)

    def run(self, out: Output) -> int:
        """Run everything until a signal comes.

        Raises:
            UsageProblem: another instance runs on this state folder.
            NoBroker: there is no broker to be had.
        """
        with self.state.locked():
            if self.state.site is None:
                plan = plan_broker(self.broker, self.port, self.state, proplets=self.proplets)
            else:
                plan = broker_of_team(self.state.broker)
            upstream = Upstream(self.state)
            upstream.choose(self.upstream, self.site)
            hosted = self._host(plan)
            last = self.state.read_instance()
            ports = last.phone_ports if last is not None else {}
            bridge = self._bridge(ports, secured=hosted is not None)
            ports = {**ports, **ports_of(bridge or {})}
            door = open_door(self.dashboard_port)
            self.state.images.mkdir(exist_ok=True)
            self.state.write_instance(
                Instance(
                    os.getpid(),
                    plan.url,
                    plan.kind,
                    plan.port,
                    len(self.proplets),
                    ports,
                    None if door is None else door.url,
                    list(self.workloads.paths),
                )
            )
            out.result({"event": "starting", "broker": plan.url, "kind": plan.kind}, plan.about)
            if hosted is not None:
                out.result({"event": "listening", "url": hosted.url}, hosted.about)
            elif plan.kind != "external" and (closed := why_closed(self.state.broker)) is not None:
                out.note(closed)
            paths = self.workloads.paths
            out.result({"event": "workloads", "folders": paths}, describe(paths))
            for warning in startup_warnings(self.workloads):
                out.note(warning)
            beside = list(hosted.programs) if hosted is not None else []
            if (found := upstream.program(plan.url)) is not None:
                beside.append(found[0])
                out.result({"event": "upstream"}, found[1])
            if self.backups is not None:
                beside.append(_daily_backups(self.state, self.backups))
            return self._supervise(out, plan, hosted, beside, bridge, door)

    def _bridge(self, ports: Mapping[str, int], *, secured: bool) -> dict[str, str] | None:
        """Settings of the bridge for phones, if asked for; with HTTPS if there is a certificate."""
        if not self.phones:
            return None
        folder = BrokerFolder(self.state.broker) if secured else None
        return bridge_settings(self.hosts, folder, datetime.now(UTC), ports)

    def _host(self, plan: BrokerPlan) -> Hosted | None:
        """Open the broker to devices of other machines, if asked for."""
        states = {name: self.state.proplet(name) / "state" for name in self.proplets}
        if self.state.site is not None:
            return host_team(self.state.broker, self.workloads, states)
        if self.listen is None:
            for each in states.values():
                SumKeys(each / "sums").drop()  # here nobody else has a card
            return None
        wishes = Wishes(
            listen=self.listen,
            hosts=self.hosts,
            loopback_port=plan.port,
            prefix=broker_settings().topic_prefix,
            workloads=self.workloads.folder,
            builtin_workloads=str(self.workloads.builtin or ""),
        )
        return host(wishes, plan, self.state.broker, states)

    def _supervise(
        self,
        out: Output,
        plan: BrokerPlan,
        hosted: Hosted | None,
        beside: Sequence[Program],
        bridge: Mapping[str, str] | None,
        door: Door | None,
    ) -> int:
        shutil.rmtree(self.state.blobs, ignore_errors=True)  # what killed services left
        broker = Program("broker", plan.argv) if plan.argv else None
        credentials = hosted.credentials if hosted is not None else {}
        services = programs(
            self.state, plan, self.proplets, self.workloads, credentials, bridge, door
        )
        more = {MANAGER: self.alerts}
        if self.slow is not None and self.proplets:
            more[self.proplets[-1]] = {"ROOST_SLOWDOWN": str(self.slow)}
        services = [replace(each, env={**each.env, **more.get(each.name, {})}) for each in services]
        if self.forked and sys.platform == "linux":  # the libraries of macOS do not survive a fork
            services = [replace(each, module=each.argv[-1]) for each in services]
            load({each.argv[-1]: None for each in services})
        services += beside
        names = (["broker"] if broker else []) + [p.name for p in services]
        sink = LogSink(self.state.logs, None if out.as_json else sys.stdout, names)

        def on_event(event: str, name: str, fields: dict[str, object]) -> None:
            out.result({"event": event, "service": name, **fields}, _say(event, name, fields))

        def on_report(_name: str, found: dict[str, object]) -> None:
            if found.get("event") == "phones":
                out.result(found, "\n" + phones_text(found, self.state))
                return
            if found.get("event") == "unadopted":
                out.result(found, "\n".join(["", *unadopted_lines(found["models"], self.state)]))
                return
            url = None if door is None else door.url
            page = [] if door is None else door.lines(self.state)
            lines = [up_text(found, plan.url, self.state), *page]
            lines += first_steps(plan, found, self.state)
            out.result({"event": "ready", "dashboard": url, **found}, "\n" + "\n".join(lines))

        ended_by = Supervisor(
            broker, services, (plan.host, plan.port), sink, on_event=on_event, on_report=on_report
        ).run()
        return INTERRUPTED if ended_by == signal.SIGINT else OK


def _daily_backups(state: StateDir, folder: Path) -> Program:
    """What backs the state up once a day."""
    how = ("--keep", "14", "--every", "24", "--state", str(state.root))
    argv = (sys.executable, "-m", "roost.cli", "backup", str(folder.absolute()), *how)
    return Program("backup", argv)


def programs(
    state: StateDir,
    plan: BrokerPlan,
    proplets: Sequence[str],
    workloads: BindingLayers,
    credentials: Mapping[str, Mapping[str, str]] = _NO_SETTINGS,
    bridge: Mapping[str, str] | None = None,
    door: Door | None = None,
) -> list[Program]:
    """The services of a local Roost, each with its settings.

    Args:
        state: the folder for everything that is written.
        plan: the broker.
        proplets: ids of the proplets.
        workloads: folders of workload bindings.
        credentials: settings with user name and password, by service, where the broker wants them.
        bridge: settings of the bridge for phones, if there shall be one.
        door: where browsers reach the dashboard, if there shall be one.
    """
    services = [each.name for each in always_started()]
    services.remove(SUM_SERVER)  # last, since what reads metrics knows the others' ports
    health = _health_ports([*services, *proplets, BRIDGE, SUM_SERVER])
    make = _Maker(_common(state, plan, workloads), credentials, health)
    found = [
        make.service(each.name, each.module, state.service(each.name))
        for each in always_started()
        if each.name != DASHBOARD
    ]
    if door is not None:
        rights = {"ROOST_DASHBOARD_SITE": str(state.broker)} if credentials else {}
        settings = {**door.settings, **folders(state, proplets), **rights}
        one = make.service(DASHBOARD, "roost.dashboard", state.service(DASHBOARD), settings)
        found.append(replace(one, inherits=(door.listening.fileno(),)))
    for number, name in enumerate(proplets, start=1):
        mine = _proplet_settings(state, name, number, len(proplets))
        found.append(make.service(name, "roost.proplet", state.proplet(name) / "state", mine))
    if bridge is not None:
        found.append(make.service(BRIDGE, "roost.ios_bridge", state.service(BRIDGE), bridge))
    awaited = _awaited(state, proplets, phones=bridge is not None)
    argv = (sys.executable, "-m", "roost.cli.readiness")
    return [*found, Program("readiness", argv, {**make.common, **awaited}, reports=True)]


def _common(state: StateDir, plan: BrokerPlan, workloads: BindingLayers) -> dict[str, str]:
    """What is set for all."""
    common = {
        "ROOST_BROKER": plan.url,
        "ROOST_WORKLOADS": str(workloads.folder),
        # The same folder twice means no built-in bindings, whatever the environment has.
        "ROOST_BUILTIN_WORKLOADS": str(workloads.builtin or workloads.folder),
        "ROOST_BLOBS_DIR": os.environ.get("ROOST_BLOBS_DIR") or str(state.blobs),
    }
    if plan.kind == "external" and (user := os.environ.get("ROOST_USERNAME")):
        # All connect as the one user that the person has there, the manager's forwarder as well.
        common["ROOST_FORWARDER_USERNAME"] = os.environ.get("ROOST_FORWARDER_USERNAME") or user
    return common


@dataclass(frozen=True)
class _Maker:
    """Makes programs of services.

    Attributes:
        common: settings of all.
        credentials: those with user name and password, by service.
        health: ports of /metrics, by service.
    """

    common: Mapping[str, str]
    credentials: Mapping[str, Mapping[str, str]]
    health: Mapping[str, int]

    def service(
        self, name: str, module: str, folder: Path, settings: Mapping[str, str] = _NO_SETTINGS
    ) -> Program:
        """Return one, and make its folder."""
        folder.mkdir(parents=True, exist_ok=True)
        mine = {**self.common, **self.credentials.get(name, {}), "ROOST_STATE_DIR": str(folder)}
        mine |= {"ROOST_HTTP_PORT": str(self.health[name])} if name in self.health else {}
        return Program(name, (sys.executable, "-m", module), {**mine, **settings})


def _proplet_settings(state: StateDir, name: str, number: int, of: int) -> dict[str, str]:
    data = state.proplet(name) / "data"
    data.mkdir(parents=True, exist_ok=True)
    # Threads that wait for each other on a busy processor take ten times as long.
    threads = max(1, processors() // of)
    return {
        "ROOST_PROPLET_ID": name,
        "ROOST_DATA_DIR": str(data),
        "ROOST_PROGRAMS": f"{state.programs_of(name)}:{state.programs}",
        "ROOST_THREADS": os.environ.get("ROOST_THREADS", str(threads)),
        # They have one machine's data between them.
        **({"ROOST_SHARD": f"{number}/{of}"} if of > 1 else {}),
    }


def _health_ports(names: Sequence[str]) -> dict[str, int]:
    """Ports of /metrics: ROOST_HTTP_PORT for the first of these services, then the next ones."""
    said = os.environ.get("ROOST_HTTP_PORT", "")
    first = int(said) if said.isdecimal() else 0  # a service says what is wrong with another text
    return {name: first + n for n, name in enumerate(names)} if first else {}


def _awaited(state: StateDir, proplets: Sequence[str], *, phones: bool) -> dict[str, str]:
    """Settings of `roost.cli.readiness`."""
    settings = {"ROOST_DESK_IMAGES": str(state.images), "ROOST_DESK_PROPLETS": ",".join(proplets)}
    phone = {"ROOST_DESK_PHONE": FIRST_PHONE, "ROOST_DESK_SITE": str(state.broker)}
    return {**settings, **phone} if phones else settings


def _say(event: str, name: str, fields: dict[str, object]) -> str | None:
    if event == "ended":
        code = fields["code"]
        how = (
            f"was ended by signal {-code}"
            if isinstance(code, int) and code < 0
            else f"exited with {code}"
        )
        return f"{name} {how}; restarting it in {fields['restart_in_s']} s"
    return "\nstopping …" if event == "stopping" else None


def _count(proplets: object) -> str:
    number = len(proplets) if isinstance(proplets, list) else 0
    return f"{number} proplet{'' if number == 1 else 's'}"


def up_text(found: Mapping[str, object], url: str, state: StateDir) -> str:
    """Say that everything runs, or what does not."""
    missing, proplets = found.get("missing"), _count(found["proplets"])
    if isinstance(missing, list) and missing:
        return (
            f"Roost has started with {proplets} on {url}, state in {state.root}.\n"
            f"Not running yet: {', '.join(map(str, missing))}; {state.logs} has their logs"
        )
    return success.UP(proplets=proplets, url=url, folder=state.root)
