"""Checks for stale environment variables that point commands away from the running site."""

import os
import shlex
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

from roost.client.errors import RoostError
from roost.client.mqtt.broker_discovery import DEFAULT_STATE, LocalInstance
from roost.doctor.finding import Finding, fault_finding
from roost.site.broker_folder import BrokerFolder
from roost.site.context import SiteContext
from roost.site.state_dir import StateDir

_BROKER = "ROOST_BROKER"
_STATE = "ROOST_STATE"
_PREFIX = "ROOST_TOPIC_PREFIX"
# These may differ from the site's, as long as the broker accepts both logins.
_LOGIN = tuple(
    f"ROOST_{name}" for name in ("USERNAME", "PASSWORD", "CA_FILE", "CERT_FILE", "KEY_FILE", "SITE")
)
_SECRET = "ROOST_PASSWORD"  # noqa: S105 - its name
# Not the paths of AWS configuration files, with which the site's user could run commands as root.
_OBJECT_STORE = (
    *("ROOST_BLOB_URL", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"),
    *("AWS_PROFILE", "AWS_DEFAULT_REGION", "AWS_CA_BUNDLE"),
)


@contextmanager
def use_site_environment(call: SiteContext) -> Iterator[list[Finding]]:
    """Yield findings for wrong environment variables, and temporarily use the site's values.

    The overrides let the other checks work.
    """
    try:
        wrong = _misleading_variables(call)
    except (OSError, RoostError):  # Other checks report it.
        wrong = {}
    findings = _check_state_variable(call)
    findings += [_finding(name, os.environ.get(name), expected) for name, expected in wrong.items()]
    with _override_environment(wrong):
        yield findings


@contextmanager
def use_site_object_store(state: StateDir) -> Iterator[None]:
    """Temporarily use the object store settings of the running `roost up`, if they are readable."""
    pid = state.running_pid()
    site_env = None if pid is None else _process_environment(pid)
    settings = {} if site_env is None else {name: site_env.get(name) for name in _OBJECT_STORE}
    with _override_environment(settings):
        yield


def _check_state_variable(call: SiteContext) -> list[Finding]:
    """Report ROOST_STATE if it points away from the Roost running in the default folder."""
    default = StateDir.at(DEFAULT_STATE)
    configured = os.environ.get(_STATE)
    if not configured or StateDir.at(configured) != call.state or call.state == default:
        return []
    try:
        runs_in_default = call.state.running_pid() is None and default.running_pid() is not None
    except OSError:
        return []
    return [_finding(_STATE, configured, None)] if runs_in_default else []


def _misleading_variables(call: SiteContext) -> dict[str, str | None]:
    """Map each wrong environment variable to the running site's value (None if unset there)."""
    pid, instance = call.state.running_pid(), call.state.read_instance()
    site_env = None if pid is None else _process_environment(pid)
    if site_env is None or instance is None or call.broker not in (None, instance.broker):
        return {}
    wrong: dict[str, str | None] = {}
    shell_broker = os.environ.get(_BROKER)
    if call.broker is None and shell_broker and not _is_site_broker(call, instance, shell_broker):
        wrong[_BROKER] = instance.broker if instance.kind == "external" else None
    if os.environ.get(_PREFIX, "").rstrip("/") != site_env.get(_PREFIX, "").rstrip("/"):
        wrong[_PREFIX] = site_env.get(_PREFIX)
    login = {
        name: site_env.get(name) for name in _LOGIN if os.environ.get(name) != site_env.get(name)
    }
    return wrong | login if login and _needs_site_login(call, wrong, login) else wrong


def _needs_site_login(
    call: SiteContext, right: Mapping[str, str | None], login: Mapping[str, str | None]
) -> bool:
    """Return whether the broker accepts the site's credentials but rejects the shell's."""
    with _override_environment(right):
        if _can_connect(call):
            return False
        with _override_environment(login):
            return _can_connect(call)


def _process_environment(pid: int) -> dict[str, str] | None:
    """Return a process's initial environment, or None if it cannot be read."""
    try:
        lines = Path(f"/proc/{pid}/environ").read_bytes().decode(errors="replace").split("\0")
    except OSError:
        return None
    return {name: value for name, _, value in (line.partition("=") for line in lines)}


def _is_site_broker(call: SiteContext, instance: LocalInstance, url: str) -> bool:
    """Return whether a URL points to one of the ports of the site's broker."""
    folder = BrokerFolder(call.state.broker)
    try:
        port = urlsplit(url).port
    except ValueError:
        return False
    site_ports = {urlsplit(instance.broker).port}
    if folder.exists:
        site = folder.site()
        site_ports |= {site.port, site.people_port}
    return url == "auto" or port in site_ports


def _can_connect(call: SiteContext) -> bool:
    try:
        with call.connect():
            return True
    except RoostError:
        return False


@contextmanager
def _override_environment(settings: Mapping[str, str | None]) -> Iterator[None]:
    before = {name: os.environ.get(name) for name in settings}
    try:
        _update_environment(settings)
        yield
    finally:
        _update_environment(before)


def _update_environment(settings: Mapping[str, str | None]) -> None:
    for name, value in settings.items():
        if value is None:
            os.environ.pop(name, None)
        else:
            os.environ[name] = value


def _finding(name: str, actual: str | None, expected: str | None) -> Finding:
    shown = name if name == _SECRET else f"{name}={actual}"
    has = f"has {shown}" if actual else f"has no {name}"
    if expected is None:
        runs, remedy = "without one", f"`unset {name}`"
    else:
        value = "…" if name == _SECRET else shlex.quote(expected)
        runs, remedy = f"with {name}={value}", f"`export {name}={value}`"
    return fault_finding(
        "this shell",
        f"{has}, but this site runs {runs}, so commands cannot find it",
        f"Run {remedy}, and fix it wherever it is set, such as in ~/.profile",
    )
