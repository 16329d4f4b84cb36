"""The process that keeps a shared site's state folder up to date: `python -m … STATE_FOLDER`."""

import sys
import threading
from dataclasses import asdict

from roost.chassis.logs import configure, log_format_from_env
from roost.site.broker_folder import BrokerFolder
from roost.site.shared.membership import BROKER, Membership
from roost.site.shared.status import Roles
from roost.site.standby.follower import follow
from roost.site.state_dir import StateDir
from roost.supervisor.broker_reset import reset_when_abandoned
from roost.supervisor.broker_watchdog import start_broker_watchdog
from roost.supervisor.processes.report_pipe import report_to_supervisor


def main(state: StateDir) -> None:
    """Follow the site until a signal stops the process."""
    configure("site-sync", "info", log_format_from_env())
    member = Membership.read(state.broker)
    if member is None:
        sys.exit(f"{state.broker} is no longer part of a shared site: restart Roost")
    stop = threading.Event()
    if member.role == BROKER:  # The supervisor cannot do this: it must stay single-threaded.
        start_broker_watchdog(state.broker)
        args = (BrokerFolder(state.broker), stop)
        threading.Thread(target=reset_when_abandoned, args=args, name="reset", daemon=True).start()
    follow(state, member, _report, stop)


def _report(roles: Roles) -> None:
    report_to_supervisor({"event": "role", **asdict(roles)})


if __name__ == "__main__":
    main(StateDir.at(sys.argv[1]))
