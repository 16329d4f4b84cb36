"""Render the password files and the ACL of a site or a team from its users."""

from collections.abc import Iterable, Sequence
from dataclasses import astuple, dataclass
from pathlib import Path
from typing import Final

from roost.client.errors import UsageError
from roost.manager.core.bindings.topics import USER, WorkloadTopics
from roost.site import acl
from roost.site.accounts import role_acl
from roost.site.accounts.cluster_access.accounts import AccountFile
from roost.site.accounts.users import REQUESTERS, BrokerUsers, Role
from roost.site.paths import SitePaths
from roost.site.service_registry import BRIDGE
from roost.site.settings import SiteSettings

MAX_BRIDGE_DENIALS = 150_000
"""Mosquitto frees a user's rules recursively, so a much longer list overflows its stack."""
_DASHBOARD: Final = "dashboard"
_LISTENERS: Final = {
    "everyone": tuple(Role),
    "devices": (Role.SERVICE, Role.DEVICE, Role.VIEWER, Role.SENSOR),
    "people": (*REQUESTERS, Role.BRIDGE),
}


@dataclass(frozen=True)
class AuthFiles:
    """The inputs from which a directory's password files and ACL are generated.

    Attributes:
        paths: The directory of the site or team.
        site: Its settings.
        users: Its users.
        workloads: The topics of its bindings.
        user_prefix: The prefix of a team's user names at the broker.
        teams: The directories of a site's teams, whose files are appended.
        is_shared: Whether several machines share the site.
    """

    paths: SitePaths
    site: SiteSettings
    users: BrokerUsers
    workloads: WorkloadTopics
    user_prefix: str
    teams: Sequence[SitePaths]
    is_shared: bool

    def render(self) -> dict[Path, str]:
        """Return the text of each file, in the order in which the files must be written."""
        if self.site.cluster is not None:
            return {self.paths.accounts: self._render_accounts()}
        passwords = {
            self.paths.passwords(name): self.users.password_file(
                *roles, user_prefix=self.user_prefix
            )
            + _concatenate(team.passwords(name) for team in self.teams)
            for name, roles in _LISTENERS.items()
        }
        if self.is_shared and _DASHBOARD in self.users.by_name:  # One connection per server.
            dashboard = BrokerUsers({_DASHBOARD: self.users.by_name[_DASHBOARD]})
            passwords[self.paths.passwords("people")] += dashboard.password_file(Role.SERVICE)
        rules = {self.paths.acl: self._render_acl()}
        # A new user's denials must precede its password. The first ACL marks the end of setup.
        return rules | passwords if self.paths.acl.exists() else passwords | rules

    def check_size(self) -> None:
        """Check that Mosquitto can reload the rules that separate the bridge from the devices.

        Raises:
            UsageError: If there are too many.
        """
        devices, phones = self.users.names_with_role(Role.DEVICE), self.site.phones
        bridge = acl.compact_bridge_permissions(self.workloads, [USER], phones)
        denials = [topic for topic in bridge.deny if USER in topic]
        if self.site.cluster is None and len(denials) * len(devices) > MAX_BRIDGE_DENIALS:
            remedy = "run `roost device phone restrict`" if phones is None else "use a second site"
            raise UsageError(
                f"Mosquitto cannot deny the phone bridge access to {len(devices):,} devices "
                f"(at most {MAX_BRIDGE_DENIALS // len(denials):,}): {remedy}"
            )

    def per_device_topics(self) -> list[str]:
        """Return the filters of the device permissions that cannot be patterns in a large site."""
        listed = self._plan_device_role(devices=[])[0].per_device
        return sorted({*listed.read, *listed.write})

    def _render_accounts(self) -> str:
        """Render a cluster's accounts. A cluster cannot confine the phone bridge, so omit it."""
        users, devices = self.users.by_name, self.users.names_with_role(Role.DEVICE)
        return AccountFile(
            prefix=self.site.prefix,
            user_prefix=self.user_prefix,
            device_permissions=_sorted(acl.proplet_permissions(self.workloads)),
            devices={name: users[name].password_hash for name in devices},
            others={
                name: (users[name].password_hash, _sorted(permissions))
                for name, permissions in self._permissions(devices=[]).items()
                if name in users and users[name].role is not Role.BRIDGE
            },
        ).model_dump_json()

    def _render_acl(self) -> str:
        site, is_team = self.site, self.paths.is_team
        devices = self.users.names_with_role(Role.DEVICE)
        anonymous = (site.loopback_port is not None or self.is_shared) and not is_team
        teams = _concatenate(team.acl for team in self.teams)
        # A pattern cannot remove a team's prefix from a user name.
        if is_team or (len(devices) <= role_acl.MAX_LISTED_DEVICES and site.phones is None):
            listed = acl.render_acl(
                self._permissions(devices),
                prefix=site.prefix,
                anonymous=anonymous,
                user_prefix=self.user_prefix,
            )
            return listed + teams
        role, users = self._plan_device_role(devices)
        names = {*self.users.by_name, *_names_with_password(self.teams)}
        rules = role_acl.render_role_acl(
            role,
            users,
            prefix=site.prefix,
            devices=devices,
            outsiders=sorted(names.difference(devices, users)),
            anonymous=anonymous,
        )
        revoked = role_acl.render_revoked(
            _concatenate([self.paths.acl]), _names_with_password([self.paths]), names
        )
        return rules + teams + revoked

    def _plan_device_role(
        self, devices: Sequence[str]
    ) -> tuple[role_acl.DeviceRole, dict[str, acl.Permissions]]:
        """Return the device role, and the permissions of the site's other users."""
        users = self._permissions(devices=[])
        users[BRIDGE] = acl.compact_bridge_permissions(self.workloads, devices, self.site.phones)
        device = acl.proplet_permissions(self.workloads)
        return role_acl.plan_device_role(device, users, self.site.prefix), users

    def _permissions(self, devices: Sequence[str]) -> dict[str, acl.Permissions]:
        names = self.users.names_with_role
        return acl.user_permissions(
            self.workloads,
            proplets=devices,
            operators=names(Role.OPERATOR),
            administrators=names(Role.ADMINISTRATOR),
            analysts=names(Role.ANALYST),
            viewers=names(Role.VIEWER),
            sensors=names(Role.SENSOR),
            user_prefix=self.user_prefix,
        )


def _sorted(permissions: acl.Permissions) -> acl.Permissions:
    return acl.Permissions(*(sorted(set(filters)) for filters in astuple(permissions)))


def _names_with_password(folders: Iterable[SitePaths]) -> list[str]:
    lines = _concatenate(folder.passwords("everyone") for folder in folders).splitlines()
    return [line[:end] for line in lines if (end := line.find(":$")) > 0]


def _concatenate(files: Iterable[Path]) -> str:
    """Concatenate generated files, skipping those that do not exist yet."""
    return "".join(file.read_text(errors="replace") for file in files if file.exists())
