"""Checks for the Roost that commands connect to: its broker and services."""

import os
from collections.abc import Collection, Iterator, Mapping
from datetime import UTC, datetime, timedelta

from roost.client.errors import NoBroker, RoostError, UsageError
from roost.client.mqtt.connection import BrokerConnection, broker_settings, decode_received
from roost.client.state.queries import fetch_problems, load_snapshot, model_index
from roost.doctor import (
    disk_space,
    log_parser,
    service_logs,
    site_checks,
    standby,
    success_messages,
)
from roost.doctor.broker import is_reachable
from roost.doctor.denied_topics import check_denied_topics
from roost.doctor.device_permissions import probe_device_permissions
from roost.doctor.finding import (
    PROBLEM,
    WARNING,
    Finding,
    fault_finding,
    modified_at,
    passed_finding,
)
from roost.doctor.missing_consent import check_fleet_consent
from roost.doctor.models_and_backups import check_broker_retention
from roost.doctor.open_problems import show_problems
from roost.doctor.suspended_processes import check_process_suspended
from roost.protocol.round.messages import CoordinatorState
from roost.protocol.round.topics import COORDINATOR_STATE
from roost.protocol.task.topics import WORKLOADS_STATE
from roost.protocol.task.workloads import WorkloadsState
from roost.site import service_status
from roost.site.broker import parse_broker_url
from roost.site.broker.external_broker_checks import ping_services
from roost.site.broker.feature_probe import FEATURES, find_missing_features
from roost.site.broker_folder import BrokerFolder
from roost.site.context import SiteContext
from roost.site.local_broker_url import ForeignBrokerError
from roost.site.lockout import find_lockout
from roost.site.ports import PortOwner, find_port_owner
from roost.site.state_dir import SERVICES, StateDir, lock_holder_pid
from roost.site.supervision import (
    Compose,
    RoostUp,
    Supervisor,
    Systemd,
    find_overlooked_site,
    find_supervisor,
    restart_site_advice,
)
from roost.site.workload_folders import missing_round_binding_warning
from roost.wire.refusal import UNSUPPORTED_RELEASE
from roost.wire.service_messages import LogLevelNow

# Services start one after another, which takes a while on a busy machine.
_STARTS_WITHIN = timedelta(minutes=1)
# The time that a service may take to reconnect after a broker outage.
_CONNECTS_WITHIN = timedelta(minutes=5)
_DEFINITE = (service_status.RUNNING, service_status.DOWN)


def check_services(call: SiteContext) -> Iterator[Finding]:
    """Connect to the broker, then check it, the services behind it and the whole site."""
    pid, supervisor = call.state.running_pid(), find_supervisor(call.state)
    if (other := _find_intended_site(call)) is not None:
        yield other
        return
    status = f"is running with pid {pid}" if pid is not None else "is not running"
    if not isinstance(supervisor, RoostUp):
        status = f"is supervised by {supervisor.name}"
    yield passed_finding(
        "instance", success_messages.INSTANCE, folder=call.state.root, about=status
    )
    if pid is not None and call.broker is None and call.state.read_instance() is None:
        yield _missing_instance_file(call.state, pid)
        return  # The default port may belong to another broker.
    if isinstance(supervisor, Compose) and not (call.broker or os.environ.get("ROOST_BROKER")):
        command = "docker compose run --rm set-up roost doctor"
        yield Finding(
            "broker", WARNING, f"not checked: this container has no login; run `{command}`"
        )
        return  # The site's loopback port is in the broker's container.
    stopped = call.state.stopped_services() if pid is not None else []
    elsewhere = standby.services_active_elsewhere(call.state) if stopped else set()
    not_running = [name for name in stopped if name not in elsewhere]
    yield from (explain_service_not_running(call.state, name) for name in not_running)
    if isinstance(supervisor, Systemd):
        not_running = supervisor.stopped_services()
        yield from (_stopped_unit(supervisor, name) for name in not_running)
    yield from _check_through_broker(call, supervisor, not_running)


