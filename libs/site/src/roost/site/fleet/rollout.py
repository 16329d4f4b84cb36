"""Rollout of this machine's Roost version to enrolled devices, starting with one canary."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import contextmanager
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING

from roost.client.errors import UsageError
from roost.client.ids import generate_id
from roost.client.mqtt.connection import BrokerConnection, await_state
from roost.client.requests.task_placement import devices_by_name
from roost.client.state.queries import task_states
from roost.client.tasks import cancel_task, get_task_state
from roost.protocol.task.release import (
    MARK,
    RELEASE_FILE,
    SIGNATURE_FILE,
    UPDATE,
    UPDATE_IMAGE,
    Release,
    packages_of,
    platform_build_key,
)
from roost.protocol.task.request import Restart, TaskInput, TaskRequest
from roost.protocol.task.services.health import HealthCheck
from roost.protocol.task.services.rolling_update import UpdatePolicy, UpdateState
from roost.protocol.task.state import TaskState
from roost.protocol.task.topics import LAUNCH, STATE
from roost.site.context import SiteContext
from roost.site.signing.site_signatures import ca_key_path, load_key, sign_content
from roost.wire.name_lists import abbreviate_names
from roost.wire.notes import Note

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

_UPGRADE_TIMEOUT_S = 3600.0
"""The time a device has to become idle, download the packages and try the release."""
_HEALTH_INTERVAL_S = 60.0
_MONITOR_S = 5.0
_BATCH_SIZE = 10
_MAX_NAMES_SHOWN = 50


@contextmanager
def prepare_rollout(
    call: SiteContext, names: tuple[str, ...], key: Path | None, folder: Path | None
) -> Iterator[tuple[BrokerConnection, TaskRequest]]:
    """Publish this machine's Roost version; yield a connection and the update request to send.

    The arguments are those of `roost device update`.
    """
    signing = _signing_key(key, folder or call.state.broker)
    with call.connect() as connection:
        devices = _updatable_devices(connection, names)
        if not names:
            _warn_skipped(call, connection, devices)
        release = _publish_release(call, connection, set(devices.values()))
        is_pinned = _reuse_pinning_service(call, connection, devices)
    request = _build_request(release, signing, tuple(sorted(devices)))
    with (
        call.connect() as connection
    ):  # The first connection may redeliver an earlier service's end.
        if not is_pinned:
            request = _pin_current_releases(call, connection, request)
        yield connection, request


def _signing_key(key: Path | None, broker: Path) -> EllipticCurvePrivateKey:
    """Load the key that signs the release: `key` if given, otherwise the site's CA key.

    Raises:
        UsageError: If the key is missing or unusable.
    """
    file = key or ca_key_path(broker)
    if key is None and not file.exists():
        raise UsageError(
            f"the site's CA key is not on this machine ({file}): run this on the broker's machine, "
            "or specify the key that devices trust with --key"
        )
    return load_key(file)


def _updatable_devices(connection: BrokerConnection, names: tuple[str, ...]) -> dict[str, str]:
    """Return the devices to update, each with its Python version and architecture.

    Raises:
        UsageError: If a named device is unknown or cannot be updated, or none can be.
    """
    updatable = {
        device.name: kind
        for device in devices_by_name(connection, names).values()
        if UPDATE in device.programs and (kind := platform_build_key(device.runtimes, device.arch))
    }
    for name in names:
        if name not in updatable:
            raise UsageError(
                f"{name} cannot be upgraded remotely: it is part of this machine's `roost up`, its "
                "owner forbids it (ROOST_SITE_KEYS), or its Roost is too old and must be upgraded "
                "once on the device"
            )
    if not updatable:
        raise UsageError(
            "no device can be upgraded remotely: that requires an enrolled device with a recent "
            "enough Roost; upgrade Roost once on each device"
        )
    return {name: updatable[name] for name in names or updatable}


def _warn_skipped(
    call: SiteContext, connection: BrokerConnection, devices: Collection[str]
) -> None:
    """List the devices that a fleet-wide upgrade skips, except phones and local proplets."""
    local = call.state.known_proplets()
    unable = [
        name
        for name, proplet in sorted(devices_by_name(connection, ()).items())
        if name not in devices and name not in local and proplet.labels.get("kind") != "phone"
    ]
    if unable:
        call.out.note(
            Note.warning(
                f"not updated: {abbreviate_names(unable, _MAX_NAMES_SHOWN)}. Their Roost is "
                "too old for this command, they are not enrolled Linux devices, or their owners "
                "forbid it (ROOST_SITE_KEYS); upgrade Roost on each of them by hand"
            )
        )


def _publish_release(call: SiteContext, connection: BrokerConnection, kinds: set[str]) -> Release:
    """Build the release and publish its packages, which `roost up` republishes after a restart."""
    from roost.site.fleet.release_builder import build_release  # noqa: PLC0415 - not for other commands

    call.out.status("collecting packages")
    release = build_release(call.state.releases, kinds)
    packages = packages_of(release.builds)
    for file in call.state.releases.iterdir():
        if file.name not in {package.sha256 for package in packages}:
            file.unlink()
    for n, package in enumerate(sorted(packages, key=lambda item: item.size), 1):
        call.out.status(f"publishing package {n} of {len(packages)}")
        connection.upload_blob(call.state.releases / package.sha256)
    return release


def _build_request(
    release: Release, key: EllipticCurvePrivateKey, devices: tuple[str, ...]
) -> TaskRequest:
    text = release.encode()
    return TaskRequest(
        task_id=UPDATE,
        image=UPDATE_IMAGE,
        restart=Restart.ALWAYS,
        proplets=devices,
        inputs=(
            TaskInput(name=RELEASE_FILE, text=text.decode()),
            TaskInput(name=SIGNATURE_FILE, text=sign_content(key, text)),
        ),
        health=HealthCheck(interval_s=_HEALTH_INTERVAL_S, start_period_s=_UPGRADE_TIMEOUT_S),
        update=UpdatePolicy(
            then_at_once=_BATCH_SIZE,
            monitor_s=_MONITOR_S,
            timeout_s=_UPGRADE_TIMEOUT_S,
            id=generate_id("u"),
        ),
    )


def _reuse_pinning_service(
    call: SiteContext, connection: BrokerConnection, devices: Collection[str]
) -> bool:
    """Return whether the service that pins Roost releases runs on exactly the given devices.

    If it runs on other devices, cancel it.
    """
    service = get_task_state(connection, UPDATE)
    if service is None or service.state.final:
        return False
    members = {
        state.task_id.partition(":")[2]
        for state in task_states(connection)
        if state.group == UPDATE and not state.state.final
    }
    if members == set(devices):
        return True
    status, dropped = service.update, sorted(members - set(devices))
    is_unfinished = (
        status is not None
        and status.state is not UpdateState.ROLLED_BACK
        and status.updated < status.devices
    )
    if is_unfinished and dropped:
        call.out.note(
            Note.warning(
                "this ends the unfinished rollout to "
                f"{abbreviate_names(dropped, _MAX_NAMES_SHOWN)}; each keeps the release that it "
                "runs now. Run `roost device update` without names to include them"
            )
        )
    cancel_task(connection, UPDATE, "the set of devices changed", call.timeout_s)
    return False


def _pin_current_releases(
    call: SiteContext, connection: BrokerConnection, request: TaskRequest
) -> TaskRequest:
    """Start the service that pins each device to its current release; return the update request.

    Without it, all devices would update simultaneously and have no version to roll back to.
    """
    mark = {MARK: generate_id("m")}
    pin_request = request.model_copy(update={"inputs": (), "env": mark, "update": None})
    launched = sha256(pin_request.encode()).hexdigest()

    def has_begun(state: TaskState) -> bool:  # An earlier service's final state may arrive late.
        return state.launch is not None and state.launch.sha256 == launched

    connection.subscribe(STATE.format(task_id=UPDATE))
    connection.publish(LAUNCH.template, pin_request)
    timeout_message = (
        "the manager has not started pinning the devices to their current versions; see its log"
    )
    await_state(connection, STATE, TaskState, has_begun, call.timeout_s, timeout_message)
    return request.model_copy(update={"env": mark})
