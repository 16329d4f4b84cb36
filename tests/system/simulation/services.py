"""The services with their real wiring, and stand-ins for all I/O."""

import itertools
import queue
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import fields
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from roost.agent.effects import Discard, SendOutputs
from roost.chassis.background import BackgroundComponent
from roost.chassis.effects import Publish
from roost.chassis.metrics import Metrics
from roost.chassis.objects.durable_files import LOCAL_FILES
from roost.chassis.service import ServiceComponents, ServiceContext
from roost.chassis.transfer import fetcher, inbox
from roost.chassis.transfer.blobs import BlobFolder
from roost.chassis.transfer.fetcher import RetainedFetcher
from roost.coordinator import __main__ as coordinator
from roost.coordinator.settings import CoordinatorSettings
from roost.manager.adapters import wiring as manager
from roost.manager.bindings import load
from roost.manager.settings import ManagerSettings
from roost.model_server import __main__ as model_server
from roost.model_server.settings import ModelServerSettings
from roost.proplet.adapters.last_will import offline_presence
from roost.proplet.adapters.message_decoding import decode, subscriptions
from roost.proplet.core.effects import EndLingering, Execute, PutOff, StopGuest, Sweep
from roost.proplet.core.events import DataMountsReported
from roost.proplet.core.handle import PropletCore
from roost.protocol.task import topics
from roost.protocol.task.presence import Presence, PresenceStatus, Telemetry
from roost.protocol.task.runtimes import SUMS
from roost.sum_server import __main__ as sum_server

from .adapters import MemoryFiles, MemoryModels, MemorySpool
from .devices import Guest, SimExecutor, SimOutputs
from .process import Process
from .scheduler import Scheduler, SimQueue
from .session import SimSession
from .sums import Member

WORKLOADS = Path(__file__).parents[3] / "workloads"
BINDINGS = load(WORKLOADS)
TELEMETRY_S = 10.0
_COORDINATOR, _MODEL_SERVER = CoordinatorSettings(), ModelServerSettings()
_MANAGER = ManagerSettings(workloads=WORKLOADS)
_IN_MEMORY: tuple[tuple[Any, str, Any], ...] = (
    (coordinator, "UpdateSpool", MemorySpool),
    (coordinator, "ModelCache", MemoryModels),
    (model_server, "ModelFiles", MemoryFiles),
)


@contextmanager
def in_memory() -> Iterator[None]:
    """Let the services be built with stand-ins, and transfers wait in virtual time."""
    queues = SimpleNamespace(SimpleQueue=SimQueue, Empty=queue.Empty)
    with ExitStack() as stack:
        for module, name, stand_in in _IN_MEMORY:
            stack.enter_context(patch.object(module, name, stand_in))
        for module in (fetcher, inbox):
            stack.enter_context(patch.object(module, "queue", queues))
        # Their real threads would check the real machine, at times that no seed determines.
        for module in (manager, coordinator):
            stack.enter_context(patch.object(module, "monitor_host", _idle_component))
        for module in (manager, coordinator, model_server, sum_server):
            stack.enter_context(patch.object(module, "HeartbeatSender", _idle_component))
        yield


def _idle_component(*_args: Any, **_options: Any) -> BackgroundComponent:
    return BackgroundComponent()


def context_of(process: Process, name: str, will: Publish | None = None) -> ServiceContext:
    """Return what a service's adapters may use, all of it virtual."""
    session: Any = process.connect(name, will=will)
    known: dict[str, Any] = {
        "session": session,
        "fetcher": RetainedFetcher(session),
        "metrics": Metrics(),
        "clock": process.clock,
        "rng": Random(process.rng.getrandbits(64)),
        "post": process.post,
        "subscribe_live": lambda names: process.runner.subscribe_live(names),  # noqa: PLW0108
        "subscribe_requests": lambda names: process.runner.subscribe(names, names),
        "stopping": threading.Event(),
        "trouble": lambda: None,
        "is_disk_full": lambda: False,
        "set_will": lambda _will: None,
        "restart": lambda: None,
        "exec_program": lambda _argv: None,
        "blobs": BlobFolder(),
        "is_first_start": True,
        "state": SimpleNamespace(entities=lambda _kind: ()),
        "files": LOCAL_FILES,
        "refresh_ca": lambda: None,
        "subscribe_states": lambda _topics: None,
        "is_stop_requested": lambda: False,
        "state_dir": None,
    }
    return ServiceContext(**{field.name: known[field.name] for field in fields(ServiceContext)})


