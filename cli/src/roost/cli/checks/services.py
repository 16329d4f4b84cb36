"""The Roost that commands talk to: its broker, and the services behind that."""

import shlex
import time
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime, timedelta

from roost.cli import success
from roost.cli.broker import parse_url
from roost.cli.broker.external import ANSWER_S, answers, ask
from roost.cli.broker.features import FEATURES, find_lacks
from roost.cli.checks import logged, room, site, words
from roost.cli.checks.broker import is_there
from roost.cli.checks.finding import PROBLEM, WARNING, Finding, changed_at, fault, ok
from roost.cli.checks.process import stopped
from roost.cli.errors import CliError, NoBroker, UsageProblem
from roost.cli.options import Call
from roost.cli.ports import Holder, holder_of
from roost.cli.state import SERVICES, StateDir, holder
from roost.cli.workloads import outdated_warnings, rounds_warning, running_workloads
from roost.client.connection import Wire, broker_settings, read
from roost.client.errors import RoostError
from roost.client.read_model import Kind
from roost.client.retained import look, model_index
from roost.protocol.round.messages import CoordinatorState
from roost.protocol.round.topics import COORDINATOR_STATE, ROUND_EVALUATE, ROUND_START
from roost.protocol.task.topics import WORKLOADS_STATE
from roost.protocol.task.workloads import WorkloadsState

#: On a busy machine, one service after the other.
_STARTS_WITHIN = timedelta(minutes=1)
#: After the broker was away.
_CONNECTS_WITHIN = timedelta(minutes=5)


def who_answers(call: Call) -> Iterator[Finding]:
    """The broker that commands would talk to, and the services behind it."""
    pid = call.state.running_pid()
    about = f"runs with pid {pid}" if pid is not None else "is not running"
    yield ok("instance", success.INSTANCE, folder=call.state.root, about=about)
    if pid is not None and call.broker is None and call.state.read_instance() is None:
        yield _not_found(call.state, pid)
        return  # whoever answers at the usual port may be another broker
    resting = call.state.services_at_rest() if pid is not None else []
    yield from (at_rest(call.state, name) for name in resting)
    url = ""
    try:
        url = call.broker_url
        yield from _port(url)
        with call.wire() as wire:
            yield ok("broker", success.BROKER, url=url)
            yield from _features(url)
            manager = wire.retained(WORKLOADS_STATE.template)
            coordinator = wire.retained(COORDINATOR_STATE.template)
            index = model_index(wire)
            things = look(wire, *(each for each in Kind if each is not Kind.MODEL))
            told = {"manager": manager, "coordinator": coordinator, "model-server": index}
            running = _who_runs(wire, {name for name, said in told.items() if said is not None})
    except CliError as problem:
        yield unreachable(call.state, url, problem)
        return
    if pid is None and not any(told.values()) and _was_here(call.state, url):
        yield _not_of_roost(url)
        return
    state = read(WORKLOADS_STATE, manager, WorkloadsState)
    known = read(COORDINATOR_STATE, coordinator, CoordinatorState)
    for name, said in told.items():
        if name not in resting:  # else it was named
            yield hung(call.state, name, running) or _service(
                name, running, has_told=said is not None
            )
    if state is not None:
        yield from _workloads(state)
        if call.broker is None:
            yield from outdated_bindings(call.state)
    yield from _refusals(
        {
            "manager": state.last_refusal if state else None,
            "coordinator": known.last_refusal if known else None,
            "model server": index.refusals[-1].reason if index and index.refusals else None,
        }
    )
    still = {
        name: each for name in call.state.proplet_names() if (each := _still(call.state, name))
    }
    yield from still.values()
    yield from site.all_of(things, {*resting, *still}, time.time())


def _not_found(state: StateDir, pid: int) -> Finding:
    return fault(
        "instance",
        "has lost the file by which commands find it",
        f"`kill {pid}` ends it, and `roost up{state.option}` with the options of before writes "
        "that file again",
        since=changed_at(state.instance_file),
        why=f"{state.instance_file} is gone or damaged",
    )


def unreachable(state: StateDir, url: str, problem: CliError) -> Finding:
    """Why nobody could be asked."""
    instance = state.read_instance()
    pid = state.running_pid()
    is_here = instance is not None and instance.broker == url and pid is not None
    if is_here and (loop := logged.broker_ends(state)) is not None:
        return loop
    is_named = url and not isinstance(problem, UsageProblem)
    if is_named and (halted := _stopped_broker(url)) is not None:
        return halted
    if pid is not None or not isinstance(problem, NoBroker) or is_there(url):
        config = state.broker / "mosquitto.conf"
        anew = f". Was {config} changed? `roost up` writes it anew: end it, and start it again"
        return Finding("broker", PROBLEM, str(problem) + (anew if is_here else ""))
    if instance is None or instance.broker != url:
        return Finding("broker", WARNING, str(problem))
    cure = f"`roost up{state.option}` starts it"
    if instance.kind == "external":
        cure = f"Start that broker, then `roost up{state.option} --broker {url}`"
    return fault(
        "broker",
        "is away",
        cure,
        since=room.written_at(state.logs),
        why=f"nothing answers at {url}, and no `roost up` runs on {state.root}",
    )