def _check_through_broker(
    call: SiteContext, supervisor: Supervisor, not_running: Collection[str]
) -> Iterator[Finding]:
    """Check the broker and the site behind it, except the services that are known to be stopped."""
    pid, url = call.state.running_pid(), ""
    try:
        url = call.broker_url
        yield from _port_holder_finding(url)
        with call.connect() as connection:
            yield passed_finding("broker", success_messages.BROKER, url=url)
            yield from _check_broker_features(url, is_external=not _was_own_broker(call.state, url))
            manager = connection.retained(WORKLOADS_STATE.template)
            coordinator = connection.retained(COORDINATOR_STATE.template)
            index = model_index(connection)
            snapshot = load_snapshot(connection, *site_checks.KINDS)
            problems = fetch_problems(connection)
            published = {"manager": manager, "coordinator": coordinator, "model-server": index}
            replies = _ping(
                connection, {name for name, payload in published.items() if payload is not None}
            )
            verdicts = service_status.check_services(connection) if replies is None else {}
            # A broker without users has no ACL, and the files of Roost's own are checked directly.
            has_own_acl = call.broker is None and BrokerFolder(call.state.broker).exists
            is_probed = broker_settings(broker=url).username is not None and not has_own_acl
            exposure = probe_device_permissions(connection, snapshot) if is_probed else []
    except RoostError as error:
        if "broker" not in not_running or isinstance(error, ForeignBrokerError):
            yield explain_unreachable_broker(call.state, url, error)
        return
    if pid is None and not any(published.values()) and _was_own_broker(call.state, url):
        yield _foreign_broker(url)
        return
    responding = {reply.service for reply in replies or ()}
    responding |= {name for name, verdict in verdicts.items() if verdict == service_status.RUNNING}
    state = decode_received(WORKLOADS_STATE, manager, WorkloadsState)
    coordinator_state = decode_received(COORDINATOR_STATE, coordinator, CoordinatorState)
    for name, payload in published.items():
        if name not in not_running:  # Those were reported above.
            is_known = replies is not None or verdicts.get(name) in _DEFINITE
            running = responding if is_known else None
            yield check_unresponsive_service(call.state, name, running) or _service_status(
                supervisor, name, running, has_published=payload is not None
            )
    yield from check_denied_topics(replies or ())
    yield from exposure
    if state is not None:
        yield from _check_workloads(state)
    yield from check_broker_retention(index)
    yield from _last_rejections(
        {
            "manager": state.last_refusal if state else None,
            "coordinator": coordinator_state.last_refusal if coordinator_state else None,
            "model server": index.refusals[-1].reason if index and index.refusals else None,
        }
    )
    local = call.state.proplet_names()
    yield from filter(None, (_suspended_proplet(call.state, name) for name in local))
    yield from show_problems(problems, snapshot)
    yield from check_fleet_consent(snapshot, local)
    yield from site_checks.check_site(snapshot)


def _find_intended_site(call: SiteContext) -> Finding | None:
    """Report a command that names no site, on a machine whose site systemd runs elsewhere."""
    if (site := find_overlooked_site(call.state, call.broker)) is None:
        return None
    return fault_finding(
        "this shell",
        f"uses the state folder {call.state.root}, but systemd runs the site in {site.root}",
        f"Run `export ROOST_STATE={site.root}` as root, and repeat this command",
    )


def _stopped_unit(systemd: Systemd, name: str) -> Finding:
    """Report a service whose unit is enabled, but not running."""
    lines = systemd.read_log(name)
    entries = log_parser.parse_log(lines)
    was_stopped = bool(entries) and entries[-1].event == log_parser.STOPPED
    why = None if was_stopped else log_parser.last_logged_reason(lines)
    return fault_finding(
        name,
        "is not running",
        ". ".join(
            filter(
                None, (service_logs.suggest_remedy(why or "", ""), _restart_advice(systemd, name))
            )
        ),
        since=entries[-1].at if entries else None,
        why=why,
    )


def _restart_advice(supervisor: Compose | Systemd, name: str) -> str:
    return (
        f"Run `{supervisor.restart_command(name)}`; `{supervisor.log_command(name)}` shows its log"
    )


def _missing_instance_file(state: StateDir, pid: int) -> Finding:
    return fault_finding(
        "instance",
        "has lost the file that commands use to find it",
        f"Stop it with `kill {pid}`, then rerun `roost up{state.option}` with the same options to "
        "rewrite the file",
        since=modified_at(state.instance_file),
        why=f"{state.instance_file} is missing or damaged",
    )