def build_coordinator(process: Process, **changes: Any) -> ServiceComponents:
    """Build the coordinator, with `changes` to its default settings."""
    settings = _COORDINATOR.model_copy(update={"state_dir": process.disk.path(""), **changes})
    return coordinator.build(settings, context_of(process, "coordinator"))


def model_server_factory(versions: int) -> Callable[[Process], ServiceComponents]:
    """Return a builder of a model server that keeps a number of versions."""

    def build(process: Process) -> ServiceComponents:
        changes = {"keep_versions": versions, "state_dir": process.disk.path("")}
        settings = _MODEL_SERVER.model_copy(update=changes)
        return model_server.build(settings, context_of(process, "model-server"))

    return build


class _UnthreadedDirectory(manager.DirectoryService):
    """The manager's decoder without its thread, which only a large fleet needs."""

    start = BackgroundComponent.start
    stop = BackgroundComponent.stop
    problem = BackgroundComponent.problem


def build_manager(process: Process) -> ServiceComponents:
    """Build the manager, with a separate connection for forwards."""
    context = context_of(process, "manager")

    def forwarding_session(*_: Any) -> SimSession:
        return process.connect("manager-fwd", resends=False)

    with (
        patch.object(manager, "forwarding_session", forwarding_session),
        patch.object(manager, "DirectoryService", _UnthreadedDirectory),
    ):
        return manager.build(context, _MANAGER, BINDINGS)


class Sampler(BackgroundComponent):
    """A reporter of the datasets at startup, and of telemetry every few seconds."""

    def __init__(self, hub: Scheduler, process: Process, proplet_id: str, session: Any) -> None:
        self._hub, self._process, self._session = hub, process, session
        self._topic = topics.TELEMETRY.format(proplet_id=proplet_id)
        self._start = process.starts

    def start(self) -> None:
        """Begin."""
        self._process.post(DataMountsReported(self._process.clock(), ("train",)))
        self._hub.after(TELEMETRY_S, self._sample)

    def _sample(self) -> None:
        process = self._process
        if not process.alive or process.starts != self._start or process.quiet:
            return
        if self._session.connected:
            process.call_now(lambda: self._session.publish(_telemetry(self._topic)))
        self._hub.at(max(self._hub.now + TELEMETRY_S, process.next_telemetry_at), self._sample)


def _telemetry(topic: str) -> Publish:
    return Publish(topic, _SAMPLE, retain=True, expiry_s=120.0, durable=False)


_SAMPLE = Telemetry(load=0.5, memory_free_mb=100).encode()


def proplet_factory(
    proplet_id: str,
    guest: Guest,
    run_s: Callable[[], float],
    begins: Callable[[str, int], None],
    sums: Path | None,
    labels: Callable[[], dict[str, str]] = dict,
) -> Callable[[Process], ServiceComponents]:
    """Return a builder of a proplet, which supports secure sums if it has a folder for them."""
    boots = itertools.count(1)

    def build(process: Process) -> ServiceComponents:
        card = Presence(
            proplet_id=proplet_id,
            status=PresenceStatus.ONLINE,
            boot_id=f"{proplet_id}-boot-{next(boots)}",
            protocols={"task": 1},
            runtimes=("wasm", "services", *(() if sums is None else (SUMS,))),
            slots=2,
            labels=labels(),
        )
        process.boot_id = card.boot_id
        context = context_of(process, proplet_id, will=offline_presence(card))
        session = context.session
        executor = SimExecutor(process, context.fetcher, context.post, guest, run_s, begins)
        member = None if sums is None else Member(process, context, sums)
        outputs = SimOutputs(process.disk, session, process.clock, member)
        sampler = Sampler(process.hub, process, proplet_id, session)
        return ServiceComponents(
            core=PropletCore(card, slots=2, max_preparing=1, keys=member and member.told),
            decode=decode,
            subscriptions=subscriptions(proplet_id),
            request_filters=subscriptions(proplet_id),
            performers={
                Execute: executor.execute,
                StopGuest: executor.stop,
                EndLingering: lambda _effect: None,  # No simulated task lingers.
                PutOff: executor.defer,
                SendOutputs: outputs.send,
                Discard: outputs.discard,
                Sweep: outputs.sweep,
            },
            background=(sampler,) if member is None else (sampler, member.requests),
        )

    return build
