"""The loops that keep a server's or a broker's copy of the site up to date."""

import threading
from collections.abc import Callable
from contextlib import closing
from typing import Final

from roost.chassis.logs import get_logger
from roost.chassis.storage.disk_faults import writable_bytes
from roost.client.errors import RoostError
from roost.site.broker_folder import BrokerFolder
from roost.site.device_admin import apply_user_changes
from roost.site.shared import settings_mirror
from roost.site.shared.assets import sync_assets
from roost.site.shared.database import SiteDatabase, require_head
from roost.site.shared.membership import BROKER, Membership
from roost.site.shared.status import Roles, local_roles
from roost.site.state_dir import StateDir

_POLL_S: Final = 0.5
_POLLS_PER_HEARTBEAT: Final = 4
_MIN_FREE_BYTES: Final = 16_000_000
"""A disk with less counts as full: services that fail or yield free a little space."""


class SettingsFollower:
    """Copies the site's settings when they change, and reports this machine's heartbeat."""

    def __init__(self, folder: BrokerFolder, member: Membership) -> None:
        self._folder, self._member = folder, member
        self._copied: object = None
        self._users = folder.users()
        self._polls = 0

    def poll(self, database: SiteDatabase) -> None:
        """Apply any change. A broker also reloads Mosquitto and clears revoked devices."""
        root = self._folder.paths.root
        version = require_head(self._member, database).version
        # A command that was killed before its commit leaves local changes, which are undone.
        files = settings_mirror.file_identities(root)
        is_changed = (version, files) != self._copied
        if is_changed:
            version, files = settings_mirror.update(root, self._member, database)
            if self._member.role == BROKER:
                apply_user_changes(self._folder, self._users)
                self._users = self._folder.users()
            self._copied = version, files
        if is_changed or self._polls % _POLLS_PER_HEARTBEAT == 0:
            free = writable_bytes(root)
            database.report_disk(is_writable=free is None or free >= _MIN_FREE_BYTES)
            database.heartbeat(version)
        self._polls += 1


def follow(
    state: StateDir, member: Membership, on_roles: Callable[[Roles], None], stop: threading.Event
) -> None:
    """Keep a state folder up to date until `stop` is set.

    Args:
        state: The machine's state folder.
        member: Its membership.
        on_roles: Called on a server whenever its services' roles change.
        stop: Ends the loops.
    """
    follower, reported = SettingsFollower(BrokerFolder(state.broker), member), list[Roles]()

    def poll_server(database: SiteDatabase) -> None:
        follower.poll(database)
        if (roles := local_roles(member, database)) is not None and [roles] != reported:
            reported[:] = [roles]
            on_roles(roles)

    if member.role == BROKER:
        _repeat("settings", member, follower.poll, stop)
        return
    # A large upload must not delay a revocation, so assets have their own thread.
    arguments = ("assets", member, lambda database: sync_assets(state, database), stop)
    threading.Thread(target=_repeat, args=arguments, name="assets", daemon=True).start()
    _repeat("settings", member, poll_server, stop)


def _repeat(
    files: str, member: Membership, step: Callable[[SiteDatabase], None], stop: threading.Event
) -> None:
    """Run a step periodically, reconnecting after errors and logging each outage once."""
    is_failing = False
    while not stop.is_set():
        try:
            with closing(SiteDatabase(member)) as database:
                while not stop.is_set():
                    step(database)
                    if is_failing:
                        get_logger().info("site.sync_resumed", files=files)
                    is_failing = False
                    stop.wait(_POLL_S)
        except (RoostError, OSError) as error:
            if not is_failing:
                get_logger().warning("site.sync_paused", files=files, why=str(error))
            is_failing = True
            stop.wait(_POLL_S)
