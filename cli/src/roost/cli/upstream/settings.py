"""`roost up --upstream`: this whole site takes part in the rounds of another Roost.

To that one the site is a proplet that runs one program, `program:site`. What it needs lies in the
state folder, so that the next `roost up` takes part again; `--upstream off` removes it.

    upstream/proplet.env      where the other broker is, and as whom to connect
    upstream/data/programs.toml   what its rounds run here; the owner may change it
    upstream/login.json       the same login, for the program that runs them
    upstream/state/           tasks that are under way
"""

import shlex
import sys
from pathlib import Path

from roost.chassis.files import write_whole
from roost.cli.children import Program
from roost.cli.errors import UsageProblem
from roost.cli.programs import allow, entry_of, read
from roost.cli.state import StateDir
from roost.cli.upstream.verdicts import login_of
from roost.client.connection import Wire, broker_settings
from roost.client.errors import RoostError
from roost.client.ids import SITE, require_id
from roost.client.retained import proplets
from roost.proplet.runtimes.program.entries import NAME
from roost.site.board import Board, enrol
from roost.site.invitations import JoinLine

#: Ends the taking part.
OFF = "off"
_JOIN = "roost-join:"
_BROKER, _LOGIN = "--broker", "--login"
_MODULE = "roost.cli.upstream.site_round"


class Upstream:
    """The other Roost, as this one knows it.

    Args:
        state: The folder of this Roost.
    """

    def __init__(self, state: StateDir) -> None:
        self._board = Board(state.root / "upstream")
        self._login = self._board.root / "login.json"
        self._state = state

    def choose(self, upstream: str | None, site: str | None) -> None:
        """Keep what was said: an invitation, a broker's URL, or `off`; None: as before.

        Raises:
            UsageProblem: a broker without a name for this site, or a name that is none or taken.
            NoBroker: nobody answers to the invitation.
            RoostError: the invitation is refused.
        """
        if upstream is None:
            if site is not None:
                raise UsageProblem("--site names this site to another Roost: add --upstream URL")
            return
        if upstream == OFF:
            for file in (self._board.settings, self._login):
                file.unlink(missing_ok=True)
        elif upstream.startswith(_JOIN):
            invitation = JoinLine.parse(upstream)
            if self._board.is_taken(invitation):
                raise UsageProblem(
                    "this site takes part in another Roost already: `roost up --upstream off` "
                    "ends that"
                )
            enrol(self._board, invitation)
        else:
            self._keep(broker_settings(broker=upstream).broker, site)

    def _keep(self, broker: str, site: str | None) -> None:
        if site is None:
            raise UsageProblem("name this site as the other Roost shall know it: --site NAME")
        if self.where() != (require_id("site", site), broker):
            _refuse_taken(site, broker)
        settings = {
            "ROOST_BROKER": broker,
            "ROOST_PROPLET_ID": site,
            "ROOST_STATE_DIR": str(self._board.root / "state"),
            "ROOST_DATA_DIR": str(self._board.root / "data"),
        }
        self._board.keep(settings)

    def where(self) -> tuple[str, str] | None:
        """This site's name in the other Roost, and the broker there; None: there is no other."""
        settings = self._settings()
        return (settings["ROOST_PROPLET_ID"], settings["ROOST_BROKER"]) if settings else None

    def _settings(self) -> dict[str, str]:
        if not self._board.settings.exists():
            return {}
        words = shlex.split(self._board.settings.read_text())
        return dict(word.split("=", 1) for word in words)

    def program(self, broker: str) -> tuple[Program, str] | None:
        """What connects to the other Roost, and a line for a person; None: there is none.

        Args:
            broker: Where the broker of this site is.
        """
        settings = self._settings()
        if not settings:
            return None
        data = Path(settings["ROOST_DATA_DIR"])
        data.mkdir(parents=True, exist_ok=True)
        self._allow(data / NAME, broker)
        name, there = settings["ROOST_PROPLET_ID"], settings["ROOST_BROKER"]
        about = f"this site is {name} to the Roost at {there}: `{SITE}` runs its rounds there"
        argv = (sys.executable, "-m", "roost.proplet")
        mine = {"ROOST_GUESTS": "false", **settings}
        return Program("upstream", argv, mine), about

    def _allow(self, file: Path, broker: str) -> None:
        """Allow the program, or tell it where this site's broker is now; the rest stays."""
        there = read(file).get(SITE)
        login = (_LOGIN, str(self._share_login()))
        if there is None:
            module = (sys.executable, "-m", _MODULE, _BROKER, broker, *login)
            allow(file, SITE, entry_of(module, Path(sys.prefix), network=True, stay=True))
            return
        words, seen = list(there.command), there.read
        if _BROKER in words[:-1]:
            words[words.index(_BROKER) + 1] = broker
        if _MODULE in words and _LOGIN not in words:  # an earlier Roost allowed it
            words, seen = [*words, *login], (*seen, login[1])
        changed = there.model_copy(update={"command": tuple(words), "read": seen})
        if changed != there:
            allow(file, SITE, changed)

    def _share_login(self) -> Path:
        """Write this site's login there for the program, which asks what counted; return the file.

        Where root runs Roost the program is another user. It is shown this file, and the folder
        around it keeps everybody else out.
        """
        content = login_of(self._settings())
        write_whole(self._login, content, mode=0o644)
        return self._login


def _refuse_taken(site: str, broker: str) -> None:
    """Refuse the name of a site or device that is connected there: each would end the other's line.

    Raises:
        UsageProblem: there is one.
    """
    try:
        with Wire.connect(broker) as wire:
            there = proplets(wire)
    except RoostError:
        return  # without a line this site works alone
    if any(each.name == site and each.online for each in there):
        raise UsageProblem(
            f"the Roost at {broker} has a {site!r} already, which is connected: choose another "
            "--site. If it was this site, and its machine broke down just now, wait a minute"
        )
