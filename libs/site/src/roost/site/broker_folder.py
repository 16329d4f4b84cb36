"""The broker directory, which is set up once and then updated while the broker runs.

`users.json` and `site.json` are the source of truth. The password files, ACL and configuration are
generated from them, by one process at a time. On SIGHUP, Mosquitto reloads the passwords, ACL and
certificates: added users can connect, removed users are disconnected, and other clients are
unaffected (ADR 0015).

A team's directory works the same way. Its passwords and ACL are appended to the site's. If several
machines share the site, the directory is a copy of the one in PostgreSQL (`roost.site.shared`).
"""

import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from dataclasses import replace
from datetime import datetime
from pathlib import Path

from roost.chassis.audit import ANONYMOUS, BINDING_FILE
from roost.chassis.network.route import TUNNEL_VARIABLE
from roost.client.errors import RoostError, UsageError
from roost.manager.binding_layers import BindingLayers
from roost.manager.bindings import InvalidBindingsError
from roost.manager.core.bindings.model import Bindings
from roost.manager.core.bindings.topics import WorkloadTopics, topics_of
from roost.site import service_topics
from roost.site.accounts.auth_files import AuthFiles
from roost.site.accounts.cluster_access.revocation import close_stale_sessions, queuing_disconnects
from roost.site.accounts.dashboard_users import update_dashboard
from roost.site.accounts.revocation import explaining_failed_revocation, find_revoked
from roost.site.accounts.team import Team
from roost.site.accounts.user_changes import SERVER, record_user_changes
from roost.site.accounts.users import (
    LATER_RESERVED_NAMES,
    PEOPLE,
    REQUESTERS,
    RESERVED_NAMES,
    BrokerUsers,
    Role,
    User,
    hash_password,
    new_password,
)
from roost.site.acl import FORWARDER, MANAGER, OPERATOR, PHONES, REDACTING_SERVICES
from roost.site.broker_config.mosquitto import BASELINE_RELEASE, MosquittoRelease
from roost.site.broker_config.mosquitto_process import wait_for_reload, wait_until_started
from roost.site.broker_config.mosquitto_secure_config import render_secure_config
from roost.site.invitations import InvitationStore
from roost.site.missing_site import explain_missing_site
from roost.site.paths import SitePaths
from roost.site.secret_files import (
    change_owner,
    lock_folder,
    make_private_folder,
    read_env_value,
    write_private,
)
from roost.site.service_registry import BRIDGE
from roost.site.settings import SiteSettings, refreshed_site_hosts
from roost.site.shared.membership import WORKLOADS, Membership
from roost.site.state_dir import is_numbered_proplet
from roost.site.tls.certificate_renewal import ensure_certificates, needs_renewal

_PASSWORD = "ROOST_PASSWORD"  # noqa: S105 - the name of a variable
REQUESTER_VARIABLE = "ROOST_REQUESTER"
_SECOND_USER = {MANAGER: (FORWARDER, "FORWARDER"), BRIDGE: (PHONES, "PHONE")}
_MAX_NAME_CHARS = 64
_AUDIT_LABELS = (ANONYMOUS, BINDING_FILE, SERVER)
_TAKEN = "Roost has a service of that name"
_LOCK_HOLDERS: set[tuple[int, Path]] = set()
"""The thread and the directory of each lock that this process holds."""