def explain_unreachable_broker(state: StateDir, url: str, error: RoostError) -> Finding:
    """Explain why the connection to the broker failed."""
    instance = state.read_instance()
    pid = state.running_pid()
    is_local = instance is not None and instance.broker == url and pid is not None
    if is_local and (crash_loop := service_logs.check_broker_crash_loop(state)) is not None:
        return crash_loop
    has_valid_url = url and not isinstance(error, UsageError)
    if has_valid_url and (suspended := _suspended_broker(url)) is not None:
        return suspended
    supervisor = find_supervisor(state)
    is_down = has_valid_url and isinstance(error, NoBroker) and not is_reachable(url)
    if is_down and not isinstance(supervisor, RoostUp):
        advice = _restart_advice(supervisor, "broker")
        return fault_finding("broker", "is down", advice, why=f"nothing answers at {url}")
    is_foreign = isinstance(error, ForeignBrokerError)
    if is_foreign or pid is not None or not isinstance(error, NoBroker) or is_reachable(url):
        config = state.broker / "mosquitto.conf"
        hint = f". Was {config} edited? {restart_site_advice()} to rewrite it"
        is_own = is_local and instance and instance.kind != "external"
        is_skew = error.details.get("code") == UNSUPPORTED_RELEASE.code
        return Finding("broker", PROBLEM, str(error) + (hint if is_own and not is_skew else ""))
    if instance is None or instance.broker != url:
        return Finding("broker", WARNING, str(error))
    lockout = find_lockout(state)
    remedy = f"Start it with `{lockout.command if lockout else f'roost up{state.option}'}`"
    if instance.kind == "external":
        remedy = f"Start that broker, then run `roost up{state.option} --broker {url}`"
    return fault_finding(
        "broker",
        "is down",
        remedy,
        since=disk_space.last_written_at(state.logs),
        why=f"nothing answers at {url}, and no `roost up` runs on {state.root}",
    )


def explain_service_not_running(state: StateDir, name: str) -> Finding:
    """Report a service of a running `roost up` that is still starting or waiting to restart."""
    log, started_at = state.logs / f"{name}.log", modified_at(state.root / "lock")
    folder = state.service(name) if name in SERVICES else state.proplet(name) / "state"
    has_run = (folder / "lock").exists() and modified_at(folder / "lock") >= started_at
    if not has_run and datetime.now(UTC) - started_at < _STARTS_WITHIN:
        return fault_finding(
            name, "is starting", "Check again in a minute", since=started_at, level=WARNING
        )
    lines = log_parser.read_log_lines(log)
    entries, why = (
        log_parser.parse_log(lines),
        log_parser.exit_reason(lines) if has_run else log_parser.last_logged_reason(lines),
    )
    hint = f"For the reason, run `{RoostUp(state).log_command(name)}`"
    return fault_finding(
        name,
        "is not running",
        service_logs.suggest_remedy(why or "", hint),
        since=entries[-1].at if entries else started_at,
        why=why,
    )


def _check_workloads(state: WorkloadsState) -> Iterator[Finding]:
    """Report workload bindings that the manager rejected, or the lack of one for rounds."""
    if state.refused:
        yield Finding("workloads", PROBLEM, state.refused)
    for service in state.services or ():
        if service.result == "refused":
            yield Finding(f"service {service.name}", PROBLEM, f"not applied: {service.message}")
    topics = {topic for binding in state.bindings for topic in binding.launches}
    if warning := missing_round_binding_warning(topics):
        yield Finding("workloads", WARNING, warning)


def _check_broker_features(url: str, *, is_external: bool) -> Iterator[Finding]:
    """Probe the broker for each MQTT feature that Roost needs."""
    try:
        missing = find_missing_features(broker_settings(broker=url), lists_many=is_external)
    except RoostError as error:
        yield Finding("broker features", WARNING, f"not checked: {error}")
        return
    for feature in missing:
        level = PROBLEM if feature.is_fatal or feature.loses_data else WARNING
        yield Finding("broker features", level, str(feature))
    if not missing:
        yield passed_finding(
            "broker features", success_messages.BROKER_FEATURES, features=", ".join(FEATURES)
        )


def _port_holder_finding(url: str) -> Iterator[Finding]:
    """Report which process holds the port of a local broker."""
    program = _local_port_holder(url)
    if program is not None:
        yield passed_finding(
            f"port {parse_broker_url(url)[2]}", success_messages.PORT, holder=program
        )


