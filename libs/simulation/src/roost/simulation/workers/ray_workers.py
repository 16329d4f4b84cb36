"""Workers that are actors on a Ray cluster (PROG-096)."""

import re
import threading
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from typing import Final

import ray
from ray.exceptions import GetTimeoutError, RayError, RayTaskError
from roost.client.errors import RoostError, UsageError
from roost.proplet.guest import GuestOutcome
from roost.protocol.round.privacy import DP_SGD
from roost.protocol.task.report import FailureReason
from roost.simulation.config import RayCluster, SimulationConfig
from roost.simulation.file_sets import in_memory
from roost.simulation.runs.record import RunJournal
from roost.simulation.workers.interface import (
    ClientResult,
    ClientTask,
    TaskControl,
    WorkerLostError,
)
from roost.simulation.workers.ray_actors import (
    POLL_S,
    Actor,
    ActorPool,
    count_fitting_workers,
    ray_connection,
)
from roost.simulation.workers.remote_worker import RemoteResult, RemoteSetup
from roost.simulation.workers.spot_check import have_same_tensors
from roost.wire.notes import Note, NoteCallback, NoteLike

_STOPPED: Final = ClientResult(GuestOutcome(None, "", stopped=True))


class RayWorkers:
    """Ray actors behind the `Workers` interface, with checks that their nodes agree.

    Raises:
        RoostError: If the cluster is unreachable, or no worker fits on its nodes.
    """

    def __init__(
        self,
        cluster: RayCluster,
        simulation: SimulationConfig,
        note: NoteCallback,
        journal: RunJournal,
    ) -> None:
        self._show, self._journal, self._lock = note, journal, threading.Lock()
        self._shown, self._compared_nodes = set[str](), set[str]()
        self._reference: tuple[str, ClientTask, ClientResult] | None = None
        cpus, gpus = cluster.cpus or int(simulation.threads), cluster.gpus
        journal.set_once(is_small=False)
        with ExitStack() as stack:
            stack.enter_context(ray_connection(cluster.address))
            fitting = simulation.workers or count_fitting_workers(cpus, gpus)
            if not fitting:
                raise UsageError(
                    f"no node of the Ray cluster has {cpus} CPUs and {gpus:g} GPUs; request less "
                    "per worker, or set the number of workers to wait for an autoscaler"
                )
            useful = (
                simulation.devices if simulation.evaluate_every else simulation.devices_per_round
            )
            self.capacity = min(fitting, useful)
            pool = ActorPool(RemoteSetup.capture(simulation), self.capacity, cpus, gpus, self._note)
            self._pool = stack.enter_context(closing(pool))
            self._resources = stack.pop_all()

    def run(self, task: ClientTask, control: TaskControl) -> ClientResult:
        """Run a task. See `Workers.run`.

        Raises:
            RoostError: If the task fails on one node only, where it would lose arbitrary updates.
        """
        task = replace(task, inputs=in_memory(task.inputs), state=in_memory(task.state))
        node, result = self._run_anywhere(task, control)
        if result.outcome.reason and not result.outcome.stopped:
            other, second = self._run_anywhere(task, control, avoid=node)
            if not (second.outcome.reason or second.outcome.stopped):
                raise RoostError(
                    f"the script fails on the Ray node {node}, but not on {other}; give all nodes "
                    "the same data and packages, and resume the run.\n"
                    f"{result.outcome.stderr_tail or result.outcome.message}"
                )
        return result

    def close(self) -> None:
        """Stop all actors, and disconnect."""
        self._resources.close()

    def _run_anywhere(
        self, task: ClientTask, control: TaskControl, avoid: str = ""
    ) -> tuple[str, ClientResult]:
        """Run a task on the next idle actor, and return its node and the result."""
        actor = self._pool.acquire(lambda: control.stopper.stopped, avoid=avoid)
        if actor is None:
            return "", _STOPPED
        try:
            result = self._call(actor, task, control)
            self._compare_node(actor, task, result, control)
        except (WorkerLostError, RayError) as error:
            self._pool.replace(actor)
            if isinstance(error, RayTaskError) and not isinstance(error.cause, WorkerLostError):
                raise RoostError(f"a worker on {actor.node} failed: {error.cause}") from error
            self._note(f"lost a worker on {actor.node}; its task runs again")
            raise WorkerLostError(f"on {actor.node}: {error}") from error
        self._pool.release(actor)
        return actor.node, result

    def _call(self, actor: Actor, task: ClientTask, control: TaskControl) -> ClientResult:
        pending = actor.handle.run.remote(task, self._journal.record.isolation_reason)
        while not ray.wait([pending], timeout=POLL_S)[0]:
            with suppress(GetTimeoutError):
                poll = actor.handle.poll.remote(stop=control.stopper.stopped)
                control.on_progress(ray.get(poll, timeout=POLL_S))
        remote: RemoteResult = ray.get(pending)
        for note in remote.notes:
            self._note(note, key=re.sub(r"such as \S+|[\d.]+", "", str(note)))
        if remote.isolation_reason:
            self._journal.set_once(isolation_reason=remote.isolation_reason)
        outcome = remote.result.outcome
        # On a node that is shutting down, the script may be killed before its actor.
        if not outcome.stopped and (outcome.killed or outcome.reason is FailureReason.INTERNAL):
            raise WorkerLostError(outcome.message)
        return remote.result

    def _compare_node(
        self, actor: Actor, task: ClientTask, result: ClientResult, control: TaskControl
    ) -> None:
        """Repeat the run's first training task on each other node, and compare tensors."""
        if "update" not in result.outputs or DP_SGD in task.env.get("HYPERPARAMS", ""):
            return
        with self._lock:
            node, first, expected = self._reference = self._reference or (actor.node, task, result)
            is_new = actor.node not in {node, *self._compared_nodes}
        if is_new:
            repeated = self._call(actor, first, control)
            if repeated.outcome.stopped:
                return
            with self._lock:
                self._compared_nodes.add(actor.node)
            if not have_same_tensors(expected, repeated):
                self._note(
                    Note.warning(
                        f"the Ray nodes {node} and {actor.node} gave different tensors for the "
                        "same task, so this run is not reproducible. Check that they have the same "
                        "data and package versions; other processors or unseeded code also "
                        "cause this"
                    )
                )

    def _note(self, note: NoteLike, key: str = "") -> None:
        """Show a note once, although each worker may report it with its own details."""
        with self._lock:
            if (key := key or str(note)) not in self._shown:
                self._shown.add(key)
                self._show(note)