class BrokerFolder:
    """The directory of a network-facing broker, or of one of its teams.

    Attributes:
        paths: The paths of its files.
    """

    def __init__(self, root: Path) -> None:
        self.paths = SitePaths(root.absolute())

    @property
    def exists(self) -> bool:
        """Whether the site has been set up."""
        return self.paths.site.exists()

    @property
    def has_cluster(self) -> bool:
        """Whether the site is declared to use an external cluster. False if that is unreadable."""
        try:
            return self.exists and self.site().cluster is not None
        except (RoostError, OSError, UnicodeError):
            return False

    @property
    def membership(self) -> Membership | None:
        """This machine's membership of a shared site, or None if the site is not shared."""
        return Membership.read(self.paths.site_root)

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Lock the site's directory for a change. The lock is reentrant.

        In a shared site, the directory is updated first, and the change is committed at the end.

        Raises:
            RoostError: If the database of a shared site is unreachable.
        """
        root = self.paths.site_root
        holder = threading.get_ident(), root
        with ExitStack() as stack:
            if holder not in _LOCK_HOLDERS:
                stack.enter_context(lock_folder(root))
                _LOCK_HOLDERS.add(holder)
                stack.callback(_LOCK_HOLDERS.remove, holder)
                if (member := self.membership) is not None:
                    from roost.site.shared import settings_mirror  # noqa: PLC0415 - a driver

                    stack.enter_context(settings_mirror.transaction(root, member))
            yield

    def current_users(self) -> BrokerUsers:
        """Load the broker users, including any that another server has just changed."""
        with self.locked() if self.membership is not None else nullcontext():
            return self.users()

    def site(self) -> SiteSettings:
        """Load the site settings, with the team's prefix and workloads in a team's directory.

        Raises:
            UsageError: If the site has not been set up.
            RoostError: If the file is corrupt.
        """
        try:
            site = SiteSettings.parse(self.paths.site.read_text())
        except FileNotFoundError:
            raise UsageError(explain_missing_site(self.paths.root)) from None
        if (member := self.membership) is not None:
            site = replace(
                site,
                listen=member.listen or site.listen,
                loopback_port=member.loopback_port,
                workloads=str(self.paths.site_root / WORKLOADS),
                builtin_workloads=member.builtin_workloads,
                run_as=member.run_as,
            )
        team = self.team()
        if team is None:
            return site
        return replace(
            site,
            prefix=team.prefix,
            workloads=team.workloads,
            builtin_workloads=team.builtin_workloads,
        )

    def team(self) -> Team | None:
        """Load this directory's team, or return None for the site's own directory.

        Raises:
            RoostError: If the file is corrupt.
        """
        return Team.parse(self.paths.team.read_text()) if self.paths.is_team else None

    def teams(self) -> list["BrokerFolder"]:
        """Return the directories of this site's teams, sorted by name."""
        folders = (BrokerFolder(root) for root in sorted(self.paths.teams.glob("*")))
        return [folder for folder in folders if folder.paths.is_team]

    def user_name(self, name: str) -> str:
        """Return a user's name at the broker, including any team prefix."""
        team = self.team()
        return name if team is None else team.user_prefix + name

    def users(self) -> BrokerUsers:
        """Load the broker users.

        Raises:
            RoostError: If the file is corrupt.
        """
        try:
            return BrokerUsers.parse(self.paths.users.read_text())
        except FileNotFoundError:
            return BrokerUsers()

    def count_remote_devices(self) -> int:
        """Return the number of enrolled devices, without the proplets that `roost up` runs."""
        return sum(
            not (is_numbered_proplet(name) and self.paths.settings("services", name).exists())
            for name in self.users().names_with_role(Role.DEVICE)
        )

    def prepare(self, site: SiteSettings) -> None:
        """Create the directory and its subdirectories.

        Raises:
            UsageError: If this is a team's directory.
        """
        if self.paths.is_team:
            raise UsageError("a team cannot set up the site's broker: omit --team")
        make_private_folder(self.paths.root, traversable=site.run_as is not None)
        make_private_folder(self.paths.store, owner=site.run_as)
        make_private_folder(self.paths.invites)
        make_private_folder(self.paths.ca_key_dir)

    # Stored: 0.4.0, for rewriting the teams' rules.
    def setup(
        self, site: SiteSettings, now: datetime, release: MosquittoRelease = BASELINE_RELEASE
    ) -> None:
        """Generate all of the broker's files, keeping existing certificates and users.

        Args:
            site: The site settings.
            now: The current time, for certificate validity.
            release: The Mosquitto release that will use the directory.

        Raises:
            UsageError: If the workload bindings cannot be read.
        """
        workloads = workload_topics(site)
        self.prepare(site)
        with self.locked():
            ensure_certificates(self.paths, site, now)
            # Restore ownership in case the directory was copied or changed with `chown -R`.
            tls_files = (self.paths.certificate, self.paths.certificate_key)
            change_owner((*tls_files, *self.paths.store.glob("mosquitto.db*")), site.run_as)
            write_private(self.paths.site, site.dump())
            users = self._with_builtin_users(site)
            write_private(self.paths.users, users.dump())
            config = render_secure_config(site, self.paths, release)
            write_private(self.paths.config, config, owner=site.run_as)
            for team in self.teams():  # An earlier release may have written their rules.
                with suppress(RoostError):  # One team's invalid bindings must not stop the site.
                    team._write_own_auth_files(  # noqa: SLF001 - the same class
                        team.site(), team.users(), workload_topics(team.site())
                    )
            self._write_auth_files(site, users, workloads)
        self.reload()

    def setup_team(self, team: Team) -> None:
        """Generate all files of a team's directory, keeping existing users.

        Raises:
            UsageError: If the workload bindings cannot be read.
        """
        _load_bindings(team.workloads, team.builtin_workloads)
        make_private_folder(self.paths.invites)
        write_private(self.paths.team, team.dump())
        with self.edit_users() as store:
            store(self._with_builtin_users(self.site()))

    @contextmanager
    def edit_users(self) -> Iterator[Callable[[BrokerUsers], None]]:
        """Lock the directory and yield a function that saves users and reloads the broker.

        Raises:
            UsageError: If the site has not been set up, or the bindings cannot be read.
        """
        self.site()  # Fail early if there is no directory to lock.
        with self.locked():
            site = self.site()
            workloads = workload_topics(site)

            def store(users: BrokerUsers) -> None:
                before = self.users()
                revoked = find_revoked(before, users)
                with explaining_failed_revocation(revoked, self.paths):
                    if revoked:  # The list changes last, so that a failed attempt can be repeated.
                        self._write_auth_files(site, users, workloads)
                    record_user_changes(self.paths, before, users, time.time())
                    self._write_users(users)
                if not revoked:
                    self._write_auth_files(site, users, workloads)
                self.reload()

            yield store

    def _write_users(self, users: BrokerUsers) -> None:
        try:
            write_private(self.paths.users, users.dump())
        except OSError:
            if self.users() != users:  # Otherwise only syncing the directory failed.
                raise

    def regenerate_acl(self) -> None:
        """Regenerate the ACL from the current workload bindings.

        Raises:
            UsageError: If the site has not been set up, or the bindings cannot be read.
        """
        with self.edit_users() as store:
            store(self.users())
        self.close_stale_sessions()

    def close_stale_sessions(self) -> list[str]:
        """Apply changed accounts to a cluster's sessions, and return each failed node's error."""
        return close_stale_sessions(self.paths, self.site()).errors

    def update_service_topics(self, released: Mapping[str, Collection[str]]) -> None:
        """Permit the services' topics, and withdraw the `released` kinds of earlier ones."""
        with self.locked():
            if self._record_service_topics(self.site(), released):
                self.regenerate_acl()

    def _record_service_topics(
        self, site: SiteSettings, released: Mapping[str, Collection[str]]
    ) -> bool:
        bindings = _load_bindings(site.workloads, site.builtin_workloads)
        return service_topics.record_service_topics(self.paths, bindings, released)

    def refresh(self, now: datetime) -> bool:
        """Update the broker's addresses and expiring certificates; return whether any changed.

        Raises:
            RoostError: If the directory cannot be used, or Mosquitto runs as another user.
        """
        if self.paths.is_team:
            return BrokerFolder(self.paths.site_root).refresh(now)
        self.site()  # Fail early if there is no directory to lock.
        with self.locked():
            before = self.site()
            # Without the CA's key, as in containers, a due renewal can only be reported.
            can_sign = self.paths.ca_key.exists()
            site = replace(before, hosts=refreshed_site_hosts(before)) if can_sign else before
            if site == before and not needs_renewal(self.paths, site, now):
                return False
            ensure_certificates(self.paths, site, now)
            write_private(self.paths.site, site.dump())
        self.reload()
        return True

    def set_public_url(self, url: str) -> None:
        """Store the URL that new invitations and users connect through; empty for none."""
        if self.site().public_url != url:
            with self.locked():
                stored = SiteSettings.parse(self.paths.site.read_text())
                write_private(self.paths.site, replace(stored, public_url=url).dump())

    def restrict_bridge(self, phones: Iterable[str] | None) -> None:
        """Let the phone bridge act only as `phones`, or with None under any name but a device's.

        Raises:
            UsageError: If this is a team's directory, or the ACL cannot be generated.
        """
        if self.paths.is_team:
            raise UsageError("only the site's phone bridge can be restricted: omit --team")
        names = None if phones is None else tuple(sorted(set(phones)))
        with self.edit_users():
            site = replace(self.site(), phones=names)
            self.auth_files(site, self.users(), workload_topics(site)).check_size()
            stored = SiteSettings.parse(self.paths.site.read_text())
            write_private(self.paths.site, replace(stored, phones=names).dump())
            self.regenerate_acl()

    def add_user(self, name: str, role: Role, password: str) -> None:
        """Add a broker user.

        Raises:
            UsageError: If the name is taken or invalid.
        """
        is_too_long = len(name) <= _MAX_NAME_CHARS < len(self.user_name(name))
        if role in (Role.VIEWER, Role.ANALYST) and is_too_long:
            limit = _MAX_NAME_CHARS - len(self.user_name(""))  # Its reply topic has the full name.
            who = "a viewer" if role is Role.VIEWER else "an analyst"
            raise UsageError(f"{who}'s name in this team must have at most {limit} characters")
        if role in (Role.ANALYST, Role.ADMINISTRATOR) and name in _AUDIT_LABELS:
            raise UsageError(f"the audit trail uses {name} for requests of no user: choose another")
        with self.edit_users() as store:
            users = self.users().with_user(User(name, role, hash_password(password)))
            if role in PEOPLE:
                update_dashboard(self.paths, users)
            store(users)

    def remove_user(self, name: str) -> None:
        """Remove a user and any invitation for its name, and disconnect it."""
        with self.edit_users() as store:
            users = self.users()
            try:  # The dashboard comes first, so that an interrupted removal can be repeated.
                if name in users.names_with_role(*PEOPLE):
                    update_dashboard(self.paths, users.without(name))
            finally:
                store(users.without(name))
                InvitationStore(self.paths.invites).withdraw(name)
                for kind in ("people", "services"):
                    self.paths.settings(kind, name).unlink(missing_ok=True)

    def reload(self) -> bool:
        """Make Mosquitto reload its files. Return False if it is not running on this directory.

        Raises:
            RoostError: If Mosquitto runs as another user or does not finish starting.
        """
        pid = wait_until_started(self.paths)
        if sys.platform == "win32" or pid is None:
            return False
        wait_for_reload(self.site())
        try:
            os.kill(pid, signal.SIGHUP)
        except PermissionError:
            raise RoostError(
                f"mosquitto (pid {pid}) belongs to another user: run `sudo kill -HUP {pid}` to "
                "make it reload the changes"
            ) from None
        return True

    def write_environment(self, kind: str, name: str, settings: dict[str, str]) -> Path:
        """Write a user's environment file, readable only by its owner, and return its path."""
        file = self.paths.settings(kind, name)
        make_private_folder(file.parent)
        write_private(file, "".join(f"{key}={value}\n" for key, value in settings.items()))
        return file

    def write_user_environment(self, name: str, role: Role, password: str) -> Path:
        """Write the environment file of a user that `add_user` added, and return its path."""
        site = self.site()
        url = site.operator_url if role in REQUESTERS else site.url
        settings = self.environment(name, password, url)
        if role in REQUESTERS:
            settings[REQUESTER_VARIABLE] = f"{role}/{name}"
        if site.public_url:
            settings[TUNNEL_VARIABLE] = site.public_url
        return self.write_environment("people", name, settings)

    def read_environment(self, kind: str, name: str) -> dict[str, str]:
        """Read a user's environment file."""
        lines = self.paths.settings(kind, name).read_text().splitlines()
        return {key: value for key, _, value in (line.partition("=") for line in lines)}

    def environment(self, name: str, password: str, url: str) -> dict[str, str]:
        """Build the connection settings of a user who is local or has a copy of `ca.pem`."""
        site = self.site()
        if self.paths.is_team and url == site.service_url:
            url = site.url  # Only this listener enforces client ids that other teams cannot guess.
        env = {"ROOST_BROKER": url, "ROOST_USERNAME": self.user_name(name), _PASSWORD: password}
        if url.startswith("mqtts:"):
            env["ROOST_CA_FILE"] = str(self.paths.ca_file)
        if site.prefix:
            env["ROOST_TOPIC_PREFIX"] = site.prefix
        if name in REDACTING_SERVICES:
            env["ROOST_GENERATED_ACL"] = "true"
        return env

    def _with_builtin_users(self, site: SiteSettings) -> BrokerUsers:
        """Add any missing service and first-operator users, and rewrite their environment files.

        Raises:
            UsageError: If a device has a name that is now reserved for a service.
        """
        users, passwords = self.users(), dict[str, str]()
        for name, role in RESERVED_NAMES.items():
            if name in users.by_name and users.by_name[name].role is not role:
                if name in LATER_RESERVED_NAMES and users.by_name[name].role is not Role.DEVICE:
                    continue  # A person had this name before it was reserved.
                raise UsageError(f"revoke {name}, and invite it under another name: {_TAKEN}")
            saved = (
                read_env_value(self._settings_of(name), _PASSWORD)
                if name in users.by_name
                else None
            )
            passwords[name] = saved or new_password()
            if saved is None:
                user = User(name, role, hash_password(passwords[name]))
                users = users.without(name).with_user(user)
        for name, password in passwords.items():
            url = site.service_url if RESERVED_NAMES[name] is Role.SERVICE else site.operator_url
            if name == BRIDGE and site.loopback_port is not None:
                url = site.service_url
            settings = self.environment(name, password, url)
            if name == OPERATOR:
                settings[REQUESTER_VARIABLE] = f"{Role.OPERATOR}/{OPERATOR}"
            if name in _SECOND_USER:  # one process that connects as two users
                other, prefix = _SECOND_USER[name]
                settings[f"ROOST_{prefix}_USERNAME"] = self.user_name(other)
                settings[f"ROOST_{prefix}_PASSWORD"] = passwords[other]
            self.write_environment(self._settings_of(name).parent.name, name, settings)
        return users

    def service_environments(self, names: Iterable[str]) -> dict[str, dict[str, str]]:
        """Return each service's connection settings, except if a person already had its name."""
        configured = (name for name in names if self.paths.settings("services", name).exists())
        return {name: self.read_environment("services", name) for name in configured}

    def register_local_devices(self, names: Sequence[str]) -> dict[str, dict[str, str]]:
        """Create users for the proplets on this machine, and return their settings by name.

        Raises:
            UsageError: If another user has one of the names.
        """
        site, environments = self.site(), dict[str, dict[str, str]]()
        with self.edit_users() as store:
            users = self.users()
            for name in names:
                password = read_env_value(self.paths.settings("services", name), _PASSWORD)
                if name in users.by_name and password is None:
                    raise UsageError(
                        f"{name} is already an enrolled device or a user: revoke it, or reduce "
                        "--proplets"
                    )
                if name not in users.by_name or password is None:
                    password = new_password()
                    users = users.with_user(User(name, Role.DEVICE, hash_password(password)))
                environments[name] = self.environment(name, password, site.service_url)
                self.write_environment("services", name, environments[name])
            store(users)
        return environments

    def _settings_of(self, name: str) -> Path:
        return self.paths.settings("people" if name == OPERATOR else "services", name)

    def modified_auth_files(self) -> list[Path]:
        """Return the password and ACL files that differ from what would be generated now.

        Raises:
            RoostError: If the files they are generated from cannot be read.
            OSError: If the files belong to another user.
        """
        with lock_folder(self.paths.site_root):
            site = self.site()
            expected = self.auth_files(site, self.users(), workload_topics(site)).render()
            actual = {file: file.read_bytes() for file in expected if file.exists()}
        return [file for file, text in expected.items() if actual.get(file) != text.encode()]

    def _write_auth_files(
        self, site: SiteSettings, users: BrokerUsers, workloads: WorkloadTopics
    ) -> None:
        self._write_own_auth_files(site, users, workloads)
        if self.paths.is_team:
            parent = BrokerFolder(self.paths.site_root)
            parent._write_auth_files(parent.site(), parent.users(), workload_topics(parent.site()))

    def _write_own_auth_files(
        self, site: SiteSettings, users: BrokerUsers, workloads: WorkloadTopics
    ) -> None:
        self._record_service_topics(site, {})
        with queuing_disconnects(self.paths, site):
            for file, text in self.auth_files(site, users, workloads).render().items():
                write_private(file, text, owner=site.run_as)

    def auth_files(
        self, site: SiteSettings, users: BrokerUsers, workloads: WorkloadTopics
    ) -> AuthFiles:
        """Return the generator of this directory's password files and ACL."""
        teams, is_shared = [team.paths for team in self.teams()], self.membership is not None
        services = service_topics.load_service_topics(self.paths)
        workloads = service_topics.with_service_topics(workloads, services)
        return AuthFiles(self.paths, site, users, workloads, self.user_name(""), teams, is_shared)


def workload_topics(site: SiteSettings) -> WorkloadTopics:
    """Return the topics that a site's workload bindings use.

    Raises:
        UsageError: If the bindings cannot be read.
    """
    return topics_of(_load_bindings(site.workloads, site.builtin_workloads))


def _load_bindings(folder: str, builtin: str) -> Bindings:
    try:
        return BindingLayers(Path(folder), Path(builtin) if builtin else None).load()
    except InvalidBindingsError as problem:
        raise UsageError(
            f"cannot generate the ACL, because the workload bindings are invalid:\n{problem}"
        ) from problem
