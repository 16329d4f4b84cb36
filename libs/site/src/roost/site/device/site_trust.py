"""The owner's trust in the site, which answers every request for an approval (OWNER-060)."""

import time
from pathlib import Path
from typing import Final

from roost.chassis.files import write_atomic
from roost.client.errors import UsageError
from roost.projects.errors import ProjectError
from roost.proplet.runtimes.consent.site_trust import (
    TRUST_FILE_NAME,
    SiteTrust,
    is_site_trusted,
    read_site_trust,
)
from roost.site.device.decision_history import Setting, Settings, record_change
from roost.site.device.file_locking import lock_for_edit
from roost.site.device.local_proplets import LocalProplet
from roost.site.device.machine_report import require_usable_folder

FULL_TRUST: Final = (
    "You trust the site: its guests and projects run without your approval, and may read and send "
    "any dataset that has no terms of its own. Your own terms and privacy budgets still apply."
)
_DATASETS_ONLY: Final = (
    "This device belongs to its site, whose guests may read and send any dataset that has no terms "
    "of its own. Projects still need your approval."
)


def trusts_site(proplet: LocalProplet) -> bool:
    """Return whether any program may read a proplet's datasets without own terms."""
    return is_site_trusted(proplet.state, by_setting=proplet.trusts_by_setting)


def describe_trust(proplet: LocalProplet) -> str | None:
    """Return what a proplet's trust in its site allows, in sentences; None if it has no trust."""
    if not trusts_site(proplet):
        return None
    return FULL_TRUST if _read(proplet.state).trusted else _DATASETS_ONLY


def set_site_trust(state_dir: Path, *, trusted: bool, no_sandbox: bool = False) -> None:
    """Store the owner's decision, on which a running proplet acts at once.

    Raises:
        UsageError: If the decision cannot be recorded or stored.
    """
    file = state_dir / TRUST_FILE_NAME
    require_usable_folder(file)
    with lock_for_edit(file) as target:
        try:
            old = read_site_trust(state_dir)
        except ProjectError:  # A damaged file must not prevent a withdrawal.
            old = SiteTrust()
        if (old.trusted, old.no_sandbox) == (trusted, no_sandbox):
            return  # A new time would install every project again.
        new = SiteTrust(trusted=trusted, no_sandbox=no_sandbox, at=time.time())
        record_change(target, _describe(old), _describe(new))
        try:
            write_atomic(target, new.model_dump_json().encode(), mode=0o644)
        except OSError as error:
            raise UsageError(f"cannot write {file}: {error.strerror}") from error


def read_settings(file: Path) -> Settings:
    """Return the stored decision, for the history. Raise `UsageError` if it is unreadable."""
    return _describe(_read(file.parent))


def _read(state_dir: Path) -> SiteTrust:
    try:
        return read_site_trust(state_dir)
    except ProjectError as error:
        raise UsageError(str(error)) from error


def _describe(trust: SiteTrust) -> Settings:
    if trust.trusted is None:
        return {}
    action = "granted" if trust.trusted else "withdrawn"
    values = trust.model_dump(exclude={"at"}, exclude_defaults=True)
    return {"site": Setting("trust", action, "in the site", values, at=trust.at or None)}
