"""Run a script's loop body on a probe batch, to see its per-sample gradients without training.

The loss exists only in the loop body. On Linux a forked copy of the process runs it and exits at
``optimizer.step()``, so the script notices nothing. Where a fork cannot train, the probe is an
extra batch of the loop, after which the model, the optimizer and its schedulers are restored.
"""

from __future__ import annotations

import atexit
import builtins
import gc
import io
import os
import random
import secrets
import signal
import sys
import warnings
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from multiprocessing.connection import Connection, Pipe
from pathlib import Path
from typing import Any, NoReturn

import numpy as np
from roost.train.dp.dp_probe_errors import ExceptionRecorder
from roost.train.dp.dp_probe_modes import constant_randomness, traced_parameters
from roost.train.dp.per_sample_gradients import SampleGradients
from roost.train.process.debugging import ignore_breakpoints
from roost.train.seeds import seed_all
from roost.train.weights.tensors import Array

Sketch = dict[str, Array]
"""For each tensor's name, a linear projection of its per-sample gradients, one row per sample."""
_Report = tuple[str | None, Sketch | None, bool, str | None]
"""A fork's failed check, gradients, whether they have low precision, and the script's exception."""
_WIDTH = 1021
_PERTURBATION = 0.02
"""Noise on the parameters of a probe: zero weights would hide the gradients behind them."""
_TIMEOUT_S = 120.0


def can_fork(module: Any) -> bool:
    """Return whether a forked copy of this process can train the model."""
    on_cpu = all(parameter.device.type == "cpu" for parameter in module.parameters())
    return sys.platform == "linux" and on_cpu and not sys.modules["torch"].cuda.is_initialized()


class ProbeSteps:
    """Trial steps that reveal a script's per-sample gradients for DP-SGD checks, without training.

    Args:
        module: The script's model.
        optimizer: The script's optimizer.
        gradients: The hooks on the model.
        fail: Ends the task with a message.

    Attributes:
        rows: The size of the probe batch that the script is working on; None outside a probe.
        script_error: The exception that ended the last forked probe before its step, or None.
    """

    def __init__(
        self,
        module: Any,
        optimizer: Any,
        gradients: SampleGradients,
        fail: Callable[[str], NoReturn],
    ) -> None:
        self._torch = sys.modules["torch"]
        self._module, self._optimizer = module, optimizer
        self._gradients, self._fail = gradients, fail
        self._forks = can_fork(module)
        self._parent: Connection | None = None
        self._sketch: Sketch | None = None
        self._exceptions = ExceptionRecorder()
        self.rows: int | None = None
        self.script_error: str | None = None

    def run(
        self, make_batch: Callable[[], Any], rows: int, seed: int, perturbation: int
    ) -> Generator[Any, None, Sketch | None]:
        """Yield one batch to the script; return its gradients, or None if it took no step.

        Args:
            make_batch: Collates the batch.
            rows: Its size.
            seed: Seeds the script's random numbers.
            perturbation: Seeds the noise on the parameters.
        """
        if self._forks and (report := self._fork()) is not None:
            failure, sketch, self._gradients.is_low_precision, self.script_error = report
            return self._fail(failure) if failure else sketch
        with ExitStack() as stack:
            stack.callback(self.exit_if_forked)
            if self._parent is None:
                stack.enter_context(self._restored())
            groups = self._optimizer.param_groups
            parameters = [p for group in groups for p in group["params"] if p.requires_grad]
            generator = self._torch.Generator().manual_seed(perturbation)
            for parameter in parameters:
                noise = self._torch.randn(parameter.shape, generator=generator)
                parameter.data = parameter.data + _PERTURBATION * noise.to(parameter)
            self._gradients.begin_step(parameters)
            seed_all(seed)
            stack.enter_context(constant_randomness(self._gradients))
            batch = make_batch()
            stack.enter_context(traced_parameters(self._gradients, parameters, self._fail))
            self.rows, self._sketch = rows, None
            yield batch
            self._exceptions.mark_handled()
        return self._sketch

    def finish(self, parameters: Sequence[Any]) -> None:
        """Record the gradients of the probe, when the script calls ``optimizer.step()``."""
        names = self._gradients.names
        used = [parameter for parameter in parameters if parameter.grad_sample is not None]
        self._sketch = {names[id(parameter)]: _fold(parameter.grad_sample) for parameter in used}
        self.rows = None
        self.exit_if_forked()

    def exit_if_forked(self, failure: str | None = None) -> None:
        """In a forked copy, report the outcome and exit before any more of the script runs."""
        if self._parent is not None:
            try:
                error = self._exceptions.describe() if self._sketch is None else None
                self._parent.send((failure, self._sketch, self._gradients.is_low_precision, error))
            finally:
                os._exit(0)

    def _fork(self) -> _Report | None:
        """Fork a child process to run a trial step, and return the result that it reports.

        Return None in the child, and if there was no working child.
        """
        if sys.platform == "win32":
            return None
        reader, writer = Pipe(duplex=False)
        try:
            with warnings.catch_warnings(action="ignore"):  # about PyTorch's idle threads
                child = os.fork()
        except OSError:
            self._forks = False
            return None
        if child == 0:
            self._parent = writer
            atexit.register(self.exit_if_forked)
            _isolate(writer.fileno())
            self._torch.set_num_threads(1)  # the parent's thread pool does not exist here
            self._exit_unless_autograd_works()
            self._exceptions.start()
            return None
        writer.close()
        try:
            with reader, suppress(EOFError, OSError):
                if reader.poll(_TIMEOUT_S):
                    report: _Report = reader.recv()
                    return report
        finally:
            with suppress(OSError):  # a script that ignores SIGCHLD has no child to wait for
                os.kill(child, signal.SIGKILL)
                os.waitpid(child, 0)
        self._forks = False
        return None

    def _exit_unless_autograd_works(self) -> None:
        """In a fork, exit without a report if the parent has started autograd's threads.

        CUDA builds do so even without a GPU, after `torch.export` or `torch.compile`.
        """
        try:
            self._torch.ones((), device="cpu", requires_grad=True).backward()
        except RuntimeError:
            os._exit(1)

    @contextmanager
    def _restored(self) -> Iterator[None]:
        """Undo a probe's effect on the parameters, the learning rate and the random seeds."""
        kind = self._torch.optim.lr_scheduler.LRScheduler
        objects = gc.get_objects()
        schedulers = [vars(item) for item in objects if issubclass(type(item), kind)]
        generators = [item for item in objects if issubclass(type(item), np.random.BitGenerator)]
        positions = [(generator, generator.state) for generator in generators]
        del objects
        states = [(state, dict(state)) for state in (*self._optimizer.param_groups, *schedulers)]
        values = [(parameter, parameter.data) for parameter in self._module.parameters()]
        try:
            yield
        finally:
            self.rows = None
            for state, saved in states:
                state.update(saved)
            for parameter, value in values:
                parameter.data = value
            for generator, position in positions:
                generator.state = position
            seed_all(secrets.token_bytes(32))


