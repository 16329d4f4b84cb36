"""Checks that name what waits for a device owner's consent."""

from collections.abc import Collection, Iterator, Mapping
from itertools import chain, islice
from typing import Final

from roost.chassis.installed_purposes import load_purposes
from roost.client.state.read_model import EntityKind, ReadModel
from roost.doctor.finding import WARNING, Finding
from roost.protocol.task.consent import ConsentState
from roost.protocol.task.presence import Presence
from roost.site.device.consent_decisions import DeviceConsents
from roost.site.device.local_proplets import LocalProplet
from roost.site.device.mount_rules import read_rules, read_terms

_MAX_FINDINGS: Final = 20


def check_fleet_consent(site: ReadModel, local: Collection[str]) -> Iterator[Finding]:
    """Warn about what waits for the owners of devices other than the `local` ones."""
    names = (name for name in site.names(EntityKind.PROPLET) if name not in local)
    presences = filter(None, map(site.presence, names))
    return islice(chain.from_iterable(map(_check_presence, presences)), _MAX_FINDINGS)


def check_own_consent(
    proplet: LocalProplet, selector: str, *, needs_sudo: bool = False
) -> Iterator[Finding]:
    """Warn about what waits for the owner of a proplet on this machine.

    `selector` holds the options that select the proplet in a command.

    Raises:
        UsageError: If the proplet's terms or requests are invalid or unreadable.
    """
    roost = "sudo roost" if needs_sudo else "roost"
    for dataset in dict.fromkeys(entry.mount for entry in read_rules(proplet.rules)):
        fix = f"`{roost} data allow {selector} --dataset {dataset} --renew`"
        yield from _check_levels(proplet.name, dataset, read_terms(proplet, dataset).purposes, fix)
    for stored in DeviceConsents(proplet).requests():
        if stored.state is ConsentState.PENDING:
            request, fix = stored.record.request, f"`{roost} program review {selector}`"
            yield _warn_of_request(proplet.name, request.dataset, request.subject, fix)


def _check_presence(presence: Presence) -> Iterator[Finding]:
    for dataset, levels in (presence.purposes or {}).items():
        # An update over the air leaves the device's `roost` command at its release.
        fix = (
            f"`roost data allow --dataset {dataset} --renew` on the device (with `sudo` or "
            "`--dir`, if it enrolled that way), after upgrading the `roost` command there"
        )
        yield from _check_levels(presence.proplet_id, dataset, levels, fix)
    for status in presence.consents or ():
        if status.state == ConsentState.PENDING:
            command = status.approve and f"`{status.approve}` on the device"
            yield _warn_of_request(presence.proplet_id, status.dataset, status.subject, command)


def _check_levels(
    proplet: str, dataset: str, levels: Mapping[str, int], fix: str
) -> Iterator[Finding]:
    outdated = [p.title for p in load_purposes() if levels.get(p.name, p.level) < p.level]
    if outdated:
        text = (
            f"the terms of {dataset!r} allow {' and '.join(outdated)} only as of an earlier "
            "release, so features that send something new wait for the owner. To allow them on "
            f"the same conditions, the owner can run {fix}"
        )
        yield Finding(f"data of {proplet}", WARNING, text)


def _warn_of_request(proplet: str, dataset: str, subject: str, command: str | None) -> Finding:
    purpose = load_purposes().get(subject)
    text = (
        f"a request for {purpose.title if purpose else subject} on {dataset!r} waits for the owner"
    )
    return Finding(
        f"data of {proplet}", WARNING, f"{text}, who can run {command}" if command else text
    )
