"""A complete Roost on this machine: its processes, their settings and their supervision."""

from __future__ import annotations

import os
import shutil
import signal
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, cast

from roost.client.errors import UsageError
from roost.client.mqtt.broker_discovery import LocalInstance
from roost.client.mqtt.connection import broker_settings
from roost.client.projects.folder import is_project_folder
from roost.manager.binding_layers import BindingLayers
from roost.proplet.adapters.secure_sum.key_store import SumKeys
from roost.proplet.cgroup import cpu_count
from roost.proplet.runtimes.program.device_secret import (
    PUBLIC_SEEDS_VARIABLE,
    SECRET_FILE_NAME,
    load_secret,
)
from roost.protocol.task.topics import SUM_SERVER
from roost.site.acl import MANAGER
from roost.site.broker import BrokerLaunchPlan, plan_broker
from roost.site.broker_config.mosquitto import MOSQUITTO_ENV
from roost.site.broker_folder import BrokerFolder
from roost.site.device.machine_report import report_limitations
from roost.site.lockout import phones_use_https
from roost.site.reporting import Reporter
from roost.site.service_registry import always_started_services, service_names
from roost.site.settings import SiteSettings, local_connect_address, parse_listen_address
from roost.site.shared.membership import FILE_NAME as MEMBERSHIP_FILE
from roost.site.shared.membership import PASSPHRASE_VARIABLE
from roost.site.state_dir import StateDir
from roost.site.tls.certificate_renewal import certificate_files
from roost.site.workload_folders import (
    describe_binding_folders,
    find_workload_folders,
    startup_warnings,
)
from roost.supervisor import success_messages
from roost.supervisor.alert_options import ALERTING_SERVICES, with_site_name
from roost.supervisor.dashboard_port import (
    DASHBOARD,
    DashboardListener,
    dashboard_folder_env,
    open_dashboard_port,
)
from roost.supervisor.open_ports import (
    find_purpose,
    format_open_ports,
    list_listeners,
    list_open_ports,
    require_distinct_ports,
)
from roost.supervisor.phone_bridge import BRIDGE, FIRST_PHONE, bridge_ports, bridge_settings
from roost.supervisor.processes.child_process import ProcessSpec
from roost.supervisor.processes.forked_process import preload_modules
from roost.supervisor.processes.log_sink import LogSink
from roost.supervisor.processes.supervisor import Supervisor
from roost.supervisor.public_port import (
    PublicPort,
    configure_gateway,
    gateway_program,
    public_url_warning,
)
from roost.supervisor.remote_access import (
    RemoteAccessSetup,
    enable_remote_access,
    plan_cluster,
    plan_team_broker,
    set_up_cluster_access,
    set_up_team_access,
)
from roost.supervisor.site_options import SiteOptions
from roost.supervisor.startup_hints import (
    format_model_adoption_hints,
    format_next_steps,
    format_phone_status,
    format_project_next_step,
)
from roost.supervisor.upstream_link import UpstreamLink

if TYPE_CHECKING:
    from roost.supervisor.shared_site import SharedSite
    from roost.supervisor.startup import Startup

DEFAULT_PROPLETS = 3
DEFAULT_PORT = 1883
_NO_SETTINGS: Mapping[str, Any] = MappingProxyType({})