def _isolate(report: int) -> None:
    """In a forked probe, discard writes to files and pipes, and make fresh generators repeatable.

    The probe never draws privacy noise, and exits before the script continues.
    """
    if sys.platform == "win32":
        return
    import fcntl  # noqa: PLC0415 - Windows has none

    nowhere = os.open(os.devnull, os.O_WRONLY)
    with suppress(OSError):
        for descriptor in {int(path.name) for path in Path("/proc/self/fd").iterdir()} - {report}:
            with suppress(OSError):
                access = fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE
                if access == os.O_WRONLY or descriptor in (1, 2):
                    os.dup2(nowhere, descriptor)
    ignore_breakpoints()  # A debugger would wait for input without showing its prompt.
    real_open = io.open

    def open_without_writing(file: Any, mode: str = "r", *args: Any, **options: Any) -> Any:
        if "r" not in mode and not isinstance(file, int) and not options.get("opener"):
            file, mode = os.devnull, mode.replace("x", "w")
        return real_open(file, mode, *args, **options)

    vars(builtins)["open"] = vars(io)["open"] = open_without_writing
    vars(os)["urandom"] = vars(random)["_urandom"] = random.Random(0).randbytes  # noqa: S311


def _fold(samples: Any) -> Array:
    """Compress each per-sample gradient to a fixed length by summing equal-sized slices.

    This keeps a large model's probe small.
    """
    flat = samples.detach().reshape(len(samples), -1).cpu().float().numpy()
    whole = flat.shape[1] - flat.shape[1] % _WIDTH
    with np.errstate(all="ignore"):
        folded = flat[:, :whole].reshape(len(flat), whole // _WIDTH, _WIDTH).sum(1, np.float64)
        folded[:, : flat.shape[1] - whole] += flat[:, whole:]
    return np.asarray(np.nan_to_num(folded, posinf=0, neginf=0))
