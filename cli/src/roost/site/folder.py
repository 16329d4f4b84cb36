"""A broker's folder: made once, then changed user by user while the broker runs.

`users.json` and `site.json` are the truth; password files, ACL and configuration are generated
from them. One process at a time changes them. Mosquitto reads passwords, ACL and certificates
again at SIGHUP: who was added may connect, who was taken away is disconnected, and nobody else
notices (ADR 0015).

The folder of a team is used in the same way. Its passwords and rights are appended to the site's.
"""

import os
import signal
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from datetime import datetime
from pathlib import Path

from roost.client.errors import RoostError, UsageProblem
from roost.manager.binding_layers import BindingLayers
from roost.manager.bindings import BindingsInvalid
from roost.site.acl import BRIDGE, FORWARDER, MANAGER, OPERATOR, PHONES, mosquitto_acl
from roost.site.configuration import secured_config
from roost.site.files import give, locked, private_folder, setting_in, write_private
from roost.site.invitations import Invitations
from roost.site.mosquitto import ANY_RELEASE, Release
from roost.site.paths import SitePaths
from roost.site.running import await_reload, started_pid
from roost.site.settings import Site, present_hosts
from roost.site.team import Team
from roost.site.trust import ensure_certificates, is_due
from roost.site.users import MEANT_FOR, NEWER, Role, User, Users, hash_password, new_password
from roost.site.workloads import WorkloadTopics, topics_of

_PASSWORD = "ROOST_PASSWORD"  # noqa: S105 - the name of a variable
_SECOND_USER = {MANAGER: (FORWARDER, "FORWARDER"), BRIDGE: (PHONES, "PHONE")}
_LONGEST = 64
_TAKEN = "Roost has a service of that name"


