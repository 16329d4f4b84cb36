"""Named partners: devices whose inputs can be unmasked only together (SUM-070 ff.).

Each pair of partners adds one more pairwise mask, whose seed the committee never receives. Nobody
can remove that mask: it cancels only when both inputs are added.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Final

from roost.protocol.task.owner_policy import FINGERPRINT_DIGITS, partner_name
from roost.sums import keys
from roost.sums.key_certificates import key_fingerprint
from roost.sums.masks import CHECK_BYTES, SEED_BYTES, DeviceMasks, Mask
from roost.sums.plan import PublishedSumPlan, derive_keystream_key

_SAME_TASK: Final = "the same program, arguments, environment and inputs"


@dataclass(frozen=True, slots=True)
class Partnership:
    """The partners that a device's owner requires for one task.

    Attributes:
        partners: Each partner as ``NAME:FINGERPRINT``. The device itself may be among them.
        task_digest: The digest of the task. Masks cancel only between partners with the same one.
    """

    partners: tuple[str, ...] = ()
    task_digest: str = ""

    def names_except(self, device: str) -> list[str]:
        """Return the sorted ids of a device's partners."""
        return sorted(set(map(partner_name, self.partners)) - {device})


def format_partner(name: str, signing_key: str) -> str:
    """Return the ``NAME:FINGERPRINT`` by which other owners name a device as a partner."""
    return f"{name}:{key_fingerprint(signing_key, FINGERPRINT_DIGITS)}"


def find_partner_error(
    device: str, partners: Iterable[str], signing_keys: Mapping[str, str]
) -> str | None:
    """Return why a sum of some devices lacks one of a device's partners, or None.

    Args:
        device: The id of the device whose owner named the partners.
        partners: Each partner as ``NAME:FINGERPRINT``.
        signing_keys: The signing key of each device in the sum, by id.
    """
    for partner in sorted(partners):
        name = partner_name(partner)
        if name == device:
            continue
        if name not in signing_keys:
            return (
                f"the owner of {device} requires the partner {name} in every secure sum, but this "
                f"one does not include it; add {name} to the devices"
            )
        if format_partner(name, signing_keys[name]) != partner:
            # Omit the new fingerprint: the owner must get it from the partner, not the server.
            return (
                f"{name} does not have the key that the owner of {device} named as a partner "
                f"({partner}). A device generates a new key when it is reinstalled or restored. "
                f"The owner of {name} must run `roost data fingerprint`, and the owner of {device} "
                "must pass the result to --partner"
            )
    return None


def add_partner_masks(
    cover: DeviceMasks,
    plan: PublishedSumPlan,
    device: str,
    own: keys.PrivateKeys,
    partnership: Partnership,
) -> DeviceMasks:
    """Add a mask and a check value for each partner. The plan must list all of them."""
    masks, checks, index = list(cover.masks), {}, plan.indexes[device]
    for name in partnership.names_except(device):
        other = plan.indexes[name]
        low, high = sorted((index, other))
        secret = keys.shared_secret(own.agree, bytes.fromhex(plan.content.devices[other].agree))
        purpose = f"partner {low} {high} {partnership.task_digest}"
        derived = keys.derive_key(secret, plan.digest, purpose, SEED_BYTES + CHECK_BYTES)
        masks.append(Mask(derive_keystream_key(derived[:SEED_BYTES]), added=index == low))
        checks[name] = derived[SEED_BYTES:].hex()
    return replace(cover, masks=tuple(masks), partners=checks)


def find_uncancelled_mask(checks: Mapping[str, Mapping[str, str]]) -> str | None:
    """Return why the partner masks in a set of masked inputs do not cancel, or None if they do.

    Args:
        checks: For each included device, the check value of its mask with each partner.
    """
    for device, partners in checks.items():
        for partner, check in partners.items():
            if partner not in checks:
                return f"the owner of {device} requires the partner {partner}, which is missing"
            if device not in checks[partner]:
                return describe_one_sided(device, partner)
            if checks[partner][device] != check:
                return describe_different_tasks(device, partner)
    return None


def describe_one_sided(device: str, partner: str) -> str:
    """Return the error for a partner that does not name a device in return."""
    return (
        f"{device} names {partner} as a partner, but {partner} does not name {device} for this "
        f"data and program; the owner of {partner} must add it with --partner"
    )


def describe_different_tasks(device: str, partner: str) -> str:
    """Return the error for partners whose tasks differ."""
    return f"the partners {device} and {partner} have different tasks; they must run {_SAME_TASK}"
