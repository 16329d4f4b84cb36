"""The decision whether a server gives a device work, and the fix if it does not (TASK-100 ff.)."""

from collections.abc import Sequence

from pydantic import Field
from roost.protocol.task import protocol_versions
from roost.protocol.task.field_types import ShortText
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.release import UPDATE
from roost.wire.message import MessagePart
from roost.wire.releases import SUPPORTED_RELEASES, Skew, describe_skew, find_skew

_MAX_RELEASE_CHARS = 32


class Incompatibility(MessagePart):
    """The reason why a server leaves a device out of new work."""

    skew: Skew
    cause: ShortText = Field(description="phrase that follows the device's name")
    fix: ShortText = Field(description="how to bring the device back, without a full stop")

    def describe(self, device: str) -> str:
        """Return the cause and the fix as one message."""
        return f"{device} {self.cause}. {self.fix}"


def find_incompatibility(
    presence: Presence, supported: Sequence[str] = SUPPORTED_RELEASES
) -> Incompatibility | None:
    """Return why a server that supports these series leaves a device out, or None.

    A device that states no Roost release is judged by its protocol version alone.
    """
    ours, theirs = protocol_versions.VERSION, protocol_versions.version_of(presence.protocols)
    if skew := find_skew(presence.release, supported):
        cause = describe_skew(str(presence.release)[:_MAX_RELEASE_CHARS], supported)
    elif abs(ours - theirs) > 1:
        skew = Skew.TOO_OLD if theirs < ours else Skew.TOO_NEW
        cause = f"uses version {theirs} of the task protocol, but the server uses version {ours}"
    else:
        return None
    return Incompatibility(skew=skew, cause=cause, fix=_describe_fix(presence, skew, supported[-1]))


def takes_work(presence: Presence, supported: Sequence[str] = SUPPORTED_RELEASES) -> bool:
    """Return whether a device is online, not draining, and compatible with the server."""
    is_ready = presence.status is PresenceStatus.ONLINE and not presence.draining
    return is_ready and find_incompatibility(presence, supported) is None


def _describe_fix(presence: Presence, skew: Skew, series: str) -> str:
    if UPDATE in presence.programs:
        verb = "Run" if skew is Skew.TOO_OLD else "Upgrade the server, or run"
        return f"{verb} `roost device update {presence.proplet_id}` on the server"
    if skew is Skew.TOO_NEW:
        return "Upgrade the server"
    if presence.release is None:
        return "Upgrade the agent on that device"
    return f"Install Roost {series} on that device with `pip install --upgrade`, and restart it"