@dataclass(frozen=True)
class LocalRoost:
    """The configuration of a local Roost.

    Attributes:
        state: The state folder.
        proplets: The ids of the local proplets.
        port: The loopback port, if the broker is started locally.
        broker: `auto`, `embedded`, `mosquitto` or a URL.
        workloads: The folders of workload bindings.
        listen: The `ADDRESS[:PORT]` for remote devices, or None to accept none.
        hosts: The names by which remote devices reach this machine.
        phones: Whether to run the phone bridge.
        dashboard_port: The dashboard's port, `off`, or None for the default or next free port.
        upstream: The broker URL or invitation of another Roost whose rounds this one takes part
            in, `off`, or None to keep the previous choice.
        site: This site's name at the upstream Roost.
        backups: The folder for daily backups, or None for no backups.
        slow: The simulated slowdown factor of the last proplet, or None.
        alerts: The alert settings of the services that send alerts; empty to unset one.
        public: The options of the public URL, or None if the site has none.
        resets_hosts: Whether to replace hosts that were chosen earlier with this machine's.
        startup: The steps that follow a successful start, or None for none.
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
    slow: float | None = None
    alerts: Mapping[str, str] = field(default_factory=dict)
    public: PublicPort | None = None
    resets_hosts: bool = False
    startup: Startup | None = None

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
        """Build a local Roost's configuration; omitted options use the last run's or defaults.

        Args:
            state: The state folder.
            proplets: The number of proplets.
            port: The loopback port, if the broker is started locally.
            broker: `auto`, `embedded`, `mosquitto` or a URL.
            workloads: The folder of the user's workload bindings.
            no_builtin_workloads: Whether to leave out the built-in bindings.
            **others: Other attributes, passed through unchanged.

        Raises:
            UsageError: If the folder of workload bindings does not exist.
        """
        last = state.read_instance()
        count = proplets
        if count is None:
            default = 0 if _is_shared(broker, others.get("listen")) else DEFAULT_PROPLETS
            count = last.proplets if last else state.proplet_count() or default
        if port is None:
            port = last.port if last and last.kind != "external" else DEFAULT_PORT
        names = tuple(f"proplet-{n}" for n in range(1, count + 1))
        bindings = find_workload_folders(workloads, state, builtin=not no_builtin_workloads)
        return cls(state, names, port, broker, bindings, **others)

    def run(self, out: Reporter) -> int:
        """Run all processes until a signal stops them, and return the exit code.

        Raises:
            UsageError: If another instance is running on this state folder, or the state is not
                in the configured store.
            NoBroker: If no broker is available.
        """
        from roost.site.store.location import require_matching_store  # noqa: PLC0415 - a driver

        with self.state.locked():
            require_matching_store(self.state)
            upstream = UpstreamLink(self.state)
            shared = self._join_shared_site(out, upstream)
            roost = self if shared is None else replace(self, workloads=shared.workloads)
            return LocalRoost._start(roost, out, upstream, shared)

    @property
    def _has_cluster(self) -> bool:
        return self.state.site is None and BrokerFolder(self.state.broker).has_cluster

    def _join_shared_site(self, out: Reporter, upstream: UpstreamLink) -> SharedSite | None:
        """Join the site in PostgreSQL, or return None if this Roost can have no standby."""
        if self._has_cluster or not _is_shared(self.broker, self.listen):
            if (url := os.environ.get("ROOST_STORE_URL")) and self.state.site is None:
                from roost.site.shared.status import require_only_server  # noqa: PLC0415 - a driver

                require_only_server(url, self.state)
            if (membership := self.state.broker / MEMBERSHIP_FILE).exists():
                membership.unlink()
                out.note(f"{self.state.root} no longer shares its users with other machines")
            return None
        from roost.supervisor.shared_site import join_site  # noqa: PLC0415 - a driver

        if self.upstream != "off" and (self.upstream or upstream.name_and_broker()):
            raise UsageError("a site with a standby cannot join an upstream: use --upstream off")
        return join_site(
            out,
            self.state,
            broker=self.broker,
            listen=self.listen,
            hosts=self.hosts,
            workloads=self.workloads,
            proplets=self.proplets,
        )

    def _plan_broker(self, upstream: UpstreamLink) -> BrokerLaunchPlan:
        if self._has_cluster:
            is_linked = self.upstream != "off" and (self.upstream or upstream.name_and_broker())
            conflicts = {
                "--broker": self.broker != "auto",
                "--listen": self.listen,
                "--host": self.hosts,
                "--phones": self.phones,
                "--upstream": is_linked,
            }
            return plan_cluster(self.state.broker, conflicts)
        if self.state.site is None:
            return plan_broker(self.broker, self.port, self.state, proplets=self.proplets)
        return plan_team_broker(self.state.broker)

    def _start(self, out: Reporter, upstream: UpstreamLink, shared: SharedSite | None) -> int:
        used_https = phones_use_https(self.state)  # Before the broker's configuration changes.
        plan = self._plan_broker(upstream) if shared is None else shared.plan
        report_limitations(out, self.state.root, runs_programs=bool(self.proplets))
        upstream.configure(self.upstream, self.site)
        hosted = self._remote_access(plan) if shared is None else shared.access
        last = self.state.read_instance()
        ports = last.phone_ports if last is not None else {}
        bridge = self._bridge_settings(ports, secured=hosted is not None)
        ports = {**ports, **bridge_ports(bridge or {})}
        door = self._open_dashboard(plan, hosted, bridge)
        if hosted is not None and self.state.site is None:
            hosted = self._add_gateway(out, hosted, door, bridge)
        self.state.images.mkdir(exist_ok=True)
        self.state.write_instance(
            LocalInstance(
                os.getpid(),
                plan.url,
                plan.kind,
                plan.port,
                len(self.proplets),
                ports,
                None if door is None else door.url,
                list(self.workloads.paths),
                used_https if bridge is None else hosted is not None,
            )
        )
        out.result({"event": "starting", "broker": plan.url, "kind": plan.kind}, plan.description)
        if hosted is not None:
            out.result({"event": "listening", "url": hosted.url}, hosted.description)
        paths = self.workloads.paths
        out.result({"event": "workloads", "folders": paths}, describe_binding_folders(paths))
        for warning in startup_warnings(self.workloads):
            out.note(warning)
        extra_programs = list(hosted.programs) if hosted is not None else []
        if (uplink := upstream.program(plan.url)) is not None:
            extra_programs.append(replace(uplink[0], withheld=_storage_secrets()))
            out.result({"event": "upstream"}, uplink[1])
        if shared is not None:
            extra_programs.append(shared.follower)
        if self.backups is not None:
            extra_programs.append(_daily_backups(self.state, self.backups))
        return self._supervise(out, plan, hosted, extra_programs, bridge, door, shared)

    def _open_dashboard(
        self,
        plan: BrokerLaunchPlan,
        hosted: RemoteAccessSetup | None,
        bridge: Mapping[str, str] | None,
    ) -> DashboardListener | None:
        """Check that this Roost's ports differ, and open the dashboard on one that is left."""
        enrolls = hosted is not None and any(spec.name == "join" for spec in hosted.programs)
        site = BrokerFolder(self.state.broker).site() if enrolls else None
        listen = parse_listen_address(self.listen)[0] if self.listen else None
        listeners = list_listeners(plan, site, listen, self.public, bridge)
        require_distinct_ports(listeners)
        return open_dashboard_port(
            self.dashboard_port,
            is_public=self.public is not None,
            find_purpose=partial(find_purpose, listeners),
        )

    def _add_gateway(
        self,
        out: Reporter,
        hosted: RemoteAccessSetup,
        dashboard: DashboardListener | None,
        bridge: Mapping[str, str] | None,
    ) -> RemoteAccessSetup:
        """Store the site's public URL and add its gateway, or report that the URL was dropped."""
        folder, public = BrokerFolder(self.state.broker), self.public
        if (warning := public_url_warning(folder, public)) is not None:
            out.note(warning)
        if public is None:
            folder.set_public_url("")
            return hosted
        address = dashboard.public.getsockname() if dashboard and dashboard.public else None
        gateway = gateway_program(public, configure_gateway(public, folder, address, bridge))
        folder.set_public_url(public.url)
        return replace(
            hosted,
            description=f"{hosted.description}\n{public.description}",
            programs=[*hosted.programs, replace(gateway, withheld=_storage_secrets())],
        )

    def _bridge_settings(self, ports: Mapping[str, int], *, secured: bool) -> dict[str, str] | None:
        """Return the phone bridge's settings, with HTTPS if `secured`; None if it is disabled."""
        if not self.phones:
            return None
        folder = BrokerFolder(self.state.broker) if secured else None
        return bridge_settings(self.hosts, folder, datetime.now(UTC), ports, self.public)

    def _remote_access(self, plan: BrokerLaunchPlan) -> RemoteAccessSetup | None:
        """Set up the broker for remote devices or a team, or return None for loopback only."""
        states = {name: self.state.proplet(name) / "state" for name in self.proplets}
        if self.state.site is not None:
            return set_up_team_access(self.state.broker, self.workloads, states)
        if self._has_cluster:
            return set_up_cluster_access(self.state.broker, self.workloads, states)
        if self.listen is None:
            for folder in states.values():
                SumKeys(
                    folder / "sums"
                ).delete_certificate()  # No other device has a key certificate here.
            return None
        requested = SiteOptions(
            listen=self.listen,
            hosts=self.hosts,
            loopback_port=plan.port,
            prefix=broker_settings().topic_prefix,
            workloads=self.workloads.folder,
            builtin_workloads=str(self.workloads.builtin or ""),
            resets_hosts=self.resets_hosts,
        )
        return enable_remote_access(requested, plan, self.state.broker, states)

    def _supervise(
        self,
        out: Reporter,
        plan: BrokerLaunchPlan,
        hosted: RemoteAccessSetup | None,
        extra_programs: Sequence[ProcessSpec],
        bridge: Mapping[str, str] | None,
        listener: DashboardListener | None,
        shared: SharedSite | None,
    ) -> int:
        shutil.rmtree(self.state.blobs, ignore_errors=True)  # Left over from killed services.
        may_fork = plan.kind == "embedded"
        broker_spec = ProcessSpec("broker", plan.argv, MOSQUITTO_ENV, may_fork=may_fork)
        broker = broker_spec if plan.argv else None
        credentials = hosted.credentials if hosted is not None else {}
        services = build_process_specs(
            self.state, plan, self.proplets, self.workloads, credentials, bridge, listener
        )
        turned_off = tuple(name for name, value in self.alerts.items() if not value)
        services = [replace(spec, withheld=(*spec.withheld, *turned_off)) for spec in services]
        extra_env: dict[str, Mapping[str, str]] = dict(shared.settings if shared else {})
        alerts = with_site_name(self.state, self.alerts)
        for name in ALERTING_SERVICES:
            extra_env[name] = {**extra_env.get(name, {}), **alerts}
        files = certificate_files(BrokerFolder(self.state.broker).paths)
        watched = {"ROOST_WATCHED_CERTIFICATES": os.pathsep.join(map(str, files))} if hosted else {}
        if self.backups is not None:
            watched["ROOST_WATCHED_BACKUPS"] = str(self.backups.absolute())
        servers = service_names(always_started_services())
        watched["ROOST_WATCHED_SERVICES"] = ",".join(s.name for s in services if s.name in servers)
        extra_env[MANAGER] = {**extra_env[MANAGER], **watched}
        site = None
        if any(program.name == "join" for program in extra_programs):
            site = BrokerFolder(self.state.broker).site()
            join = {"ROOST_DESK_JOIN": f"{local_connect_address(site.listen)}:{site.join_port}"}
            extra_env["readiness"] = {**extra_env.get("readiness", {}), **join}
        detached = self.startup.console if self.startup else None
        if detached and (plan.argv or hosted is None):  # Otherwise, the ACL may forbid pings.
            pinged = ",".join(spec.name for spec in services if spec.name in service_names())
            extra_env["readiness"] = {**extra_env.get("readiness", {}), "ROOST_DESK_PING": pinged}
        if self.slow is not None and self.proplets:
            extra_env[self.proplets[-1]] = {"ROOST_SLOWDOWN": str(self.slow)}
        services = [
            replace(service, env={**service.env, **extra_env.get(service.name, {})}, may_fork=True)
            for service in services
        ]
        services += extra_programs
        preload_modules(module for service in services if (module := service.forked_module))
        names = (["broker"] if broker else []) + [p.name for p in services]
        address = plan.host, plan.port
        self._report_ports(out, plan, site, bridge, listener, services)
        if has_cluster := self._has_cluster:  # Logins need `join`: it starts first and stops last.
            assert site is not None
            broker, address = services.pop(names.index("join")), (site.listen, site.login_port)
        sink = LogSink(self.state.logs, None if out.as_json or detached else sys.stdout, names)
        sink.hides_routine_lines = sys.stdout.isatty()  # The summary replaces them, until it is up.

        def on_event(event: str, name: str, fields: dict[str, object]) -> None:
            if detached and event == "ended":
                detached.on_exit(name)
            out.result(
                {"event": event, "service": name, **fields}, _format_event(event, name, fields)
            )

        def on_report(_name: str, report: dict[str, object]) -> None:
            # Otherwise, Mosquitto's clients would need credentials.
            has_next_steps = (shared is None or hosted is None) and not has_cluster
            self._show_report(out, report, plan, listener, has_next_steps=has_next_steps)
            sink.hides_routine_lines = False

        stop_signal = Supervisor(
            broker, services, address, sink, on_event=on_event, on_report=on_report
        ).run()
        return 128 + signal.SIGINT if stop_signal == signal.SIGINT else 0  # as shells expect

    def _show_report(
        self,
        out: Reporter,
        report: dict[str, object],
        plan: BrokerLaunchPlan,
        listener: DashboardListener | None,
        *,
        has_next_steps: bool,
    ) -> None:
        """Print a report of one of the processes, and complete the start once it is ready."""
        startup = self.startup
        if report.get("event") == "role":
            out.result(report, _format_roles(report))
            return
        if report.get("event") == "phones":
            out.result(report, "\n" + format_phone_status(report, self.state))
            if startup:
                startup.finish()
            return
        if report.get("event") == "unadopted":
            out.result(
                report, "\n".join(["", *format_model_adoption_hints(report["models"], self.state)])
            )
            return
        if startup:
            startup.on_ready(cast("list[str]", report["missing"]))
        url = None if listener is None else listener.url
        public_url = self.public.url if self.public else None
        page = [] if listener is None else listener.access_hints(self.state, public_url)
        lines = [format_startup_message(report, plan.url, self.state), *page]
        problems = cast("list[str]", report.get("broker_problems", []))
        lines += [f"The broker loses data: {problem}." for problem in problems]
        if has_next_steps and is_project_folder(Path()):
            can_enroll = self.listen is not None
            lines += format_project_next_step(plan, report, self.state, can_enroll=can_enroll)
        elif has_next_steps:
            lines += format_next_steps(plan, report, self.state)
        out.result({"event": "ready", "dashboard": url, **report}, "\n" + "\n".join(lines))
        if startup and not self.phones:  # Otherwise, the phones' report follows.
            startup.finish()

    def _report_ports(
        self,
        out: Reporter,
        plan: BrokerLaunchPlan,
        site: SiteSettings | None,
        bridge: Mapping[str, str] | None,
        dashboard: DashboardListener | None,
        services: Sequence[ProcessSpec],
    ) -> None:
        listen = parse_listen_address(self.listen)[0] if self.listen else None
        ports = list_open_ports(plan, site, listen, self.public, bridge, dashboard, services)
        out.result({"event": "ports", "ports": ports}, format_open_ports(ports))