def _was_own_broker(state: StateDir, url: str) -> bool:
    """Return whether this state folder's `roost up` ran its own broker at the URL."""
    instance = state.read_instance()
    return instance is not None and instance.broker == url and instance.kind != "external"


def _foreign_broker(url: str) -> Finding:
    """Report a broker that responds, but that no Roost service has ever used."""
    port, process = parse_broker_url(url)[2], _local_port_holder(url)
    pid = process and process.pid
    stop = f"stop that program (`kill {pid}`), or " if pid else ""
    return fault_finding(
        "broker",
        "does not belong to this Roost",
        f"To run Roost here, {stop}use another port with `roost up --port`",
        why=f"port {port} is held by {process}" if process else f"no service ever used {url}",
    )


def _last_rejections(last: Mapping[str, str | None]) -> Iterator[Finding]:
    """Show the last request that each service rejected. This is information, not a fault."""
    for name, reason in last.items():
        if reason is not None:
            yield passed_finding(
                f"last refusal of the {name}", success_messages.LAST_REFUSAL, reason=reason
            )


def _ping(connection: BrokerConnection, known: set[str]) -> list[LogLevelNow] | None:
    """Return the replies of the known services, or None if this user may not query them."""
    try:
        return ping_services(connection, known)
    except RoostError:
        return None


def _suspended_proplet(state: StateDir, proplet: str) -> Finding | None:
    """Report a local proplet whose process is suspended."""
    pid = lock_holder_pid(state.proplet(proplet) / "state")
    return None if pid is None else check_process_suspended(f"proplet {proplet}", pid, [])


def _suspended_broker(url: str) -> Finding | None:
    """Report a local broker whose process is suspended."""
    program = _local_port_holder(url)
    return (
        None
        if program is None or program.pid is None
        else check_process_suspended("broker", program.pid, [])
    )


def _local_port_holder(url: str) -> PortOwner | None:
    """Return the process that holds a local broker's port; None if remote or unknown."""
    _, host, port = parse_broker_url(url)
    return find_port_owner(port) if host in ("127.0.0.1", "localhost") else None


def check_unresponsive_service(
    state: StateDir, name: str, running: set[str] | None
) -> Finding | None:
    """Report a local service that has a process but does not respond."""
    pid = lock_holder_pid(state.service(name))
    if pid is None or running is None or name in running:
        return None
    supervisor, log = find_supervisor(state), state.logs / f"{name}.log"
    entries = log_parser.parse_log(
        supervisor.read_log(name)
        if isinstance(supervisor, Systemd)
        else log_parser.read_log_lines(log)
    )
    what = name.replace("-", " ")
    if (suspended := check_process_suspended(what, pid, entries)) is not None:
        return suspended
    outage = [*log_parser.outage_events(entries)]
    if outage and datetime.now(UTC) - outage[0].at < _CONNECTS_WITHIN:
        return fault_finding(
            what,
            "has no connection to the broker",
            "It reconnects automatically; run `roost doctor` again in a few minutes",
            since=outage[0].at,
            why=outage[-1].why,
            level=WARNING,
        )
    if not isinstance(supervisor, RoostUp):
        return fault_finding(what, "is not responding", _restart_advice(supervisor, name))
    return fault_finding(
        what,
        "is not responding",
        f"Stop it with `kill {pid}`, and it restarts automatically",
        why=f"process {pid} exists; its log is {log}",
    )


def _service_status(
    supervisor: Supervisor, service: str, running: set[str] | None, *, has_published: bool
) -> Finding:
    """Report whether a service is running. Its retained state alone does not prove that."""
    name = service.replace("-", " ")
    advice = None if isinstance(supervisor, RoostUp) else _restart_advice(supervisor, service)
    if not has_published:
        cause = "has never published its state to this broker"
        return fault_finding(name, cause, advice) if advice else Finding(name, PROBLEM, cause)
    if running is None:
        message = "has published its state, but only an operator may check whether it is running"
        return Finding(name, WARNING, message)
    if service not in running and advice:
        return fault_finding(name, "is not responding", advice)
    if service not in running:
        command = supervisor.restart_command(service)
        return Finding(name, PROBLEM, f"is not responding; start it (`{command}`), or read its log")
    return passed_finding(name, success_messages.SERVICE)
