"""`--team`: a command acts on a team's state folder, as that team's operator."""

import os
from collections.abc import Iterator
from contextlib import contextmanager

from roost.cli.state import StateDir


@contextmanager
def acting(state: StateDir, team: str | None) -> Iterator[StateDir]:
    """Yield the state folder that is meant; meanwhile a team's settings are in the environment.

    Args:
        state: What `--state` names: the site's folder, or a team's own.
        team: What `--team` names.

    Raises:
        UsageProblem: there is no such team.
    """
    site = state.site or state
    name = team if team is not None or state.site is None else state.root.name
    if name is None:
        yield state
        return
    from roost.site import acl, folder, teams  # noqa: PLC0415 - not for other commands

    found = teams.folder_of(folder.BrokerFolder(site.broker), name)
    password = found.read_environment("people", acl.OPERATOR)["ROOST_PASSWORD"]
    before = dict(os.environ)
    # Not the rest of that file: the machine may have another address by now.
    os.environ.update(found.environment(acl.OPERATOR, password, found.site().people_url))
    try:
        yield site.team(name)
    finally:
        os.environ.clear()
        os.environ.update(before)
