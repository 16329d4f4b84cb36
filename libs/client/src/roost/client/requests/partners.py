"""Checking a request against the partners that device owners have named (SUM-075)."""

from collections.abc import Collection, Iterable, Iterator, Mapping

from roost.client.errors import RoostError
from roost.client.mqtt.connection import BrokerConnection, get_retained
from roost.protocol.round.messages import EvaluationStart, ExperimentStart, RoundStart
from roost.protocol.task.compatibility import takes_work
from roost.protocol.task.owner_policy import partner_name
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.runtimes import can_run_image
from roost.protocol.task.secure_sum.sums import DeviceKeys
from roost.protocol.task.topics import KEYS
from roost.sums.partners import describe_different_tasks, describe_one_sided, find_partner_error


def check_partners(
    connection: BrokerConnection,
    presences: Iterable[Presence],
    devices: Collection[str],
    mount: str,
    image: str,
) -> None:
    """Reject a secure sum that its devices' named partners would make fail.

    Args:
        connection: The broker connection, which is used only if an owner has named partners.
        presences: The presences of all devices.
        devices: The ids of the devices in the sum.
        mount: The name of the mount that the task reads.
        image: The task's image reference, or several in order of preference.

    Raises:
        RoostError: If a partner is not among the devices, has another key or program, or does not
            name the device in return.
    """
    known = {presence.proplet_id: presence for presence in presences}
    selected = [presence for name, presence in known.items() if name in devices]
    if not any(_partners_of(presence, mount, image) for presence in selected):
        return
    for presence in selected:
        for name in sorted(named_partners([presence], mount, image) & known.keys() - {*devices}):
            if not takes_work(partner := known[name], connection.releases):
                state = "draining" if partner.draining else "incompatible"
                state = state if partner.status is PresenceStatus.ONLINE else "offline"
                raise RoostError(
                    f"cannot sum {mount!r}: {name} is {state}, "
                    f"and the owner of {presence.proplet_id} requires it as a partner in every "
                    "secure sum; try again when `roost device list` shows that it is available"
                )
    keys = {name: get_retained(connection, KEYS, DeviceKeys, proplet_id=name) for name in devices}
    signing_keys = {name: public.sign for name, public in keys.items() if public is not None}
    if problem := next(find_partner_problems(selected, signing_keys, mount, image), None):
        raise RoostError(f"cannot sum {mount!r}: {problem}")


def find_partner_problems(
    selected: Iterable[Presence], signing_keys: Mapping[str, str], mount: str, image: str
) -> Iterator[str]:
    """Yield the reasons why the selected devices' named partners would make a secure sum fail."""
    known = {presence.proplet_id: presence for presence in selected}
    partners = {name: _partners_of(presence, mount, image) for name, presence in known.items()}
    for device, named in partners.items():
        if (error := find_partner_error(device, named, signing_keys)) is not None:
            yield error
        for partner in sorted(known.keys() & set(map(partner_name, named))):
            if device not in map(partner_name, partners[partner]):
                if _announces_policies(known[partner], mount):
                    yield describe_one_sided(device, partner)
            elif len({_image_of(known[name], mount, image) for name in (device, partner)}) > 1:
                yield describe_different_tasks(device, partner)


def named_partners(presences: Iterable[Presence], mount: str, image: str) -> set[str]:
    """Return the ids of the devices that the given devices require in their secure sums."""
    return {
        partner_name(partner)
        for presence in presences
        for partner in _partners_of(presence, mount, image)
    }


def check_training_partners(
    connection: BrokerConnection,
    request: RoundStart | ExperimentStart,
    presences: Iterable[Presence],
    mount: str,
) -> None:
    """Reject a round or experiment that its participants' named partners would make fail.

    Raises:
        RoostError: If `check_partners` does, or the request samples devices or gives them
            different amounts of work.
    """
    presences, participants = list(presences), set(request.participants)
    invited = [presence for presence in presences if presence.proplet_id in participants]
    names = named_partners(invited, mount, request.task_wasm_image)
    if not names:
        return
    check_partners(connection, presences, request.participants, mount, request.task_wasm_image)
    owners = f"the owners of {mount!r} have named partners ({', '.join(sorted(names))})"
    if isinstance(request, ExperimentStart):
        if 0 < (request.participants_per_round or 0) < len(request.participants):
            raise RoostError(
                f"{owners}, all of which must be in every round; leave out --per-round "
                "(`participants_per_round`)"
            )
        is_uneven = request.work_s is not None
    else:
        is_uneven = bool(request.steps or request.update_scales)
    if is_uneven and not isinstance(request, EvaluationStart):
        raise RoostError(
            f"{owners}, which must all run the same task, so they cannot train for different "
            "numbers of steps; leave out --work (`work_s`, `steps`)"
        )


def _image_of(presence: Presence, mount: str, image: str) -> str:
    """Return the image that a device would run, of several in order of preference."""
    runnable = [
        name
        for name in image.split(" ")
        if can_run_image(name, presence.runtimes, presence.programs)
    ]
    allowed = (name for name in runnable if presence.may_read(mount, name) is not False)
    return next(allowed, runnable[0] if runnable else "")


def _partners_of(presence: Presence, mount: str, image: str) -> set[str]:
    policies = presence.policies_for(mount, _image_of(presence, mount, image))
    named = {partner for policy in policies for partner in policy.partners}
    return {partner for partner in named if partner_name(partner) != presence.proplet_id}


def _announces_policies(presence: Presence, mount: str) -> bool:
    """Return whether a device's partners on a mount are known, rather than too many to announce."""
    return (presence.policies or {}).get(mount) != ()
