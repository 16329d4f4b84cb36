"""A connection to a Ray cluster, and a pool of actors that is replenished when nodes fail."""

import logging
import os
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any, Final

import ray
from ray.exceptions import RayError
from roost.chassis.network.connector import open_connection
from roost.chassis.version import roost_version
from roost.client.errors import RoostError, UsageError
from roost.simulation.workers.remote_worker import RemoteSetup, RemoteWorker

POLL_S: Final = 0.5
_CONNECT_S: Final = 10.0
_CLOSE_S: Final = 10.0
_NOTE_AFTER_S: Final = 30.0
_GIVE_UP_AFTER_S: Final = 600.0


@contextmanager
def ray_connection(address: str) -> Iterator[None]:
    """Connect this process to a cluster, unless the user already has.

    Raises:
        RoostError: If no cluster answers.
    """
    if ray.is_initialized():
        yield
        return
    os.environ.setdefault("RAY_USAGE_STATS_ENABLED", "0")
    host, _, port = address.removeprefix("ray://").rpartition(":")
    try:
        if port.isdecimal():  # Ray would retry for many minutes.
            open_connection((host.strip("[]"), int(port)), _CONNECT_S).close()
        ray.init(address, logging_level=logging.ERROR, log_to_driver=False)
    except (OSError, OverflowError, ValueError, RuntimeError, RayError) as error:
        raise RoostError(
            f"cannot connect to the Ray cluster at {address}: {error}. Start it with `ray start "
            "--head`, and run this on one of its nodes"
        ) from error
    try:
        yield
    finally:
        ray.shutdown()


def count_fitting_workers(cpus: float, gpus: float) -> int:
    """Return how many workers of a size the cluster's current nodes can hold."""
    needs = {name: amount for name, amount in (("CPU", cpus), ("GPU", gpus)) if amount}
    return sum(
        min(int(node["Resources"].get(name, 0) / amount + 1e-6) for name, amount in needs.items())
        for node in ray.nodes()
        if node["Alive"]
    )


class RayWorker(RemoteWorker):
    """The class of the actors."""

    def identify(self) -> tuple[str, str]:
        """Return this node's name and its version of Roost."""
        return f"{socket.gethostname()} ({ray.util.get_node_ip_address()})", roost_version()


@dataclass(frozen=True)
class Actor:
    """An actor that has started, and the name of its node."""

    handle: Any
    node: str


class ActorPool:
    """A fixed number of actors. Only those that have started get tasks.

    Args:
        setup: The actors' simulation.
        size: The number of actors.
        cpus: The CPUs reserved for each.
        gpus: The GPUs reserved for each.
        note: Receives a note if no actor starts for some time.
    """

    def __init__(
        self, setup: RemoteSetup, size: int, cpus: float, gpus: float, note: Callable[[str], None]
    ) -> None:
        self._class = ray.remote(RayWorker).options(num_cpus=cpus, num_gpus=gpus, max_concurrency=2)
        self._setup, self._note = ray.put(setup), note
        self._needs = f"{cpus:g} CPUs and {gpus:g} GPUs"
        self._changed = threading.Condition()
        self._starting: dict[Any, Any] = {}
        self._idle: list[Actor] = []
        self._busy: list[Actor] = []
        for _ in range(size):
            self._start()

    def acquire(self, is_cancelled: Callable[[], bool], *, avoid: str = "") -> Actor | None:
        """Wait for an idle actor. Return None if cancelled, or if all are on the node to `avoid`.

        Raises:
            RoostError: If an actor cannot start, or the cluster has had no room for ten minutes.
        """
        last_alive = time.monotonic()
        with self._changed:
            while not is_cancelled():
                self._collect_started()
                if actor := next((a for a in self._idle if a.node != avoid), None):
                    self._idle.remove(actor)
                    self._busy.append(actor)
                    return actor
                if any(actor.node != avoid for actor in self._busy):
                    last_alive = time.monotonic()
                waited_s = time.monotonic() - last_alive
                if not avoid:
                    self._report_wait(waited_s)
                elif waited_s > (_NOTE_AFTER_S if self._starting else POLL_S):
                    break
                self._changed.wait(POLL_S)
        return None

    def release(self, actor: Actor) -> None:
        """Return an actor to the pool."""
        with self._changed:
            self._busy.remove(actor)
            self._idle.append(actor)
            self._changed.notify_all()

    def replace(self, actor: Actor) -> None:
        """Replace a lost actor, and recheck the idle ones, which may have been lost with it."""
        ray.kill(actor.handle)
        with self._changed:
            self._busy.remove(actor)
            self._starting |= {idle.handle.identify.remote(): idle.handle for idle in self._idle}
            self._idle.clear()
            self._start()

    def close(self) -> None:
        """Stop all actors."""
        started = [actor.handle for actor in (*self._idle, *self._busy)]
        with suppress(RayError):
            ray.get([handle.close.remote() for handle in started], timeout=_CLOSE_S)
        for handle in (*started, *self._starting.values()):
            ray.kill(handle)

    def _start(self) -> None:
        handle = self._class.remote(self._setup)
        self._starting[handle.identify.remote()] = handle

    def _collect_started(self) -> None:
        pending = list(self._starting)
        for reply in ray.wait(pending, num_returns=len(pending), timeout=0)[0] if pending else ():
            handle = self._starting.pop(reply)
            try:
                node, version = ray.get(reply)
            except RayError as error:
                if getattr(error, "actor_init_failed", False):
                    raise RoostError(
                        "a Ray worker cannot start; install this version of Roost in the Python "
                        f"environment of every node. {error}"
                    ) from error
                ray.kill(handle)
                self._start()
                continue
            self._idle.append(Actor(handle, node))
            if version != roost_version():
                raise UsageError(
                    f"the Ray node {node} has Roost {version}; install {roost_version()} there"
                )

    def _report_wait(self, waited_s: float) -> None:
        if waited_s > _GIVE_UP_AFTER_S:
            raise RoostError(
                f"the Ray cluster has had no room for a worker with {self._needs} for ten minutes; "
                "check `ray status`, and resume the run"
            )
        if waited_s > _NOTE_AFTER_S:
            self._note(f"waiting for {self._needs} on the Ray cluster; see `ray status`")