class BrokerFolder:
    """The folder of a broker that devices reach.

    Attributes:
        paths: Its files.
    """

    def __init__(self, root: Path) -> None:
        self.paths = SitePaths(root.absolute())

    @property
    def exists(self) -> bool:
        """Whether it was ever set up."""
        return self.paths.site.exists()

    def site(self) -> Site:
        """What it is generated from.

        Raises:
            UsageProblem: it was never set up.
            RoostError: the file is damaged.
        """
        try:
            site = Site.parse(self.paths.site.read_text())
        except FileNotFoundError:
            raise UsageProblem(
                f"no broker that other machines reach is set up in {self.paths.root}: end "
                "`roost up` and start `roost up --listen 0.0.0.0`; for a mosquitto of your own, "
                "see `roost broker setup --help`"
            ) from None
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
        """Whose folder this is; None: the site's own.

        Raises:
            RoostError: the file is damaged.
        """
        return Team.parse(self.paths.team.read_text()) if self.paths.of_team else None

    def teams(self) -> list["BrokerFolder"]:
        """The folders of this site's teams, by name."""
        found = (BrokerFolder(root) for root in sorted(self.paths.teams.glob("*")))
        return [each for each in found if each.paths.of_team]

    def user_name(self, name: str) -> str:
        """What the broker knows a user of this folder by."""
        team = self.team()
        return name if team is None else team.user_prefix + name

    def users(self) -> Users:
        """Who may connect.

        Raises:
            RoostError: the file is damaged.
        """
        try:
            return Users.parse(self.paths.users.read_text())
        except FileNotFoundError:
            return Users()

    def prepare(self, site: Site) -> None:
        """Make the folders.

        Raises:
            UsageProblem: this is a team's.
        """
        if self.paths.of_team:
            raise UsageProblem("the broker is the site's, and no team sets it up: leave --team out")
        private_folder(self.paths.root, passable=site.run_as is not None)
        private_folder(self.paths.store, owner=site.run_as)
        private_folder(self.paths.invites)
        private_folder(self.paths.vault)

    def setup(self, site: Site, now: datetime, release: Release = ANY_RELEASE) -> None:
        """Write everything; certificates and users that are there already stay.

        Args:
            site: What it shall be generated from.
            now: For the validity of certificates.
            release: Which mosquitto will run on it.

        Raises:
            UsageProblem: the workload bindings cannot be read.
        """
        workloads = workload_topics(site)
        self.prepare(site)
        with locked(self.paths.root):
            ensure_certificates(self.paths, site, now)
            # Somebody may have copied the folder, or run `chown -R` on it.
            kept = (self.paths.certificate, self.paths.certificate_key)
            give((*kept, *self.paths.store.glob("mosquitto.db*")), site.run_as)
            write_private(self.paths.site, site.dump())
            users = self._with_everyone(site)
            write_private(self.paths.users, users.dump())
            config = secured_config(site, self.paths, release)
            write_private(self.paths.config, config, owner=site.run_as)
            self._write_rights(site, users, workloads)
        self.reload()

    def setup_team(self, team: Team) -> None:
        """Write everything of a team into its folder; users that are there already stay.

        Raises:
            UsageProblem: the workload bindings cannot be read.
        """
        _topics_in(team.workloads, team.builtin_workloads)
        private_folder(self.paths.invites)
        write_private(self.paths.team, team.dump())
        with self.changing() as store:
            store(self._with_everyone(self.site()))

    @contextmanager
    def changing(self) -> Iterator[Callable[[Users], None]]:
        """Let nobody else change users meanwhile; call what is yielded with the new ones.

        Raises:
            UsageProblem: it was never set up, or the workload bindings cannot be read.
        """
        self.site()  # else there is nothing to lock
        with locked(self.paths.shared):
            site = self.site()
            workloads = workload_topics(site)

            def store(users: Users) -> None:
                write_private(self.paths.users, users.dump())
                self._write_rights(site, users, workloads)
                self.reload()

            yield store

    def follow_workloads(self) -> None:
        """Let rights follow from the workload bindings as they are now.

        Raises:
            UsageProblem: it was never set up, or the bindings cannot be read.
        """
        with self.changing() as store:
            store(self.users())

    def keep_up(self, now: datetime) -> bool:
        """Follow changed addresses, and renew what ends soon; whether there was anything to do.

        Raises:
            RoostError: the folder cannot be used, or mosquitto belongs to another user.
        """
        if self.paths.of_team:
            return BrokerFolder(self.paths.shared).keep_up(now)
        self.site()  # else there is nothing to lock
        with locked(self.paths.root):
            before = self.site()
            # Without the authority's key, as in containers, it can only tell what is due.
            signs = self.paths.authority_key.exists()
            site = replace(before, hosts=present_hosts(before)) if signs else before
            if site == before and not is_due(self.paths, site, now):
                return False
            ensure_certificates(self.paths, site, now)
            write_private(self.paths.site, site.dump())
        self.reload()
        return True

    def add(self, name: str, role: Role, password: str) -> None:
        """Let somebody connect from now on.

        Raises:
            UsageProblem: the name is taken or is none.
        """
        if role is Role.VIEWER and len(name) <= _LONGEST < len(self.user_name(name)):
            most = _LONGEST - len(self.user_name(""))  # its replies come below the whole name
            raise UsageProblem(f"a viewer of this team has a name of {most} letters at most")
        with self.changing() as store:
            store(self.users().adding(User(name, role, hash_password(password))))

    def remove(self, name: str) -> None:
        """Let a user connect no longer, invited again or not; its connection ends."""
        with self.changing() as store:
            store(self.users().without(name))
            Invitations(self.paths.invites).withdraw(name)
            for kind in ("people", "services"):
                self.paths.settings(kind, name).unlink(missing_ok=True)

    def reload(self) -> bool:
        """Let a running mosquitto read again what changed; False if none runs on this folder.

        Raises:
            RoostError: it belongs to another user, or does not get to run.
        """
        pid = started_pid(self.paths)
        if sys.platform == "win32" or pid is None:
            return False
        await_reload(self.site())
        try:
            os.kill(pid, signal.SIGHUP)
        except PermissionError:
            raise RoostError(
                f"mosquitto (pid {pid}) belongs to another user: `sudo kill -HUP {pid}` lets it "
                "read what changed"
            ) from None
        return True

    def write_environment(self, kind: str, name: str, settings: dict[str, str]) -> Path:
        """Keep settings with a password in a file that only its owner may read."""
        file = self.paths.settings(kind, name)
        private_folder(file.parent)
        write_private(file, "".join(f"{key}={value}\n" for key, value in settings.items()))
        return file

    def read_environment(self, kind: str, name: str) -> dict[str, str]:
        """Settings that were written for one who connects."""
        lines = self.paths.settings(kind, name).read_text().splitlines()
        return {key: value for key, _, value in (line.partition("=") for line in lines)}

    def environment(self, name: str, password: str, url: str) -> dict[str, str]:
        """Settings of one who connects from this machine, or takes `ca.pem` along."""
        site = self.site()
        if self.paths.of_team and url == site.service_url:
            url = site.url  # only there is the client id one that other teams cannot guess
        found = {"ROOST_BROKER": url, "ROOST_USERNAME": self.user_name(name), _PASSWORD: password}
        if url.startswith("mqtts:"):
            found["ROOST_CA_FILE"] = str(self.paths.authority)
        if site.prefix:
            found["ROOST_TOPIC_PREFIX"] = site.prefix
        if name == MANAGER:
            found["ROOST_GENERATED_ACL"] = "true"
        return found

    def _with_everyone(self, site: Site) -> Users:
        """Who is there, and the services and the first operator; all their settings anew.

        Raises:
            UsageProblem: a device has a name that a service needs by now.
        """
        users, passwords = self.users(), dict[str, str]()
        for name, role in MEANT_FOR.items():
            if name in users.by_name and users.by_name[name].role is not role:
                if name in NEWER and users.by_name[name].role is not Role.DEVICE:
                    continue  # a person had it first
                raise UsageProblem(f"revoke {name}, and invite it under another name: {_TAKEN}")
            known = (
                setting_in(self._settings_of(name), _PASSWORD) if name in users.by_name else None
            )
            passwords[name] = known or new_password()
            if known is None:
                user = User(name, role, hash_password(passwords[name]))
                users = users.without(name).adding(user)
        for name, password in passwords.items():
            url = site.service_url if MEANT_FOR[name] is Role.SERVICE else site.people_url
            if name == BRIDGE and site.loopback_port is not None:
                url = site.service_url
            settings = self.environment(name, password, url)
            if name in _SECOND_USER:  # one process that connects as two users
                other, prefix = _SECOND_USER[name]
                settings[f"ROOST_{prefix}_USERNAME"] = self.user_name(other)
                settings[f"ROOST_{prefix}_PASSWORD"] = passwords[other]
            self.write_environment(self._settings_of(name).parent.name, name, settings)
        return users

    def service_environments(self, names: Iterable[str]) -> dict[str, dict[str, str]]:
        """Settings of services; none for one whose name a person had before it came."""
        kept = (name for name in names if self.paths.settings("services", name).exists())
        return {name: self.read_environment("services", name) for name in kept}

    def local_devices(self, names: Sequence[str]) -> dict[str, dict[str, str]]:
        """Let proplets of this machine connect; their settings by name.

        Raises:
            UsageProblem: somebody else has such a name.
        """
        site, found = self.site(), dict[str, dict[str, str]]()
        with self.changing() as store:
            users = self.users()
            for name in names:
                password = setting_in(self.paths.settings("services", name), _PASSWORD)
                if name in users.by_name and password is None:
                    raise UsageProblem(
                        f"{name} is a board that has joined, or a user: revoke it, or run fewer "
                        "--proplets here"
                    )
                if name not in users.by_name or password is None:
                    password = new_password()
                    users = users.adding(User(name, Role.DEVICE, hash_password(password)))
                found[name] = self.environment(name, password, site.service_url)
                self.write_environment("services", name, found[name])
            store(users)
        return found

    def _settings_of(self, name: str) -> Path:
        return self.paths.settings("people" if name == OPERATOR else "services", name)

    def changed_by_others(self) -> list[Path]:
        """The files of passwords and rights that are not what follows from its users.

        Raises:
            RoostError: what they follow from cannot be read.
            OSError: they are another user's.
        """
        with locked(self.paths.shared):
            site = self.site()
            wanted = self._rights(site, self.users(), workload_topics(site))
            found = {file: file.read_bytes() for file in wanted if file.exists()}
        return [file for file, text in wanted.items() if found.get(file) != text.encode()]

    def _write_rights(self, site: Site, users: Users, workloads: WorkloadTopics) -> None:
        for file, text in self._rights(site, users, workloads).items():
            write_private(file, text, owner=site.run_as)
        if self.paths.of_team:
            whole = BrokerFolder(self.paths.shared)
            whole._write_rights(whole.site(), whole.users(), workload_topics(whole.site()))

    def _rights(self, site: Site, users: Users, workloads: WorkloadTopics) -> dict[Path, str]:
        """What the broker reads of who may connect, and what each may do."""
        everyone, user_prefix = tuple(Role), self.user_name("")
        teams = [each.paths for each in self.teams()]
        listeners = {
            "everyone": everyone,
            "devices": (Role.SERVICE, Role.DEVICE, Role.VIEWER, Role.SENSOR),
            "people": (Role.OPERATOR, Role.BRIDGE),
        }
        passwords = {
            self.paths.passwords(name): users.password_file(*roles, user_prefix=user_prefix)
            + _joined(each.passwords(name) for each in teams)
            for name, roles in listeners.items()
        }
        acl = mosquitto_acl(
            workloads,
            prefix=site.prefix,
            proplets=users.named(Role.DEVICE),
            operators=users.named(Role.OPERATOR),
            viewers=users.named(Role.VIEWER),
            sensors=users.named(Role.SENSOR),
            anonymous=site.loopback_port is not None and not self.paths.of_team,
            user_prefix=user_prefix,
        )
        return {**passwords, self.paths.acl: acl + _joined(each.acl for each in teams)}


def _joined(files: Iterable[Path]) -> str:
    """Return what teams have generated; one that is being made has nothing yet."""
    return "".join(file.read_text() for file in files if file.exists())


def workload_topics(site: Site) -> WorkloadTopics:
    """Return the topics that a site's workload bindings name.

    Raises:
        UsageProblem: the bindings cannot be read.
    """
    return _topics_in(site.workloads, site.builtin_workloads)


def _topics_in(folder: str, builtin: str) -> WorkloadTopics:
    try:
        return topics_of(BindingLayers(Path(folder), Path(builtin) if builtin else None).load())
    except BindingsInvalid as problem:
        raise UsageProblem(
            f"rights follow from the workload bindings, and those are refused:\n{problem}"
        ) from problem
