"""Assembly of a site without a broker: the services, the task launcher and the devices."""

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager

from roost.chassis import logs
from roost.chassis.effects import Publish
from roost.chassis.storage.store import STORE_NAME, SqliteReader
from roost.client.mqtt.connection import silence_logs
from roost.coordinator.core.round.participants import PARTICIPANT, participant_key
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.simulation.config import SimulationConfig
from roost.simulation.custom_strategies import loaded_strategies
from roost.simulation.device_presence import presence_messages
from roost.simulation.driver.bus import MessageBus
from roost.simulation.driver.clock import RunClock
from roost.simulation.driver.launcher import TaskLauncher
from roost.simulation.driver.services import running_services
from roost.simulation.workers.interface import Workers
from roost.site.state_dir import StateDir
from roost.site.workload_folders import find_workload_folders
from roost.wire.ids import DERIVED_SEPARATOR


@contextmanager
def local_site(
    site: StateDir, simulation: SimulationConfig, workers: Workers, first: str | None = None
) -> Iterator[MessageBus]:
    """Run a simulation's site in this process, continuing from any state in its folder."""
    if not logs.is_configured():
        silence_logs()
    remove_tree(site.root / "tasks")
    bus, clock = MessageBus(), RunClock(site.root / "clock")
    for topic, payload in presence_messages(simulation, "simulation"):
        bus.publish(Publish(topic, payload, retain=True))
    bindings = find_workload_folders(None).load()
    launcher = TaskLauncher(bus, site, simulation, workers, clock, bindings, _counted_tasks(site))
    launcher.first_device = first
    with (
        loaded_strategies(site.root, simulation),
        closing(launcher),
        running_services(bus, site, clock, has_sums=simulation.is_summed),
    ):
        yield bus


def _counted_tasks(site: StateDir) -> set[str]:
    """Return the ids of the tasks whose update or failure the coordinator has stored."""
    stored = SqliteReader(site.service("coordinator") / STORE_NAME).entities(PARTICIPANT)
    return {
        key.replace(participant_key("", ""), DERIVED_SEPARATOR)
        for key, body in stored
        if any(map(json.loads(body).get, ("accepted", "failed")))
    }