def _is_shared(broker: str, listen: str | None) -> bool:
    """Return whether a Roost with these options keeps its site in PostgreSQL, for a standby."""
    can_share = listen is not None or bool(os.environ.get("ROOST_BLOB_URL"))
    return can_share and "://" in broker and bool(os.environ.get("ROOST_STORE_URL"))


def _storage_secrets() -> tuple[str, ...]:
    """Return the variables that give access to the site's storage, which proplets must not have."""
    urls = {"ROOST_STORE_URL": "PG", "ROOST_BLOB_URL": "AWS_"}
    prefixes = tuple(prefix for url, prefix in urls.items() if os.environ.get(url))
    return (*urls, PASSPHRASE_VARIABLE, *(name for name in os.environ if name.startswith(prefixes)))


def _daily_backups(state: StateDir, folder: Path) -> ProcessSpec:
    """Return the specification of the process that backs up the state folder once a day."""
    options = ("--keep", "14", "--every", "24", "--state", str(state.root))
    argv = (sys.executable, "-m", "roost.cli", "backup", str(folder.absolute()), *options)
    return ProcessSpec("backup", argv)


def build_process_specs(
    state: StateDir,
    plan: BrokerLaunchPlan,
    proplets: Sequence[str],
    workloads: BindingLayers,
    credentials: Mapping[str, Mapping[str, str]] = _NO_SETTINGS,
    bridge: Mapping[str, str] | None = None,
    listener: DashboardListener | None = None,
) -> list[ProcessSpec]:
    """Return the specification (command and settings) of each process of a local Roost.

    Args:
        state: The state folder.
        plan: The broker.
        proplets: The ids of the local proplets.
        workloads: The folders of workload bindings.
        credentials: User name and password settings by service, if the broker requires them.
        bridge: The phone bridge's settings, or None for no bridge.
        listener: The dashboard's port, or None for no dashboard.
    """
    services = [service.name for service in always_started_services()]
    services.remove(SUM_SERVER)  # It goes last: metrics scrapers rely on the others' ports.
    health = _health_ports([*services, *proplets, BRIDGE, SUM_SERVER])
    factory = _SpecFactory(_common_settings(state, plan, workloads), credentials, health)
    result = [
        factory.service(service.name, service.module, state.service(service.name))
        for service in always_started_services()
        if service.name != DASHBOARD
    ]
    if listener is not None:
        site_env = {"ROOST_DASHBOARD_SITE": str(state.broker)} if credentials else {}
        settings = {**listener.settings, **dashboard_folder_env(state, proplets), **site_env}
        dashboard = factory.service(
            DASHBOARD, "roost.dashboard", state.service(DASHBOARD), settings
        )
        result.append(replace(dashboard, inherits=listener.descriptors))
    seeds = _prepare_seeds(state, proplets)
    for number, name in enumerate(proplets, start=1):
        env = _proplet_settings(state, name, number, len(proplets)) | seeds
        proplet = factory.service(name, "roost.proplet", state.proplet(name) / "state", env)
        result.append(replace(proplet, withheld=_storage_secrets()))
    if bridge is not None:
        result.append(factory.service(BRIDGE, "roost.ios_bridge", state.service(BRIDGE), bridge))
    awaited = _readiness_settings(state, proplets, phones=bridge is not None)
    argv = (sys.executable, "-m", "roost.supervisor.readiness")
    env = {**factory.common, **credentials.get("readiness", {}), **awaited}
    return [*result, ProcessSpec("readiness", argv, env, reports=True)]