def at_rest(state: StateDir, name: str) -> Finding:
    """A service of a running `roost up` that has not begun, or has ended and is to come back."""
    log, begun = state.logs / f"{name}.log", changed_at(state.root / "lock")
    own = state.service(name) if name in SERVICES else state.proplet(name) / "state"
    has_run = (own / "lock").exists() and changed_at(own / "lock") >= begun
    if not has_run and datetime.now(UTC) - begun < _STARTS_WITHIN:
        return fault(
            name, "is starting", "`roost doctor` again in a minute", since=begun, level=WARNING
        )
    lines = words.lines_of(log)
    said, why = words.read(lines), words.last_words(lines) if has_run else words.reason(lines)
    look = f"The last lines of {log} say why: `tail {shlex.quote(str(log))}`"
    return fault(
        name,
        "does not run",
        logged.cure(why or "", look),
        since=said[-1].at if said else begun,
        why=why,
    )


def _workloads(state: WorkloadsState) -> Iterator[Finding]:
    """Bindings that were refused, or that an update of Roost left as they were."""
    if state.refused:
        yield Finding("workloads", PROBLEM, state.refused)
    topics = {topic for binding in state.bindings for topic in binding.launches}
    if warning := rounds_warning(topics):
        yield Finding("workloads", WARNING, warning)
    if ROUND_START.template in topics and ROUND_EVALUATE.template not in topics:
        yield Finding(
            "workloads",
            WARNING,
            "the manager's federated-learning.toml is of an earlier release, and participants "
            "cannot measure models: copy today's there, then `roost workload reload`",
        )


def outdated_bindings(state: StateDir) -> Iterator[Finding]:
    """Report the bindings of the running `roost up` that were copied from an earlier release."""
    if (layers := running_workloads(state)) is not None:
        yield from (Finding("workloads", WARNING, text) for text in outdated_warnings(layers))


def _features(url: str) -> Iterator[Finding]:
    """What Roost needs of a broker, each thing used once."""
    try:
        lacks = find_lacks(broker_settings(broker=url))
    except CliError as problem:
        yield Finding("broker features", WARNING, f"not checked: {problem}")
        return
    for each in lacks:
        yield Finding("broker features", PROBLEM if each.stops else WARNING, str(each))
    if not lacks:
        yield ok("broker features", success.BROKER_FEATURES, features=", ".join(FEATURES))


def _port(url: str) -> Iterator[Finding]:
    """Who holds the port of a broker on this machine."""
    program = _on_port(url)
    if program is not None:
        yield ok(f"port {parse_url(url)[2]}", success.PORT, holder=program)


def _was_here(state: StateDir, url: str) -> bool:
    """Whether a `roost up` of this folder had a broker of its own at this address."""
    instance = state.read_instance()
    return instance is not None and instance.broker == url and instance.kind != "external"


def _not_of_roost(url: str) -> Finding:
    """What to do about a broker that answers, and at which no service of Roost ever was."""
    port, there = parse_url(url)[2], _on_port(url)
    pid = there and there.pid
    stop = f"end that program (`kill {pid}`), or " if pid else ""
    return fault(
        "broker",
        "is none of this Roost's",
        f"To run Roost here {stop}take another port: `roost up --port`",
        why=f"port {port} is held by {there}" if there else f"no service ever spoke at {url}",
    )


def _refusals(last: Mapping[str, str | None]) -> Iterator[Finding]:
    """What each service turned down last: nothing is wrong with it, but somebody may wonder."""
    for name, said in last.items():
        if said is not None:
            yield ok(f"last refusal of the {name}", success.LAST_REFUSAL, reason=said)


def _who_runs(wire: Wire, known: set[str]) -> set[str] | None:
    """Those of the known services that answer now; None if this user may not ask them."""
    try:
        ask(wire, known)
    except RoostError:
        return None
    found = answers(wire, time.monotonic() + ANSWER_S, known) if known else []
    return {each.service for each in found}


def _still(state: StateDir, proplet: str) -> Finding | None:
    """A proplet of this machine whose process is stopped."""
    pid = holder(state.proplet(proplet) / "state")
    return None if pid is None else stopped(f"proplet {proplet}", pid, [])


def _stopped_broker(url: str) -> Finding | None:
    """A broker of this machine whose process is stopped."""
    program = _on_port(url)
    return None if program is None or program.pid is None else stopped("broker", program.pid, [])


def _on_port(url: str) -> Holder | None:
    """Who holds the port of a broker, if that is on this machine."""
    _, host, port = parse_url(url)
    return holder_of(port) if host in ("127.0.0.1", "localhost") else None


def hung(state: StateDir, name: str, running: set[str] | None) -> Finding | None:
    """A service of this machine that does not answer, although its process is there."""
    pid = holder(state.service(name))
    if pid is None or running is None or name in running:
        return None
    log = state.logs / f"{name}.log"
    said = words.read(words.lines_of(log))
    what = name.replace("-", " ")
    if (still := stopped(what, pid, said)) is not None:
        return still
    cut = [*words.cut_off(said)]
    if cut and datetime.now(UTC) - cut[0].at < _CONNECTS_WITHIN:
        return fault(
            what,
            "has no connection to the broker",
            "It tries again by itself: `roost doctor` in a few minutes",
            since=cut[0].at,
            why=cut[-1].why,
            level=WARNING,
        )
    return fault(
        what,
        "does not answer",
        f"`kill {pid}` ends it, and `roost up` starts it again",
        why=f"process {pid} is there; its log is {log}",
    )


def _service(service: str, running: set[str] | None, *, has_told: bool) -> Finding:
    """Whether a service runs; what it told once stays at the broker when it is gone."""
    name = service.replace("-", " ")
    if not has_told:
        return Finding(name, PROBLEM, "has never told its state at this broker")
    if running is None:
        found = "has told its state once; only an operator may ask whether it runs"
        return Finding(name, WARNING, found)
    if service not in running:
        return Finding(name, PROBLEM, "does not answer: start it (`roost up`), or read its log")
    return ok(name, success.SERVICE)
