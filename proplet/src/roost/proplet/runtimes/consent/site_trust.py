"""The owner's stored decision on whether to trust the site. Only the owner's commands write it."""

from pathlib import Path
from typing import Final

from pydantic import BaseModel, ConfigDict
from roost.projects.errors import ProjectError
from roost.proplet.runtimes.stored_files import read_stored

TRUST_FILE_NAME: Final = "site-trust.json"


class SiteTrust(BaseModel):
    """The owner's answer to all requests of the site.

    Attributes:
        trusted: Whether requests need no approval, or None if the owner has not decided.
        no_sandbox: Whether the projects that it covers may run where the sandbox does not work.
        at: The Unix time of the decision.
    """

    model_config = ConfigDict(frozen=True, defer_build=True)

    trusted: bool | None = None
    no_sandbox: bool = False
    at: float = 0.0


def read_site_trust(state_dir: Path) -> SiteTrust:
    """Return the owner's stored decision. Raise `ProjectError` if it is unreadable."""
    return read_stored(state_dir / TRUST_FILE_NAME, SiteTrust, "repeat `roost device trust`")


def is_site_trusted(state_dir: Path, *, by_setting: bool) -> bool:
    """Return whether any program may read the datasets without own terms.

    The owner's stored decision overrides the proplet's setting, and an unreadable one means no.
    """
    try:
        decision = read_site_trust(state_dir).trusted
    except ProjectError:  # The installer of projects logs it.
        return False
    return by_setting if decision is None else decision
