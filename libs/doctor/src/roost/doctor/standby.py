"""Checks of a site with a standby: its database, servers and brokers."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from datetime import UTC, datetime, timedelta

from roost.client.errors import RoostError
from roost.doctor import success_messages
from roost.doctor.finding import PROBLEM, WARNING, Finding, fault_finding, passed_finding
from roost.site.shared.database import Machine, SiteDatabase
from roost.site.shared.membership import SERVER, Membership
from roost.site.shared.status import wait_for_machines
from roost.site.state_dir import StateDir
from roost.site.supervision import is_in_kubernetes_pod


def check_machines(state: StateDir) -> Iterator[Finding]:
    """Report which server is active, which stands by, and whether the brokers are up to date."""
    member = Membership.read(state.broker)
    if member is None:
        return
    try:
        machines = wait_for_machines(member)
        leaders = _leaders(member) if member.role == SERVER else None
    except RoostError as error:
        remedy = "Services wait until it is back; brokers keep the users that they have"
        yield fault_finding("database", "is unavailable", remedy, why=str(error))
        return
    yield from (_describe(machine, leaders) for machine in machines)
    yield from _check_redundancy(machines, member)


def is_broker_host(state: StateDir) -> bool:
    """Return whether a state folder is that of `roost broker serve`."""
    try:
        member = Membership.read(state.broker)
    except RoostError:
        return False  # `check_machines` reports it.
    return member is not None and member.role != SERVER


def services_active_elsewhere(state: StateDir) -> set[str]:
    """Return the services for which this server stands by, so that they lock no folder here."""
    member = Membership.read(state.broker)
    try:
        leaders = {} if member is None else _leaders(member)
    except RoostError:
        return set()
    return {name for name, place in leaders.items() if member and place != member.place}


def _leaders(member: Membership) -> dict[str, str]:
    with closing(SiteDatabase(member)) as database:
        return database.leaders()


def _describe(machine: Machine, leaders: Mapping[str, str] | None) -> Finding:
    subject = f"{machine.role} {machine.place}"
    command = "roost up" if machine.role == SERVER else "roost broker serve"
    if not machine.is_online:
        since = datetime.now(UTC) - timedelta(seconds=machine.silent_s)
        remedy = f"Run `{command}` there, and check that it reaches the database"
        if machine.role == SERVER and is_in_kubernetes_pod():
            remedy = "Check `kubectl get pods`, and that the pod reaches the database"
        return fault_finding(subject, "has not reported", remedy, since=since, level=WARNING)
    if not machine.is_writable:
        remedy = "Free up disk space there, or check that its disk is not read-only"
        return fault_finding(subject, "cannot write to its state folder", remedy)
    if not machine.is_current:
        remedy = "Read logs/site-sync.log in its state folder"
        return fault_finding(subject, "has not applied the latest users or certificates", remedy)
    if machine.role != SERVER or leaders is None:
        return passed_finding(subject, success_messages.MACHINE, role="running")
    active = [name for name, place in leaders.items() if place == machine.place]
    role = f"active for {', '.join(active)}" if active else "standby"
    return passed_finding(subject, success_messages.MACHINE, role=role)


def _check_redundancy(machines: Sequence[Machine], member: Membership) -> Iterator[Finding]:
    online = [machine.role for machine in machines if machine.is_online]
    if online.count(SERVER) == 1:
        remedy = "run `roost up` on a second server"
        if is_in_kubernetes_pod():
            remedy = "check `kubectl get pods`, or set the chart's `standbys` to 1"
        yield Finding("standby", WARNING, f"none is running: {remedy}")
    if member.listen is not None and online.count(SERVER) == len(online):
        yield Finding("brokers", PROBLEM, "none is running: run `roost broker serve` on one")
