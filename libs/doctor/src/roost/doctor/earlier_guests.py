"""Checks that name the features for which an owner has not allowed this release's guests."""

# Stored: 0.5.0

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from functools import partial
from itertools import chain, islice
from pathlib import Path
from typing import Any, Final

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
from roost.protocol.round.model_types.tree_terms import only_allows_trees
from roost.protocol.task.presence import Presence
from roost.site.device.mount_rules import read_rules

_MAX_FINDINGS: Final = 20
_TRAINING: Final = "training"
_STATISTICS: Final = "statistics"
_NEW_FEATURES: Final = {
    _TRAINING: "reconciled columns and anomaly detectors that ignore constant inputs",
    _STATISTICS: "`cox --holdout`, Poisson and Tweedie trees, and reconciled columns",
}


def check_allowed_guests(site: ReadModel, local: Collection[str]) -> Iterator[Finding]:
    """Warn about devices, other than the `local` ones, that allow only an earlier guest."""
    names = (name for name in site.names(EntityKind.PROPLET) if name not in local)
    presences = filter(None, map(site.presence, names))
    return islice(chain.from_iterable(map(_check_presence, presences)), _MAX_FINDINGS)


def check_own_rules(
    proplet: str, rules: Path, selector: str, *, needs_sudo: bool = False
) -> Iterator[Finding]:
    """Warn about the datasets in a rules file that allow only an earlier guest.

    `selector` holds the options that make `roost data allow` edit that file.

    Raises:
        UsageError: If the file is invalid or unreadable.
    """
    grants, roost = read_rules(rules), "sudo roost" if needs_sudo else "roost"
    for dataset in dict.fromkeys(grant.mount for grant in grants):
        own = [grant for grant in grants if grant.mount == dataset]
        options = f"{selector} --dataset {dataset}"
        if _needs_training_consent(partial(_is_granted, own)):
            yield _warn(proplet, dataset, _TRAINING, f"`{roost} data allow {options} --renew`")
        if _needs_statistics_consent(partial(_is_granted, own)):
            command = _renew_statistics(options, (grant.settings for grant in own))
            yield _warn(proplet, dataset, _STATISTICS, f"`{roost} {command}`")


def _check_presence(presence: Presence) -> Iterator[Finding]:
    where = "on the device (with `sudo` or `--dir`, if it enrolled that way)"
    for dataset in presence.guarded:
        may_read, options = partial(_is_announced, presence, dataset), f"--dataset {dataset}"
        if _needs_training_consent(may_read):
            # An upgrade over the air leaves the device's `roost` command at its release.
            command = f"data allow {options} --renew --image sha256:{guest_digest()}"
            yield _warn(presence.proplet_id, dataset, _TRAINING, f"`roost {command}` {where}")
        if _needs_statistics_consent(may_read):
            policies = (presence.policies or {}).get(dataset, ())
            command = _renew_statistics(options, (policy.settings for policy in policies))
            fix = f"`roost {command}` {where}, after upgrading the `roost` command there"
            yield _warn(presence.proplet_id, dataset, _STATISTICS, fix)


def _is_announced(presence: Presence, dataset: str, digest: str) -> bool:
    return bool(presence.may_read(dataset, image_reference(digest)))


def _is_granted(grants: Collection[DataAccessGrant], digest: str) -> bool:
    return any(grant.admits(digest) for grant in grants)


def _needs_training_consent(may_read: Callable[[str], bool]) -> bool:
    return not may_read(guest_digest()) and any(map(may_read, map(file_sha256, released_guests())))


def _needs_statistics_consent(may_read: Callable[[str], bool]) -> bool:
    return not may_read(stats_guest_digest()) and any(map(may_read, released_stats_guests()))


def _renew_statistics(options: str, settings: Iterable[Mapping[str, Any] | None]) -> str:
    """Return the command that keeps the owner's terms, and opens no further analysis."""
    is_for_trees = {only_allows_trees(entry) for entry in settings if entry is not None}
    return f"data allow {options} --trees" if is_for_trees == {True} else f"stats allow {options}"


def _warn(proplet: str, dataset: str, kind: str, fix: str) -> Finding:
    text = (
        f"only an earlier {kind} guest may read {dataset!r}. It keeps working, but lacks new "
        f"features, such as {_NEW_FEATURES[kind]}. To allow them on the same terms, the owner can "
        f"run {fix}"
    )
    return Finding(f"data of {proplet}", WARNING, text)