def _common_settings(
    state: StateDir, plan: BrokerLaunchPlan, workloads: BindingLayers
) -> dict[str, str]:
    """Return the settings shared by all services."""
    common = {
        "ROOST_BROKER": plan.url,
        "ROOST_WORKLOADS": str(workloads.folder),
        # The same folder twice means no built-in bindings, whatever the environment has.
        "ROOST_BUILTIN_WORKLOADS": str(workloads.builtin or workloads.folder),
        "ROOST_BLOBS_DIR": os.environ.get("ROOST_BLOBS_DIR") or str(state.blobs),
    }
    if state.site is not None and (url := os.environ.get("ROOST_STORE_URL")):
        from roost.site.store.location import site_store_url  # noqa: PLC0415 - a driver

        common["ROOST_STORE_URL"] = site_store_url(state, url)
    if plan.kind != "external":  # Its queues hold the replies to any burst of starts.
        common["ROOST_START_WINDOW"] = os.environ.get("ROOST_START_WINDOW") or "0"
    if plan.kind == "external" and (user := os.environ.get("ROOST_USERNAME")):
        # Every client, including the manager's forwarder, connects as the user's one account.
        common["ROOST_FORWARDER_USERNAME"] = os.environ.get("ROOST_FORWARDER_USERNAME") or user
    return common


