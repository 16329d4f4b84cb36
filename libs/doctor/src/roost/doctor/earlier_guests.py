"""Checks that name the features for which an owner has not allowed this release's guests."""

from collections.abc import Callable, Collection, Iterator
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Final

from roost.chassis.transfer.blobs import file_sha256
from roost.client.mqtt.connection import image_reference
from roost.client.state.read_model import EntityKind, ReadModel
from roost.client_wasm import (
    guest_digest,
    released_guests,
    released_stats_guests,
    stats_guest_digest,
)
from roost.doctor.finding import WARNING, Finding
from roost.proplet.core.data_grants import DataAccessGrant
from roost.protocol.task.presence import Presence
from roost.site.device.mount_rules import read_rules

_MAX_FINDINGS: Final = 20
_NEW_IN_TRAINING: Final = "reconciled columns and anomaly detectors that ignore constant inputs"
_NEW_IN_STATISTICS: Final = "`cox --holdout`, Poisson and Tweedie trees, and reconciled columns"


def check_allowed_guests(site: ReadModel, local: Collection[str]) -> Iterator[Finding]:
    """Warn about devices, other than the `local` ones, that allow only an earlier guest."""
    names = (name for name in site.names(EntityKind.PROPLET) if name not in local)
    findings = (
        finding
        for presence in filter(None, map(site.presence, names))
        for dataset in presence.guarded
        for finding in _check_dataset(
            presence.proplet_id, dataset, partial(_is_announced, presence, dataset), ""
        )
    )
    return islice(findings, _MAX_FINDINGS)


def check_own_rules(proplet: str, rules: Path, selector: str) -> Iterator[Finding]:
    """Warn about the datasets in a rules file that allow only an earlier guest.

    `selector` holds the options that make `roost data allow` edit that file.

    Raises:
        UsageError: If the file is invalid or unreadable.
    """
    grants = read_rules(rules)
    for dataset in dict.fromkeys(grant.mount for grant in grants):
        own = [grant for grant in grants if grant.mount == dataset]
        yield from _check_dataset(proplet, dataset, partial(_is_granted, own), selector)


def _is_announced(presence: Presence, dataset: str, digest: str) -> bool:
    return bool(presence.may_read(dataset, image_reference(digest)))


def _is_granted(grants: Collection[DataAccessGrant], digest: str) -> bool:
    return any(grant.admits(digest) for grant in grants)


def _check_dataset(
    proplet: str, dataset: str, may_read: Callable[[str], bool], selector: str
) -> Iterator[Finding]:
    """Name what a dataset lacks. `may_read` takes the SHA-256 digest of a guest."""

    def warn(kind: str, features: str, fix: str) -> Finding:
        text = (
            f"only an earlier {kind} guest may read {dataset!r}. It keeps working, but lacks new "
            f"features, such as {features}. To allow them, the owner can {fix}"
        )
        return Finding(f"data of {proplet}", WARNING, text)

    if not may_read(guest_digest()) and any(map(may_read, map(file_sha256, released_guests()))):
        command = " ".join(filter(None, ["roost data allow", selector, f"--dataset {dataset}"]))
        fix = f"run `{command} --renew` on an upgraded device"
        yield warn("training", _NEW_IN_TRAINING, fix)
    if not may_read(stats_guest_digest()) and any(map(may_read, released_stats_guests())):
        fix = (
            "repeat the `roost stats allow` or `roost data allow --trees` that allowed it, with "
            "the same options, on an upgraded device"
        )
        yield warn("statistics", _NEW_IN_STATISTICS, fix)
