"""The asyncio client: the API of `roost.client`, used with `await` and `async for`.

from roost.client.aio import connect

roost = await connect()
await roost.proplets()

aiomqtt runs the connections on the caller's event loop. Each call runs the synchronous code of
`roost.client` on a dedicated thread, so slow work such as parsing a model never blocks the loop.
"""

from __future__ import annotations

import asyncio
import functools
import queue
import sys
import threading
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator
from concurrent.futures import Future
from contextlib import closing
from contextvars import ContextVar
from pathlib import Path
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar, overload

from roost.chassis.ports import SessionPort
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings
from roost.client import connect_with, deployment, experiments, model_api, rounds, tasks
from roost.client.errors import NoBroker, NotFound, RoostError, UsageError, WaitTimeoutError
from roost.client.mqtt.asyncio_session import AsyncioSession
from roost.client.mqtt.broker_discovery import DEFAULT_STATE
from roost.client.mqtt.connection import BrokerConnection
from roost.protocol.round.messages import ExperimentState
from roost.stats import api as stats_api

__all__ = ["NoBroker", "NotFound", "RoostError", "UsageError", "WaitTimeoutError", "connect"]

Plain = TypeVar("Plain")
Result = TypeVar("Result")
Arguments = ParamSpec("Arguments")

_CALL: ContextVar[_Call] = ContextVar("call")
_WAKE = ReceivedMessage("")
_END: Any = object()


class _Call:
    """The worker thread and the broker connections of one API call."""

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self.connections: list[_CancellableConnection] = []
        self.is_closed = False
        self._jobs: queue.SimpleQueue[Callable[[], object] | None] = queue.SimpleQueue()
        # Not an executor thread: Python joins those at exit, and a watch may never finish.
        threading.Thread(target=self._serve, name="roost-client", daemon=True).start()

    def _serve(self) -> None:
        _CALL.set(self)
        while (job := self._jobs.get()) is not None:
            job()

    async def run(self, work: Callable[[], Result]) -> Result:
        future: Future[Result] = Future()

        def job() -> None:
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(work())
                except BaseException as error:  # noqa: BLE001 - raised where it is awaited
                    future.set_exception(error)

        self._jobs.put(job)
        return await asyncio.wrap_future(future)

    def close(self, last: Callable[[], object] = lambda: None) -> None:
        """Interrupt any wait, run a final callback on the worker thread, then stop the thread."""
        self.is_closed = True
        for wire in self.connections:
            wire.wake()
        self._jobs.put(last)
        self._jobs.put(None)


class _CancellableConnection(BrokerConnection):
    """A connection that stops publishing and waiting once its API call is cancelled."""

    def __init__(self, settings: BrokerSettings) -> None:
        self._call = _CALL.get()
        super().__init__(settings)
        self._call.connections.append(self)

    def _session(self, connection: str) -> SessionPort:
        loop = self._call.loop
        if sys.platform == "win32" and not isinstance(loop, asyncio.SelectorEventLoop):
            return super()._session(connection)  # aiomqtt cannot run on Windows' default loop
        return AsyncioSession(self._settings, connection, loop)

    def wake(self) -> None:
        self._inbox.put(_WAKE)

    def _raise_if_cancelled(self) -> None:
        if self._call.is_closed:
            raise asyncio.CancelledError

    def publish(self, *args: Any, **options: Any) -> None:
        self._raise_if_cancelled()
        super().publish(*args, **options)

    def next(self, timeout_s: float | None) -> ReceivedMessage | None:
        self._raise_if_cancelled()
        received = super().next(timeout_s)
        self._raise_if_cancelled()
        return received


async def _run(work: Callable[[], Result]) -> Result:
    with closing(_Call()) as call:
        return await call.run(work)


class _AsyncWrapper(Generic[Plain]):
    """Base class for async wrappers around the synchronous objects of `roost.client`."""

    def __init__(self, plain: Plain) -> None:
        self.plain = plain

    def __repr__(self) -> str:
        return repr(self.plain)


def _wrap_and_convert(
    method: Callable[Concatenate[Plain, Arguments], Any], then: Callable[[Any], Result]
) -> Callable[Concatenate[_AsyncWrapper[Plain], Arguments], Coroutine[Any, Any, Result]]:
    async def called(
        self: _AsyncWrapper[Plain], /, *args: Arguments.args, **options: Arguments.kwargs
    ) -> Result:
        return then(await _run(lambda: method(self.plain, *args, **options)))

    functools.update_wrapper(called, method)
    return called


def _wrap_method(
    method: Callable[Concatenate[Plain, Arguments], Result],
) -> Callable[Concatenate[_AsyncWrapper[Plain], Arguments], Coroutine[Any, Any, Result]]:
    return _wrap_and_convert(method, lambda result: result)


def _wrap_generator(
    method: Callable[Concatenate[Plain, Arguments], Iterator[Result]],
) -> Callable[Concatenate[_AsyncWrapper[Plain], Arguments], AsyncGenerator[Result]]:
    async def called(
        self: _AsyncWrapper[Plain], /, *args: Arguments.args, **options: Arguments.kwargs
    ) -> AsyncGenerator[Result]:
        call, changes = _Call(), method(self.plain, *args, **options)
        try:
            while (change := await call.run(lambda: next(changes, _END))) is not _END:
                yield change
        finally:
            call.close(changes.close)  # type: ignore[attr-defined] # each is a generator

    functools.update_wrapper(called, method)
    return called


