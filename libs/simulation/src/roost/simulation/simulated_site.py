"""A temporary site for one command: a broker, the services and a pool of simulated devices."""

import os
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Final

from roost.chassis.transfer.blobs import BlobFolder
from roost.client.errors import UsageError
from roost.client.formatting.quantities import format_count
from roost.client.mqtt.connection import BrokerConnection
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.simulation.config import SimulationConfig
from roost.simulation.device_pool import DevicePool, TaskObserver
from roost.simulation.device_tasks import TaskExecutor
from roost.simulation.disk_usage import SERVICE_SETTINGS
from roost.simulation.script_output_files import report_written_files
from roost.simulation.script_workers import ScriptWorkers
from roost.site.ports import free_port
from roost.site.reporting import Reporter
from roost.site.state_dir import StateDir
from roost.supervisor.background import local_storage_environment, running_roost

MODEL_FOLDER: Final = "model"


@contextmanager
def simulated_site(
    out: Reporter,
    site: StateDir,
    simulation: SimulationConfig,
    observer: TaskObserver | None = None,
) -> Iterator[tuple[str, ScriptWorkers]]:
    """Run a site with a simulation's devices, and yield its broker's URL and the script's workers.

    Args:
        out: The receiver of progress and results.
        site: A state folder for this simulation only. Any existing content is deleted.
        simulation: The simulation.
        observer: Sees each task before it runs.

    Raises:
        RoostError: If the folder is in use, or the site does not start.
    """
    empty_state_folder(site, simulation)
    devices = format_count(simulation.devices, "device")
    out.line(f"{simulation.script} on {devices} (logs in {site.logs})")
    out.step(f"starting {devices} …")
    options = ["--proplets", "0", "--broker", "auto", "--dashboard-port", "off", "--forked"]
    env = {**SERVICE_SETTINGS, **local_storage_environment(), "ROOST_BLOBS_DIR": str(site.blobs)}
    with ExitStack() as stack:
        stack.callback(report_written_files, out, site, simulation.proplets, time.time())
        # The script's libraries load while the services start.
        workers = stack.enter_context(closing(ScriptWorkers(site, simulation)))
        roost = running_roost(site, "--port", str(free_port()), *options, env=env)
        stack.enter_context(roost).ready(site)
        instance = site.read_instance()
        assert instance is not None
        connection = stack.enter_context(BrokerConnection.connect(instance.broker))
        connection.blobs = BlobFolder(site.blobs)
        executor = TaskExecutor(connection, site, simulation, workers)
        pool = DevicePool(connection, simulation, executor, observer or TaskObserver())
        stack.enter_context(closing(pool)).start()
        yield instance.broker, workers


def empty_state_folder(site: StateDir, simulation: SimulationConfig) -> None:
    """Delete the files of the previous simulation in a folder.

    Raises:
        UsageError: If it is still running, or an argument of the script names its model.
    """
    for folder in (site, *map(StateDir, site.root.glob("seed-*"))):
        if (pid := folder.running_pid()) is not None:
            raise UsageError(
                f"another `roost try` or `roost tune` is running in {site.root} (pid {pid}): wait "
                "for it to finish, or choose another folder with --state"
            )
    root = site.root.resolve()
    saved = (root / MODEL_FOLDER, *root.glob("*.safetensors"), *root.glob("seed-*"))
    for argument in simulation.args:
        path = Path(os.path.realpath(argument.rpartition("=")[2]))
        if any(path.is_relative_to(model) and model.exists() for model in saved):
            raise UsageError(
                f"{argument} is the previous run's model, but each run starts by emptying "
                f"{site.root}; move the model elsewhere first, or choose another --state"
            )
    remove_tree(site.root)
