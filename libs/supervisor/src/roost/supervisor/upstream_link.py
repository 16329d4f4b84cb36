"""Configuration of `roost up --upstream`, by which this site takes part in another Roost's rounds.

The upstream Roost sees the site as a proplet that runs one program, `program:site`. The settings
are stored in the state folder, so the next `roost up` reconnects; `--upstream off` removes them.

    upstream/proplet.env          the upstream broker's address and credentials
    upstream/data/programs.toml   the program that upstream rounds run; the owner may edit it
    upstream/login.json           the same credentials, for that program
    upstream/state/               tasks in progress
"""

import os
import sys
from pathlib import Path

from roost.chassis.files import write_atomic
from roost.chassis.network.route import TUNNEL_VARIABLE, TunnelRoute
from roost.client.errors import RoostError, UsageError
from roost.client.ids import SITE_PROGRAM, require_id
from roost.client.mqtt.connection import BrokerConnection, broker_settings
from roost.client.state.queries import list_proplets
from roost.hierarchy.update_acceptance import encode_login_file
from roost.proplet.file_names import PROGRAMS_FILE_NAME
from roost.site.device.allowed_programs import allow_program, build_program_entry, read_programs
from roost.site.device_enrollment import DeviceFolder, enroll
from roost.site.invitations import InvitationUrl
from roost.site.state_dir import StateDir
from roost.supervisor.processes.child_process import ProcessSpec

OFF = "off"
"""The value of `--upstream` that disconnects the site."""
_JOIN = "roost-join:"
_BROKER, _LOGIN = "--broker", "--login"
_MODULE = "roost.cli.upstream.site_round"


class UpstreamLink:
    """This site's link to an upstream Roost.

    Args:
        state: This Roost's state folder.
    """

    def __init__(self, state: StateDir) -> None:
        self._device_dir = DeviceFolder(state.root / "upstream")
        self._login = self._device_dir.root / "login.json"
        self._state = state

    def configure(self, upstream: str | None, site: str | None) -> None:
        """Store the upstream setting: an invitation, a broker URL, `off`, or None for no change.

        Raises:
            UsageError: If the site name is missing, invalid or taken, or the options conflict.
            NoBroker: If the invitation's server is unreachable.
            RoostError: If the invitation is rejected.
        """
        if upstream is None:
            if site is not None:
                raise UsageError("--site sets this site's upstream name and needs --upstream URL")
            return
        if upstream == OFF:
            for file in (self._device_dir.settings, self._login):
                file.unlink(missing_ok=True)
        elif upstream.startswith(_JOIN):
            invitation = InvitationUrl.parse(upstream)
            if self._device_dir.is_enrolled(invitation):
                raise UsageError(
                    "this site is already linked to an upstream Roost: disconnect it with `roost "
                    "up --upstream off`"
                )
            enroll(self._device_dir, invitation)
        else:
            self._save(broker_settings(broker=upstream).broker, site)

    def _save(self, broker: str, site: str | None) -> None:
        if site is None:
            raise UsageError("specify this site's name at the upstream Roost with --site NAME")
        if self.name_and_broker() != (require_id("site", site), broker):
            _require_unused_name(site, broker)
        settings = {
            "ROOST_BROKER": broker,
            "ROOST_PROPLET_ID": site,
            "ROOST_STATE_DIR": str(self._device_dir.root / "state"),
            "ROOST_DATA_DIR": str(self._device_dir.root / "data"),
        }
        self._device_dir.write_settings(settings)

    def name_and_broker(self) -> tuple[str, str] | None:
        """Return this site's upstream name and the upstream broker's URL, or None if not linked."""
        settings = self._settings()
        return (settings["ROOST_PROPLET_ID"], settings["ROOST_BROKER"]) if settings else None

    def find_tunnel(self) -> TunnelRoute | None:
        """Return the route to the upstream's public URL, or None if the link is direct."""
        settings = self._settings()
        url = settings.get(TUNNEL_VARIABLE)
        return TunnelRoute(url, {**os.environ, **settings}) if url else None

    def _settings(self) -> dict[str, str]:
        return self._device_dir.read_settings() if self._device_dir.settings.exists() else {}

    def program(self, broker: str) -> tuple[ProcessSpec, str] | None:
        """Return the upstream proplet's process spec and a description; None if not linked.

        Args:
            broker: The URL of this site's broker.
        """
        settings = self._settings()
        if not settings:
            return None
        data = Path(settings["ROOST_DATA_DIR"])
        data.mkdir(parents=True, exist_ok=True)
        self._allow(data / PROGRAMS_FILE_NAME, broker)
        name, url = settings["ROOST_PROPLET_ID"], settings["ROOST_BROKER"]
        about = (
            f"upstream: this site is {name} at {url}; rounds there reach it through "
            f"`{SITE_PROGRAM}`"
        )
        argv = (sys.executable, "-m", "roost.proplet")
        env = {"ROOST_GUESTS": "false", **settings}
        return ProcessSpec("upstream", argv, env), about

    def _allow(self, file: Path, broker: str) -> None:
        """Allow the program that runs upstream rounds, or update its broker and login.

        Other edits to an existing entry are preserved.
        """
        entry = read_programs(file).get(SITE_PROGRAM)
        login = (_LOGIN, str(self._share_login()))
        if entry is None:
            module = (sys.executable, "-m", _MODULE, _BROKER, broker, *login)
            allow_program(
                file,
                SITE_PROGRAM,
                build_program_entry(module, Path(sys.prefix), network=True, stay=True),
            )
            return
        argv, readable = list(entry.command), entry.read
        if _BROKER in argv[:-1]:
            argv[argv.index(_BROKER) + 1] = broker
        # Stored: 0.1.0
        if _MODULE in argv and _LOGIN not in argv:  # The entry is from an earlier release.
            argv, readable = [*argv, *login], (*readable, login[1])
        changed = entry.model_copy(update={"command": tuple(argv), "read": readable})
        if changed != entry:
            allow_program(file, SITE_PROGRAM, changed)

    def _share_login(self) -> Path:
        """Write the upstream credentials for the site program, and return the file.

        The program uses them to check whether its updates were aggregated. If root runs Roost, the
        program runs as another user, so the file is world-readable inside a private folder.
        """
        content = encode_login_file(self._settings())
        write_atomic(self._login, content, mode=0o644)
        return self._login


def _require_unused_name(site: str, broker: str) -> None:
    """Reject a name that is online upstream, since the two clients would disconnect each other.

    Raises:
        UsageError: If a site or device with this name is online there.
    """
    try:
        with BrokerConnection.connect(broker) as connection:
            devices = list_proplets(connection)
    except RoostError:
        return  # Without a link, the site works on its own.
    if any(device.name == site and device.online for device in devices):
        raise UsageError(
            f"{site!r} is already connected to the Roost at {broker}: choose another --site. If "
            "that was this site and its machine just crashed, wait a minute"
        )
