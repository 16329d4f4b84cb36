"""Selecting the devices of a fit, and checking their number and their owners' terms."""

import shlex
from collections.abc import Collection, Sequence

from roost.client.errors import RoostError, UsageError
from roost.client.ids import SITE_PROGRAM
from roost.client.mqtt.connection import BrokerConnection, list_retained
from roost.client.privacy_protection import PrivacyProtection
from roost.client.requests.draft import QueryContext
from roost.client.requests.secure_aggregation import required_secure_sum_devices
from roost.client.tabular.device_queries import find_devices_without_mount
from roost.client.tabular.left_out import report_left_out
from roost.client_wasm.images import statistics_images, training_images
from roost.protocol.round.model_types.tree_terms import find_tree_refusal
from roost.protocol.task.presence import Presence
from roost.protocol.task.secure_sum.sums import MIN_SUM_DEVICES
from roost.protocol.task.topics import PRESENCE
from roost.wire.name_lists import abbreviate_names


def list_fit_guests(wire: BrokerConnection, dataset: str) -> dict[str, str]:
    """Return a fit's image fields, with the previous guests if an owner's terms may name them."""
    # Peer: 0.6.0
    has_terms = any(p.has_own_terms(dataset) for p in list_retained(wire, PRESENCE, Presence))
    count = None if has_terms else 1
    return {
        "task_wasm_image": " ".join(training_images()[:count]),
        "histogram_image": " ".join(statistics_images()[:count]),
    }


def select_capable_devices(
    context: QueryContext, dataset: str, names: Sequence[str]
) -> tuple[list[str], list[str]]:
    """Return the devices that can compute a dataset's histograms, and its other holders.

    Raises:
        RoostError: If a device is unknown, or none remains.
    """
    wire = context.wire
    known = {presence.proplet_id for presence in list_retained(wire, PRESENCE, Presence)}
    if unknown := [name for name in names if name not in known]:
        raise RoostError(f"unknown proplet {unknown[0]!r}; `roost device list` shows all proplets")
    lacking = find_devices_without_mount(wire, dataset, names)
    if len(lacking) == len(names):
        raise RoostError(
            f"no online device has data in {dataset!r}; add it there with `roost data import FILE "
            f"--dataset {dataset}`"
        )
    reasons = dict.fromkeys(lacking, f"it has no data in {dataset!r}")
    holders = _presences(wire, [name for name in names if name not in reasons])
    unable = {p.proplet_id: reason for p in holders if (reason := _find_limitation(p))}
    reasons |= unable
    report_left_out(context, dataset, reasons)
    if len(reasons) == len(names):
        details = "; ".join(f"{name}: {reason}" for name, reason in unable.items())
        raise RoostError(f"no device with {dataset!r} can train boosted trees: {details}")
    return [name for name in names if name not in reasons], [*unable]


def _find_limitation(presence: Presence) -> str | None:
    if presence.labels.get("kind") == "phone":
        return "phones cannot train boosted trees"
    if SITE_PROGRAM in presence.programs:
        return "it is a whole site, which cannot train boosted trees"
    if not presence.supports_int32_sums:
        return "boosted trees need secure sums of type int32, which it does not announce"
    return None


def choose_sum_size(
    wire: BrokerConnection, dataset: str, devices: Sequence[str], sum_of: int | None
) -> int:
    """Return the fewest devices of each sum. Below `MIN_SUM_DEVICES`, histograms are unmasked.

    With enough devices for a secure sum, a smaller `sum_of` has no effect.

    Raises:
        UsageError: If there are fewer devices than `sum_of` or its default.
    """
    count, needed = len(devices), sum_of or MIN_SUM_DEVICES
    if count >= max(needed, MIN_SUM_DEVICES):
        required = required_secure_sum_devices(_presences(wire, devices), [dataset])
        return max(needed, MIN_SUM_DEVICES, min(required or 0, count))
    if count >= needed:
        return needed
    fix = f"use --sum-of {count} (`sum_of`)"
    if count < MIN_SUM_DEVICES:
        fix += (
            ": the server then receives each device's own histograms, unmasked, which can reveal "
            "the values and labels of single rows"
        )
    raise UsageError(
        f"boosted trees need at least {needed} devices with {dataset!r}, but only {count} can take "
        f"part ({abbreviate_names(devices)}). Add devices, or {fix}"
    )


def setup_protection(sum_size: int) -> PrivacyProtection:
    """Return the protection of the queries that build a tree model.

    Without a secure sum, devices round their means and scales, as under differential privacy.
    """
    is_masked = sum_size >= MIN_SUM_DEVICES
    return PrivacyProtection(sum_size) if is_masked else PrivacyProtection(has_noise=True)


def check_owner_terms(
    wire: BrokerConnection,
    dataset: str,
    devices: Sequence[str],
    sum_size: int,
    columns: Collection[str] = (),
) -> None:
    """Raise `RoostError` if an owner's terms rule out a fit on these devices and columns."""
    guests = list_fit_guests(wire, dataset)
    refusals = [
        refusal
        for presence in _presences(wire, devices)
        if (
            refusal := find_tree_refusal(
                presence,
                dataset,
                statistics_image=guests["histogram_image"],
                training_image=guests["task_wasm_image"],
                devices=devices,
                sum_of=sum_size,
                columns=columns,
            )
        )
    ]
    if refusals:
        raise RoostError("\n".join([*refusals, "or choose other devices with --on"]))


def suggest_trees(
    wire: BrokerConnection, dataset: str, names: Collection[str] | None = None
) -> str | None:
    """Return the command that fits trees on a dataset; None if its holders could not run it.

    `names` are its holders; None takes the devices that announce the dataset.
    """
    presences = list_retained(wire, PRESENCE, Presence)
    holders = [
        p for p in presences if (dataset in p.mounts if names is None else p.proplet_id in names)
    ]
    devices = sorted(holder.proplet_id for holder in holders)
    if any(map(_find_limitation, holders)):
        return None
    try:
        check_owner_terms(wire, dataset, devices, choose_sum_size(wire, dataset, devices, None))
    except RoostError:
        return None
    return f"roost experiment start --dataset {shlex.quote(dataset)} --arch trees"


def _presences(wire: BrokerConnection, names: Collection[str]) -> list[Presence]:
    selected = set(names)
    presences = (p for p in list_retained(wire, PRESENCE, Presence) if p.proplet_id in selected)
    return sorted(presences, key=lambda presence: presence.proplet_id)
