"""A temporary site for one simulation, with its workers."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from importlib.util import find_spec
from typing import TypeAlias

from roost.client.errors import UsageError
from roost.client.mqtt.connection import BrokerConnection
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.simulation.config import SimulationConfig, code_folder
from roost.simulation.driver.local_site import local_site
from roost.simulation.isolation.change_watch import ChangeWatch
from roost.simulation.runs.record import RunJournal
from roost.simulation.script_output_files import report_written_files
from roost.simulation.workers.interface import Workers
from roost.simulation.workers.local_workers import LocalWorkers
from roost.simulation.workers.script_workers import ScriptWorkers
from roost.site.reporting import Reporter
from roost.site.state_dir import StateDir
from roost.wire.notes import Note
from roost.wire.quantities import format_count

Connect: TypeAlias = Callable[[], AbstractContextManager[BrokerConnection]]


class TaskObserver:
    """A hook into the tasks of simulated devices. This base class changes nothing.

    Attributes:
        workers: The script's processes, once the site has started.
        device: The device whose tasks should start first, or None.
        watch: The checks of the user's files, or None if the script does not run locally.
    """

    workers: ScriptWorkers
    device: str | None = None
    watch: ChangeWatch | None = None

    def wrap(self, workers: Workers) -> Workers:
        """Return the workers that the driver uses."""
        return workers


@contextmanager
def simulated_site(
    out: Reporter,
    site: StateDir,
    simulation: SimulationConfig,
    journal: RunJournal,
    observer: TaskObserver | None = None,
) -> Iterator[Connect]:
    """Run a site with a simulation's devices, and yield a function that connects to it.

    Args:
        out: The receiver of progress and results.
        site: A locked state folder for this simulation only.
        simulation: The simulation.
        journal: The run's record.
        observer: Sees each task before it runs.

    Raises:
        RoostError: If the site does not start.
    """
    devices = format_count(simulation.devices, "device")
    out.line(f"{simulation.script} on {devices} (logs in {site.logs})")
    out.step(f"starting {devices} …")
    with _checking_dependencies(out, site, simulation) as record, ExitStack() as stack:
        if not simulation.is_debugging:
            stack.callback(remove_tree, code_folder(site.root))
        folder = simulation.working_folder(site.root)
        stack.callback(report_written_files, out, site, simulation.proplets, folder)
        observer = observer or TaskObserver()
        if simulation.is_debugging or simulation.is_summed:
            journal.update(restart_reason="secure aggregation and debugging have no checkpoints")
        # The script's libraries load while the services start.
        workers = stack.enter_context(closing(create_workers(out, site, simulation, journal)))
        scripts = workers.scripts if isinstance(workers, LocalWorkers) else None
        if scripts:
            observer.workers, observer.watch = scripts, scripts.isolation.watch
            stack.callback(_warn_of_edits, out, scripts)
            workers = record(workers)
        driver = local_site(site, simulation, observer.wrap(workers), observer.device)
        yield stack.enter_context(driver).connect
        if scripts:
            scripts.isolation.watch.check(is_last=True)


@contextmanager
def _checking_dependencies(
    out: Reporter, site: StateDir, simulation: SimulationConfig
) -> Iterator[Callable[[Workers], Workers]]:
    """Yield a wrapper for the workers, and check a project's dependencies after they stop."""
    if (declared := simulation.sources.dependencies) is None or simulation.is_debugging:
        yield lambda workers: workers
        return
    from roost.simulation.dependency_check import DependencyCheck  # noqa: PLC0415 - slow, and only for projects

    with closing(DependencyCheck(simulation, declared, site.root / "dependencies")) as check:
        yield check.record
        out.step("checking the project with only its declared packages …")
        for line in check.run():
            out.note(line)


def _warn_of_edits(out: Reporter, scripts: ScriptWorkers) -> None:
    if names := scripts.configuration.find_unprotected_edits():
        out.note(
            Note.warning(
                f"{', '.join(names)} changed during the run, and later rounds may have read "
                "the change; simulate a project folder, whose files are copied"
            )
        )


def create_workers(
    out: Reporter, site: StateDir, simulation: SimulationConfig, journal: RunJournal
) -> Workers:
    """Start the driver's workers."""
    if simulation.cluster is None:
        return LocalWorkers(site, simulation, out.note, journal)
    if find_spec("ray") is None:
        raise UsageError(
            "a Ray cluster needs Roost's extra `ray`; run `pip install ray` on every node"
        )
    from roost.simulation.workers.ray_workers import RayWorkers  # noqa: PLC0415 - it needs an extra

    return RayWorkers(simulation.cluster, simulation, out.note, journal)
