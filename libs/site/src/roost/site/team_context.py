"""Runs a command as the operator of a team (`--team`), or of a site that has a standby."""

import os
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path

from roost.site.paths import CLUSTER_KEY
from roost.site.shared.membership import SERVER, Membership
from roost.site.state_dir import StateDir


@contextmanager
def team_context(state: StateDir, team: str | None) -> Iterator[StateDir]:
    """Yield the effective state folder, with the team's settings (if any) in the environment.

    Args:
        state: The value of `--state`: the site's folder or a team's.
        team: The value of `--team`.

    Raises:
        UsageError: If the team does not exist.
    """
    site = state.site or state
    name = team if team is not None or state.site is None else state.root.name
    if name is None:
        yield state
        return
    from roost.site import broker_folder, team_admin  # noqa: PLC0415 - only needed for teams

    team_dir = team_admin.get_team_folder(broker_folder.BrokerFolder(site.broker), name)
    with _as_operator(team_dir.paths.root):
        yield site.team(name)


def shared_site_login(state: StateDir, broker: str | None) -> AbstractContextManager[None]:
    """Use the operator's credentials where a standby or a cluster rules out a loopback broker.

    The user's own choice of a broker or a user takes precedence.
    """
    if broker is not None or os.environ.get("ROOST_BROKER") or os.environ.get("ROOST_USERNAME"):
        return nullcontext()
    member = Membership.read(state.broker)
    is_server = member is not None and member.role == SERVER and member.listen is not None
    if not is_server and os.access(state.broker / CLUSTER_KEY, os.R_OK):
        from roost.site.broker_folder import BrokerFolder  # noqa: PLC0415 - not for plain sites

        is_server = BrokerFolder(state.broker).has_cluster
    return _as_operator(state.broker) if is_server else nullcontext()


@contextmanager
def _as_operator(root: Path) -> Iterator[None]:
    """Put the settings of a broker directory's first operator in the environment."""
    from roost.site import acl, broker_folder  # noqa: PLC0415 - not for plain sites

    folder = broker_folder.BrokerFolder(root)
    stored = folder.read_environment("people", acl.OPERATOR)
    password = stored["ROOST_PASSWORD"]
    saved_environ = dict(os.environ)
    # Reuse only the password: the machine's address may have changed since the file was written.
    os.environ.update(folder.environment(acl.OPERATOR, password, folder.site().operator_url))
    if broker_folder.REQUESTER_VARIABLE in stored:  # The team's services have been upgraded.
        os.environ[broker_folder.REQUESTER_VARIABLE] = stored[broker_folder.REQUESTER_VARIABLE]
    try:
        yield
    finally:
        os.environ.clear()
        os.environ.update(saved_environ)
