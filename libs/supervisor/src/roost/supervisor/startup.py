"""The last steps of `roost up`: storing its options, its closing lines, and detaching."""

import os
from collections.abc import Sequence
from dataclasses import dataclass

from roost.client.errors import RoostError
from roost.site import site_file
from roost.site.broker_folder import BrokerFolder
from roost.site.lockout import describe_restored_options, find_lockout
from roost.site.reporting import Reporter
from roost.site.state_dir import StateDir
from roost.supervisor.detach import DetachedConsole
from roost.wire.notes import Note


@dataclass
class Startup:
    """The steps that follow a successful start. Each runs once, even if readiness is repeated.

    Attributes:
        out: The receiver of the closing lines.
        state: The state folder.
        changes: The options to store, or None if this start does not use `roost.toml`.
        console: The output of a detached start, or None in the foreground.
    """

    out: Reporter
    state: StateDir
    changes: site_file.Options | None
    console: DetachedConsole | None = None
    _is_ready: bool = False
    _is_finished: bool = False

    def on_ready(self, missing: Sequence[str]) -> None:
        """Store the options, now that they are known to work.

        Raises:
            RoostError: If the start is detached, and some services are `missing`.
        """
        if self._is_ready:
            return
        if missing and self.console is not None:
            raise self.console.startup_error(missing)
        self._is_ready = True
        if self.changes:
            try:
                site_file.store_options(self.state.site_file, self._with_hosts(self.changes))
            except (RoostError, OSError) as error:
                self.out.note(
                    Note.warning(f"cannot store the options, so give them again: {error}")
                )

    def _with_hosts(self, changes: site_file.Options) -> site_file.Options:
        """Add the hosts to a new listener, so that the file owns them from now on.

        Otherwise the broker's settings would, which a failed start can change as well.
        """
        options = site_file.read_options(self.state.site_file) | changes
        if not changes.get("listen") or changes.get("broker") or "hosts" in options:
            return changes
        site = BrokerFolder(self.state.broker).site()
        return {**changes, "hosts": list(site.hosts) if site.chosen_hosts else []}

    def finish(self) -> None:
        """Print the closing lines, of which a lockout is the last, and detach."""
        if self._is_finished:
            return
        self._is_finished = True
        out, state = self.out, self.state
        if self.console is not None:
            out.result(
                {"event": "detached", "pid": os.getpid(), "logs": str(state.logs)},
                f"Roost runs in the background (pid {os.getpid()}), with logs in {state.logs}. "
                f"`roost status{state.option}` checks it, and `roost down{state.option}` stops it.",
            )
        if self.changes is not None:
            if note := describe_restored_options(state):
                out.note(Note.warning(note))
            if lockout := find_lockout(state):
                warning = Note.warning(str(lockout))
                out.result({"event": "lockout", "command": lockout.command}, str(warning))
        if self.console is not None:
            self.console.release_terminal()
