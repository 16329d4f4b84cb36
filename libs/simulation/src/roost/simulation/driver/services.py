"""Running the services of a simulation on threads, with their real wiring and state files.

Their own crash recovery is what resumes a run, and `roost up` can open the folder afterwards.
"""

import os
import random
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from typing import Any, Final

from roost.chassis.clock import Clock
from roost.chassis.core import migrations_of
from roost.chassis.effects import Publish
from roost.chassis.metrics import Metrics
from roost.chassis.objects.index import KINDS
from roost.chassis.runner.runner import Runner
from roost.chassis.service import ServiceComponents, ServiceContext
from roost.chassis.storage.disk_faults import DiskFaultReporter
from roost.chassis.storage.store import STORE_NAME, Store
from roost.chassis.transfer.blobs import BlobFolder
from roost.chassis.transfer.fetcher import RetainedFetcher
from roost.coordinator import __main__ as coordinator
from roost.coordinator.settings import CoordinatorSettings
from roost.model_server import __main__ as model_server
from roost.model_server.settings import ModelServerSettings
from roost.protocol.round.messages import ModelIndex
from roost.protocol.round.topics import MODEL_INDEX
from roost.simulation.disk_usage import SERVICE_SETTINGS
from roost.simulation.driver.bus import BusSession, MessageBus
from roost.site.state_dir import StateDir

_SYNC_INTERVAL_S: Final = 60.0


class _UnsyncedStore(Store):
    """A store whose commits survive a killed process, but do not wait for the disk."""

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self._db.execute("PRAGMA synchronous=NORMAL")
        self.deaths.mark_finished(self.deaths.all())  # A user killed it, not a poison message.


class _InlineExecutor:
    """An executor that performs effects on the service's own thread."""

    def submit(self, _lane: str, job: Callable[[], None], /) -> None:
        job()

    def close(self) -> None:
        """Do nothing, since no job is ever queued."""


@contextmanager
def running_services(
    bus: MessageBus, site: StateDir, clock: Clock, *, has_sums: bool
) -> Iterator[None]:
    """Run the model server, the coordinator and any sum server, from the state in `site`."""
    # Without a retained index, the model server would wait for one.
    bus.publish(Publish(MODEL_INDEX.template, ModelIndex(models={}).encode(), retain=True))
    services: dict[str, tuple[Any, Callable[..., ServiceComponents]]] = {
        "model-server": (ModelServerSettings, model_server.build),
        "coordinator": (CoordinatorSettings, coordinator.build),
    }
    if has_sums:
        from roost.sum_server import __main__ as sum_server  # noqa: PLC0415 - rarely needed
        from roost.sum_server.settings import SumServerSettings  # noqa: PLC0415 - as above

        services["sum-server"] = SumServerSettings, sum_server.build
    with ExitStack() as stack:
        for name, (kind, build) in services.items():
            defaults = {
                field: os.environ.get(variable, value)
                for variable, value in SERVICE_SETTINGS.items()
                if (field := variable.removeprefix("ROOST_").lower()) in kind.model_fields
            }
            wire = partial(build, kind(state_dir=site.service(name), **defaults))
            stack.enter_context(_running(name, wire, bus, site, clock))
        yield


@contextmanager
def _running(
    name: str,
    build: Callable[[ServiceContext], ServiceComponents],
    bus: MessageBus,
    site: StateDir,
    clock: Clock,
) -> Iterator[None]:
    """Run one service. It has handled all retained messages when the block begins."""
    session, blobs = BusSession(bus, name), BlobFolder(site.blobs)
    context = ServiceContext(
        session=session,  # type: ignore[arg-type] # these services need only its port
        fetcher=RetainedFetcher(session, blobs, reader=name),
        metrics=Metrics(),
        clock=clock,
        rng=random.Random(),  # noqa: S311 - for file names
        post=lambda event: runner.post(event),  # noqa: PLW0108 - it is created below
        subscribe_requests=lambda names: runner.subscribe(names),  # noqa: PLW0108 - as above
        stopping=threading.Event(),
        blobs=blobs,
    )
    wiring = build(context)
    core, file = wiring.core, site.service(name) / STORE_NAME
    store = _UnsyncedStore(file, {**core.kinds, **KINDS}, core.effects, migrations_of(core))
    runner: Runner = Runner(
        core,
        store,
        session,
        wiring.decode,
        wiring.performers,
        clock,
        context.metrics,
        pause=context.stopping.wait,
        executor=_InlineExecutor(),
        before_commit=_throttled(wiring.before_commit),
        tell_trouble=DiskFaultReporter(name, session),
    )

    def serve() -> None:
        with bus.reporting_failure():
            while not context.stopping.wait(runner.is_blocked_on_disk):
                runner.step(runner.next_step_in_s)
            runner.end()

    with closing(store):
        session.start()
        runner.subscribe(wiring.subscriptions)
        runner.begin()  # It repeats unfinished effects, whose messages no broker would queue.
        while runner.step():
            pass
        (thread := threading.Thread(target=serve, name=name, daemon=True)).start()
        try:
            yield
        finally:
            context.stopping.set()
            runner.stop()
            thread.join()
            for manifest in context.blob_server.offered():  # This ends its thread.
                context.blob_server.withdraw(manifest)


def _throttled(sync: Callable[[], None]) -> Callable[[], None]:
    """Return a function that syncs pending files so rarely that most are deleted before."""
    synced_at = time.monotonic()

    def sync_if_due() -> None:
        nonlocal synced_at
        if time.monotonic() - synced_at > _SYNC_INTERVAL_S:
            sync()
            synced_at = time.monotonic()

    return sync_if_due