@dataclass(frozen=True)
class _SpecFactory:
    """A factory for the `ProcessSpec` of each service.

    Attributes:
        common: The settings shared by all services.
        credentials: User name and password settings, by service.
        health: The port of /metrics, by service.
    """

    common: Mapping[str, str]
    credentials: Mapping[str, Mapping[str, str]]
    health: Mapping[str, int]

    def service(
        self, name: str, module: str, folder: Path, settings: Mapping[str, str] = _NO_SETTINGS
    ) -> ProcessSpec:
        """Create a service's state folder and return the specification of its process."""
        folder.mkdir(parents=True, exist_ok=True)
        env = {**self.common, **self.credentials.get(name, {}), "ROOST_STATE_DIR": str(folder)}
        env |= {"ROOST_HTTP_PORT": str(self.health[name])} if name in self.health else {}
        return ProcessSpec(name, (sys.executable, "-m", module), {**env, **settings})


def _prepare_seeds(state: StateDir, proplets: Sequence[str]) -> dict[str, str]:
    """Give the local proplets one secret, and return the setting that selects their seeds.

    With different secrets, they would take their shards from different random splits of the data.
    """
    secret = None
    for name in proplets:
        with suppress(OSError):  # The proplet reports it when a program needs the secret.
            secret = load_secret(state.proplet(name) / "state" / SECRET_FILE_NAME, secret)
    default = "false" if UpstreamLink(state).name_and_broker() else "true"
    return {PUBLIC_SEEDS_VARIABLE: os.environ.get(PUBLIC_SEEDS_VARIABLE) or default}