class Tasks(_AsyncWrapper[tasks.Tasks]):
    """The task API. Call it to list the tasks whose state is still retained."""

    __call__ = _wrap_method(tasks.Tasks.__call__)
    launch = _wrap_method(tasks.Tasks.launch)  # type: ignore[arg-type] # its **request might name `self`
    submit = _wrap_method(tasks.Tasks.submit)
    rerun = _wrap_method(tasks.Tasks.rerun)
    output = _wrap_method(tasks.Tasks.output)
    cancel = _wrap_method(tasks.Tasks.cancel)
    watch = _wrap_generator(tasks.Tasks.watch)


class Rounds(_AsyncWrapper[rounds.Rounds]):
    """The round API. Call it to list the rounds that the broker still retains."""

    __call__ = _wrap_method(rounds.Rounds.__call__)
    start = _wrap_method(rounds.Rounds.start)
    submit = _wrap_method(rounds.Rounds.submit)
    outcome = _wrap_method(rounds.Rounds.outcome)
    devices = _wrap_method(rounds.Rounds.devices)
    watch = _wrap_generator(rounds.Rounds.watch)


class Models(_AsyncWrapper[model_api.Models]):
    """The model API. Call it to list the stored versions of each model."""

    __call__ = _wrap_method(model_api.Models.__call__)
    init = _wrap_method(model_api.Models.init)
    init_from_pretrained = _wrap_method(model_api.Models.init_from_pretrained)
    init_from_torch = _wrap_method(model_api.Models.init_from_torch)
    init_from_devices = _wrap_method(model_api.Models.init_from_devices)
    init_from_dictionary = _wrap_method(model_api.Models.init_from_dictionary)
    push = _wrap_method(model_api.Models.push)
    download = _wrap_method(model_api.Models.download)
    pull = _wrap_method(model_api.Models.pull)
    fetch = _wrap_method(model_api.Models.fetch)
    roll_back = _wrap_method(model_api.Models.roll_back)
    extend = _wrap_method(model_api.Models.extend)
    configure = _wrap_method(model_api.Models.configure)
    promote = _wrap_method(model_api.Models.promote)
    protect = _wrap_method(model_api.Models.protect)
    unprotect = _wrap_method(model_api.Models.unprotect)
    serving = _wrap_method(model_api.Models.serving)
    promotions = _wrap_method(model_api.Models.promotions)
    delete = _wrap_method(model_api.Models.delete)
    retain = _wrap_method(model_api.Models.retain)
    predict = _wrap_method(model_api.Models.predict)
    serve = _wrap_method(model_api.Models.serve)


class Stats(_AsyncWrapper[stats_api.Stats]):
    """The statistics API: analyses of the devices' tables, of which the server sees only totals."""

    describe = _wrap_method(stats_api.Stats.describe)
    histogram = _wrap_method(stats_api.Stats.histogram)
    baseline = _wrap_method(stats_api.Stats.baseline)
    crosstab = _wrap_method(stats_api.Stats.crosstab)
    corr = _wrap_method(stats_api.Stats.corr)
    glm = _wrap_method(stats_api.Stats.glm)
    km = _wrap_method(stats_api.Stats.km)
    cox = _wrap_method(stats_api.Stats.cox)
    roc = _wrap_method(stats_api.Stats.roc)


class Experiment(_AsyncWrapper[experiments.Experiment]):
    """A handle for monitoring, stopping and resuming an experiment."""

    state = _wrap_method(experiments.Experiment.state)
    rounds = _wrap_method(experiments.Experiment.rounds)
    stop = _wrap_method(experiments.Experiment.stop)
    resume = _wrap_method(experiments.Experiment.resume)
    rows = _wrap_method(experiments.Experiment.rows)
    results = _wrap_method(experiments.Experiment.results)
    frame = _wrap_method(experiments.Experiment.frame)
    watch = _wrap_generator(experiments.Experiment.watch)

    @property
    def experiment_id(self) -> str:
        """The experiment's ID."""
        return self.plain.experiment_id

    @property
    def continues(self) -> str | None:
        """A description of the model version that a new experiment resumes from, or None."""
        return self.plain.continues


class Experiments(_AsyncWrapper[experiments.Experiments]):
    """The experiment API. Call it to list experiments, or with an ID to get one."""

    start = _wrap_and_convert(experiments.Experiments.start, Experiment)
    submit = _wrap_and_convert(experiments.Experiments.submit, Experiment)
    plan = _wrap_method(experiments.Experiments.plan)

    @overload
    async def __call__(self) -> list[ExperimentState]: ...
    @overload
    async def __call__(self, experiment_id: str) -> Experiment: ...
    async def __call__(
        self, experiment_id: str | None = None
    ) -> Experiment | list[ExperimentState]:
        """List the experiments whose state is retained, or return a handle for the given ID."""
        if experiment_id is not None:
            return Experiment(self.plain(experiment_id))
        return await _run(lambda: self.plain())  # noqa: PLW0108 - it names the overload


class Roost(_AsyncWrapper[deployment.Roost]):
    """An async client for one Roost deployment. It needs no closing and works on any event loop."""

    proplets = _wrap_method(deployment.Roost.proplets)
    label_proplet = _wrap_method(deployment.Roost.label_proplet)
    problems = _wrap_method(deployment.Roost.problems)

    def __init__(self, plain: deployment.Roost) -> None:
        super().__init__(plain)
        self.broker = plain.broker
        self.tasks = Tasks(plain.tasks)
        self.rounds = Rounds(plain.rounds)
        self.experiments = Experiments(plain.experiments)
        self.models = Models(plain.models)
        self.stats = Stats(plain.stats)


async def connect(broker: str | None = None, *, state: str | Path = DEFAULT_STATE) -> Roost:
    """Connect to a Roost deployment. See `roost.client.connect` for arguments and exceptions."""

    def make(url: str) -> deployment.Roost:
        return deployment.Roost(url, lambda: _CancellableConnection.connect(url))

    return Roost(await _run(lambda: connect_with(broker, state, make)))
