"""Checks for permissions of earlier releases, with which devices read each other's output."""

# Stored: 0.4.0

import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from roost.client.errors import RoostError
from roost.client.mqtt.connection import BrokerConnection
from roost.client.state.read_model import EntityKind, ReadModel
from roost.doctor.finding import WARNING, Finding, fault_finding
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.topics import PRESENCE, STATE, WORKLOADS_STATE
from roost.site.accounts.cluster_access.accounts import AccountFile
from roost.site.broker.external_broker_checks import ping_services
from roost.site.broker_folder import BrokerFolder
from roost.wire.releases import find_skew

_SUBJECT, _CAUSE = "broker ACL", "lets devices read each other's output and metrics"
_MAX_PROBED: Final = 3
_READS_STATES: Final = re.compile(rf"^\w+ read \S*{re.escape(STATE.filter)}$", re.MULTILINE)
_IS_DEVICE: Final = re.compile(
    r"^\w+ write \S*" + PRESENCE.template.format(proplet_id="[^+/]+") + "$", re.MULTILINE
)


def check_generated_permissions(folder: BrokerFolder, option: str) -> Iterator[Finding]:
    """Report a site's or its teams' rules that an earlier release generated."""
    if any(_is_outdated(owner) for owner in (folder, *folder.teams())):
        command = "cluster" if folder.has_cluster else "setup"
        yield fault_finding(
            _SUBJECT,
            _CAUSE,
            f"Run `roost broker {command}{option}` to rewrite it, then restart the services",
            why="an earlier release generated it",
        )


def _is_outdated(folder: BrokerFolder) -> bool:
    file = folder.paths.accounts if folder.has_cluster else folder.paths.acl
    try:
        text = file.read_text(errors="replace")
        if folder.has_cluster:
            is_open = STATE.filter in AccountFile.model_validate_json(text).device_permissions.read
        else:
            sections = text.split("\nuser ")
            is_open = any(_READS_STATES.search(s) and _IS_DEVICE.search(s) for s in sections)
        return is_open and file in folder.modified_auth_files()  # A binding may ask for the rule.
    except (OSError, ValueError, RoostError):
        return False  # Other checks report unreadable files.


def probe_device_permissions(connection: BrokerConnection, site: ReadModel) -> list[Finding]:
    """Ask a few online devices whether a hand-maintained ACL lets them read states."""
    devices = [
        presence.proplet_id
        for presence in map(site.presence, site.names(EntityKind.PROPLET))
        if presence is not None and presence.status is PresenceStatus.ONLINE
        if presence.release and not find_skew(presence.release)
    ][:_MAX_PROBED]
    exposed = []
    with suppress(RoostError):  # This user may not query devices.
        probed = ping_services(connection, devices, probe=WORKLOADS_STATE.template)
        replies = ping_services(connection, (reply.service for reply in probed))
        exposed = [reply.service for reply in replies if reply.probe_delivered]
    remedy = (
        "Limit devices to the topics under Device permissions in the manual's broker guide, or "
        "use the ACL that `roost broker setup` generates"
    )
    why = f"{', '.join(sorted(exposed))} can read states"
    return [fault_finding(_SUBJECT, _CAUSE, remedy, why=why, level=WARNING)] if exposed else []