def _proplet_settings(state: StateDir, name: str, number: int, total: int) -> dict[str, str]:
    data = state.proplet(name) / "data"
    data.mkdir(parents=True, exist_ok=True)
    # Oversubscribed threads that wait for each other run about ten times slower.
    threads = max(1, cpu_count() // total)
    compiled = os.environ.get("ROOST_COMPILED_DIR") or os.environ.get("ROOST_IMAGES_DIR")
    return {
        "ROOST_PROPLET_ID": name,
        "ROOST_BUILT_IN": "true",
        "ROOST_TRUST_SITE": "true",
        "ROOST_DATA_DIR": str(data),
        "ROOST_COMPILED_DIR": compiled or str(state.compiled),
        "ROOST_PROGRAMS": f"{state.programs_of(name)}:{state.programs}",
        "ROOST_THREADS": os.environ.get("ROOST_THREADS", str(threads)),
        # The proplets share one machine's data, so each gets a shard.
        **({"ROOST_SHARD": f"{number}/{total}"} if total > 1 else {}),
    }


def _health_ports(names: Sequence[str]) -> dict[str, int]:
    """Assign consecutive /metrics ports from ROOST_HTTP_PORT, or none if it is not set."""
    value = os.environ.get("ROOST_HTTP_PORT", "")
    first = int(value) if value.isdecimal() else 0  # The services report an invalid value.
    return {name: first + n for n, name in enumerate(names)} if first else {}


def _readiness_settings(
    state: StateDir, proplets: Sequence[str], *, phones: bool
) -> dict[str, str]:
    """Return the settings for `roost.supervisor.readiness`."""
    settings = {"ROOST_DESK_IMAGES": str(state.images), "ROOST_DESK_PROPLETS": ",".join(proplets)}
    phone = {"ROOST_DESK_PHONE": FIRST_PHONE, "ROOST_DESK_SITE": str(state.broker)}
    return {**settings, **phone} if phones else settings


def _format_event(event: str, name: str, fields: dict[str, object]) -> str | None:
    if event == "ended":
        code = fields["code"]
        cause = (
            f"was killed by signal {-code}"
            if isinstance(code, int) and code < 0
            else f"exited with {code}"
        )
        return f"{name} {cause}; restarting it in {fields['restart_in_s']} s"
    return "\nstopping …" if event == "stopping" else None


def _format_roles(report: Mapping[str, Any]) -> str:
    parts = {"active here": report["active"], "standing by for": report["standby"]}
    return "; ".join(f"{label}: {', '.join(names)}" for label, names in parts.items() if names)


def _format_proplet_count(proplets: object) -> str:
    number = len(proplets) if isinstance(proplets, list) else 0
    return f"{number} proplet{'' if number == 1 else 's'}"


def format_startup_message(status: Mapping[str, object], url: str, state: StateDir) -> str:
    """Return the startup message, listing any services that are not running yet."""
    missing, proplets = status.get("missing"), _format_proplet_count(status["proplets"])
    if isinstance(missing, list) and missing:
        return (
            f"Roost has started with {proplets} on {url}, state in {state.root}.\n"
            f"Not running yet: {', '.join(map(str, missing))}; {state.logs} has their logs"
        )
    return success_messages.UP(proplets=proplets, url=url, folder=state.root)
