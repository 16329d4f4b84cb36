"""Detection of enrolled devices that cannot connect, because `roost up` opens no port for them."""

import shlex
import sqlite3
from contextlib import closing, suppress
from dataclasses import dataclass
from typing import Final

from roost.chassis.settings import format_url_host
from roost.client.errors import RoostError
from roost.site import site_file
from roost.site.broker_config.mosquitto import is_loopback_config
from roost.site.paths import SitePaths
from roost.site.service_registry import BRIDGE
from roost.site.settings import SiteSettings
from roost.site.state_dir import StateDir, lock_holder_pid
from roost.site.supervision import RoostUp, find_supervisor
from roost.wire.quantities import format_count

_PHONE_KIND: Final = "phone"
_EASILY_MISSED: Final = ("backups", "alert_command", "alert_url")
_PUBLIC_KEYS: Final = ("public_listen", "public_cert", "public_key")


@dataclass(frozen=True)
class Lockout:
    """Enrolled devices that a site does not accept.

    Attributes:
        text: Who cannot connect, and why.
        fix: The advice, which ends with `command`.
        command: The `roost up` command that accepts them from then on.
    """

    text: str
    fix: str
    command: str

    def __str__(self) -> str:
        """Return the text and the fix as one line."""
        return f"{self.text}. {self.fix}"


def find_lockout(state: StateDir) -> Lockout | None:
    """Return the devices that the running or else the next `roost up` locks out, or None.

    Unreadable and damaged files give None; `roost up` and the doctor report those themselves.
    """
    with suppress(OSError, UnicodeError, RoostError):
        return _find_lockout(state)
    return None


def _find_lockout(state: StateDir) -> Lockout | None:
    instance, paths = state.read_instance(), SitePaths(state.broker.absolute())
    if instance is None or instance.kind == "external" or state.site is not None:
        return None
    if not isinstance(find_supervisor(state), RoostUp):
        return None
    stored, is_running = site_file.read_options(state.site_file), state.running_pid() is not None
    if is_running:
        listens = instance.kind == "mosquitto" and not is_loopback_config(paths.config)
    else:
        listens = bool(stored.get("listen"))
    is_suspended = site_file.suspends_phones(stored, used_https=phones_use_https(state))
    is_chosen = "phones" in stored and not is_suspended
    has_bridge = lock_holder_pid(state.service(BRIDGE)) is not None
    phones = 0 if is_chosen or has_bridge else _count_paired_phones(state)
    may_lock_out_devices = not listens and paths.site.exists()
    if not may_lock_out_devices and not phones:
        return None
    from roost.site.broker_folder import BrokerFolder  # noqa: PLC0415 - slow, and rarely needed

    folder = BrokerFolder(state.broker)
    devices = folder.count_remote_devices() if may_lock_out_devices else 0
    if folder.has_cluster or not (devices or phones):
        return None
    words, caveat = [], ""
    if (devices or not listens) and folder.exists and not stored.get("listen"):
        restored = _read_restored_options(state)
        has_certificate = (folder.paths.root / "phones.pem").exists()
        if devices or is_suspended or ("listen" not in stored and has_certificate):
            words = _listener_options(folder.site(), stored, restored)  # Phones paired over HTTPS.
        if "--public-url" in words and not restored:
            caveat = " (add --public-listen, or --public-cert and --public-key, if you used them)"
    command = shlex.join(["roost", "up", *words, *(["--phones"] if phones else [])]) + state.option
    groups = {"--listen": (devices, "enrolled device"), "--phones": (phones, "paired phone")}
    who = {flag: format_count(*group) for flag, group in groups.items() if group[0]}
    verb = "was started" if is_running else "starts"
    stop = f"stop it with `roost down{state.option}`, then " if is_running else ""
    return Lockout(
        f"{' and '.join(who.values())} cannot connect, because this site {verb} without "
        f"{' and '.join(who)}",
        f"To accept them from now on{caveat}, {stop}run `{command}`",
        command,
    )


def phones_use_https(state: StateDir) -> bool:
    """Return whether the site's phone bridge used HTTPS when it last ran."""
    if (last := state.read_instance()) is None:  # Without a record, do not risk plain HTTP.
        return (SitePaths(state.broker).root / "phones.pem").exists()
    if last.phones_use_https is not None:
        return last.phones_use_https
    # Stored: 0.5.0
    with suppress(OSError):  # An earlier release used HTTPS exactly if its broker listened.
        if last.phone_ports and last.kind == "mosquitto":
            return not is_loopback_config(SitePaths(state.broker).config)
    return False


def describe_restored_options(state: StateDir) -> str | None:
    """Return a warning if the site had backups or alerts before its restore, and now has none."""
    restored = _read_restored_options(state)
    try:
        stored = site_file.read_options(state.site_file) if restored else {}
    except RoostError:
        return None
    keys = [key for key in _EASILY_MISSED if restored.get(key) and key not in stored]
    if not keys:
        return None
    return (
        f"these options are off since the restore: {', '.join(keys)}. Review them in "
        f"{state.root / site_file.RESTORED_NAME}, then give them to `roost up` or delete that file"
    )


def _read_restored_options(state: StateDir) -> site_file.Options:
    """Return the options of the backup that the folder was restored from, which have no effect."""
    with suppress(RoostError):
        return site_file.read_options(state.root / site_file.RESTORED_NAME)
    return {}


def _listener_options(
    site: SiteSettings, stored: site_file.Options, restored: site_file.Options
) -> list[str]:
    """Return the options that reopen the addresses in the site's invitations."""
    words = ["--listen", f"{format_url_host(site.listen)}:{site.port}"]
    for host in site.hosts if site.chosen_hosts and "hosts" not in stored else ():
        words += ["--host", host]
    if site.public_url and "public_url" not in stored:
        words += ["--public-url", site.public_url]
        for key in filter(restored.get, _PUBLIC_KEYS):
            words += [site_file.option_flag(key), restored[key]]
    return words


def _count_paired_phones(state: StateDir) -> int:
    """Count the phones in the stopped bridge's database; 0 if it has none on this machine."""
    uri = f"{(state.service(BRIDGE).absolute() / 'state.sqlite').as_uri()}?mode=ro"
    with suppress(sqlite3.Error), closing(sqlite3.connect(uri, uri=True)) as database:
        query = "SELECT count(*) FROM entities WHERE kind=?"
        return int(database.execute(query, (_PHONE_KIND,)).fetchone()[0])
    return 0
