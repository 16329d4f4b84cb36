"""The presence messages of simulated devices."""

from collections.abc import Iterator

from roost.chassis.version import roost_version
from roost.proplet.adapters.device_info import detect_resources
from roost.protocol.task import topics
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.protocol_versions import supported_protocols
from roost.protocol.task.runtimes import PROGRAM, SUMS
from roost.simulation.config import SimulationConfig


def presence_messages(simulation: SimulationConfig, boot_id: str) -> Iterator[tuple[str, bytes]]:
    """Yield the topic and payload of each device's presence."""
    presence = Presence(
        proplet_id="proplet-1",
        status=PresenceStatus.ONLINE,
        boot_id=boot_id,
        release=roost_version(),
        resources=detect_resources(),
        runtimes=(PROGRAM, SUMS),
        protocols=supported_protocols(),
        programs=(simulation.name,),
        program_memory_mb={},
    )
    for device in simulation.proplets:
        own = presence.model_copy(update={"proplet_id": device})
        yield topics.PRESENCE.format(proplet_id=device), own.encode()
