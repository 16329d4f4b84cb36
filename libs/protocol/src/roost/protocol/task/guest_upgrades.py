"""The replacement of an earlier release's built-in guest in a request (RELEASE-009).

Stored requests and users' scripts name a built-in guest by a digest, which changes with a release.
"""

from collections.abc import Container, Iterable, Mapping, Sequence
from typing import Final

from roost.protocol.task.field_types import MAX_IMAGES
from roost.protocol.task.owner_policy import MountPolicy
from roost.protocol.task.presence import Presence
from roost.wire.purposes import PurposeCatalog

RETIRED_READER: Final = "retired"
"""The reader that stands for the guests that are no longer shipped, in `upgrade_readers`."""
_BLOB: Final = "blob:operator/"
_DIGEST: Final = "sha256:"


# Stored: 0.6.0
def upgrade_images(images: Iterable[str], catalog: PurposeCatalog) -> tuple[str, ...]:
    """Return a request's images, with the shipped guests in place of each released one."""
    upgraded: list[str] = []
    for image in images:
        successors = _list_successors(image.removeprefix(_BLOB), catalog)
        upgraded += [_BLOB + digest for digest in successors] or [image]
    return tuple(dict.fromkeys(upgraded))[:MAX_IMAGES]


# Stored: 0.6.0
def upgrade_readers(presence: Presence, catalog: PurposeCatalog) -> Presence:
    """Return a presence in which each released guest has the terms of the guest that replaces it.

    A check of a stored request against that presence then agrees with what the manager dispatches.
    """
    if not presence.guarded:
        return presence
    successors = {
        _DIGEST + digest: [_DIGEST + name for name in _list_successors(digest, catalog)]
        for purpose in catalog
        for digest in purpose.released
    }
    readers, policies = {}, {}
    for mount, allowed in (presence.readers or {}).items():
        chosen = _choose_successors(successors, allowed)
        readers[mount] = {
            name if chosen.get(name, name) else RETIRED_READER: size
            for name, size in allowed.items()
        } | {released: allowed[name] for released, name in chosen.items() if name}
    for mount, listed in (presence.policies or {}).items():
        chosen = _choose_successors(successors, (presence.readers or {}).get(mount, ()))
        policies[mount] = tuple(_upgrade_policy(policy, chosen) for policy in listed)
    defaults = tuple(
        _upgrade_policy(policy, _choose_successors(successors, policy.images))
        for policy in presence.default_policies or ()
    )
    update = {"readers": readers, "policies": policies, "default_policies": defaults}
    return presence.model_copy(update={name: value for name, value in update.items() if value})


def names_retired_guest(presence: Presence, mount: str, catalog: PurposeCatalog) -> bool:
    """Return whether a mount's terms name a released guest, but no guest that replaces it."""
    return RETIRED_READER in (upgrade_readers(presence, catalog).readers or {}).get(mount, ())


def lacks_built_in_image(presence: Presence, image: str) -> bool:
    """Return whether a device runs only its built-in images, as an app does, and not this blob."""
    built_in = presence.built_in_images
    is_known = built_in is not None and image.startswith(_BLOB)
    return is_known and image.removeprefix(_BLOB) not in (built_in or ())


def _choose_successors(
    successors: Mapping[str, Sequence[str]], allowed: Container[str]
) -> dict[str, str | None]:
    """Return the allowed guest that runs for each released one, or None if none is allowed."""
    return {
        released: next((name for name in names if name in allowed), None)
        for released, names in successors.items()
    }


def _upgrade_policy(policy: MountPolicy, chosen: Mapping[str, str | None]) -> MountPolicy:
    others = [name for name in policy.images if name not in chosen]
    replaced = [released for released, name in chosen.items() if name in policy.images]
    return policy.model_copy(update={"images": (*others, *replaced)})


def _list_successors(digest: str, catalog: PurposeCatalog) -> tuple[str, ...]:
    """Return the shipped guests that run for a digest, preferred first; none if it is unknown."""
    for purpose in catalog.served_by(digest):
        if digest == purpose.guest:
            return (digest,)
        # A guest that is still shipped stays first, because a device's /keep belongs to one guest,
        # and so do the terms that name it.
        is_shipped = digest in purpose.peers
        return (digest, purpose.guest) if is_shipped else (purpose.guest, *purpose.peers)
    return ()
