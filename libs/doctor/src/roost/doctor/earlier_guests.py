"""A check for enrolled devices whose owners have not allowed this release's training guest."""

from collections.abc import Collection, Iterator
from itertools import islice
from typing import Final

from roost.client.requests.guest_compatibility import explain_guest_not_allowed
from roost.client.state.read_model import EntityKind, ReadModel
from roost.doctor.finding import WARNING, Finding

_MAX_FINDINGS: Final = 20


def check_allowed_guests(site: ReadModel, local: Collection[str]) -> Iterator[Finding]:
    """Warn about devices, other than the `local` ones, that allow only an older training guest."""
    names = (name for name in site.names(EntityKind.PROPLET) if name not in local)
    findings = (
        Finding(f"data of {presence.proplet_id}", WARNING, text)
        for presence in filter(None, map(site.presence, names))
        for dataset in presence.guarded
        if (text := explain_guest_not_allowed(presence, dataset, "this release's new features"))
    )
    return islice(findings, _MAX_FINDINGS)
