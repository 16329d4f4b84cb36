"""Runs the built-in training guest in this process, on arrays."""

import functools
import importlib.util
import json
import re
import tempfile
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray
from roost.chassis.user_errors import UsageError, WaitTimeoutError
from roost.client_wasm import guest_path
from roost.protocol.round.formats.model import Model, encode_model

_IDS: Final = {"ROUND_ID": "check", "MODEL_URI": "fl/models/check_v0", "PROPLET_ID": "local"}
_HYPERPARAMS_ERROR: Final = re.compile(r"HYPERPARAMS: (.*?)(?: \(at byte \d+\))?\.?$")

_Arrays = Mapping[str, NDArray[Any]]
GuestCall = Callable[[_Arrays, str, Sequence[int]], dict[str, bytes]]
"""Stores a dataset, calls an export with arguments, and returns the files in /out."""


@dataclass(frozen=True)
class GuestLimits:
    """The time and memory that one run of the guest may use."""

    timeout_s: float
    memory_mb: int


_LIMITS: Final[ContextVar[GuestLimits | None]] = ContextVar("guest_limits", default=None)


@contextmanager
def limit_local_guests(limits: GuestLimits) -> Iterator[None]:
    """Apply limits to each guest that this thread runs within the block."""
    token = _LIMITS.set(limits)
    try:
        yield
    finally:
        _LIMITS.reset(token)


def find_hyperparams_error(hyperparams: Mapping[str, Any]) -> str | None:
    """Return why the guest rejects hyperparameters; None if it does not, or Wasmtime is missing."""
    if importlib.util.find_spec("wasmtime") is None:
        return None
    try:
        run_local_guest(None, {}, ["train"], hyperparams)
    except UsageError as error:  # It parses the hyperparameters first, then fails to find a model.
        if found := _HYPERPARAMS_ERROR.search(str(error)):
            return found[1]
    return None


def run_local_guest(
    model: Model | None,
    arrays: Mapping[str, NDArray[Any]],
    args: Sequence[str],
    hyperparams: Mapping[str, Any],
) -> dict[str, bytes]:
    """Run the guest and return the files that it writes to /out, by name.

    Args:
        model: The guest's input `model`, if any.
        arrays: The files of its dataset, by name without `.npy`.
        args: Its arguments.
        hyperparams: Its hyperparameters.

    Raises:
        UsageError: If Wasmtime is not installed, or the guest fails.
        WaitTimeoutError: If the guest exceeds the timeout of `limit_local_guests`.
    """
    with open_local_guest(model, args, hyperparams) as call:
        return call(arrays, "_start", ())


@contextmanager
def open_local_guest(
    model: Model | None, args: Sequence[str], hyperparams: Mapping[str, Any]
) -> Iterator[GuestCall]:
    """Yield a function that calls the exports of one guest instance. See `run_local_guest`."""
    try:
        import wasmtime  # noqa: PLC0415 - optional, and slow to load
    except ImportError as error:
        raise UsageError(
            "running a graph model needs Wasmtime; run `pip install wasmtime`"
        ) from error
    with tempfile.TemporaryDirectory(prefix="roost-") as folder:
        root, wasi = Path(folder), wasmtime.WasiConfig()
        for name in ("in", "data/train", "out"):
            (root / name).mkdir(parents=True)
            wasi.preopen_dir(str(root / name), f"/{name}")
        if model is not None:
            (root / "in/model").write_bytes(encode_model(model))
        wasi.argv = ["fl-client", *args]
        wasi.env = [*_IDS.items(), ("HYPERPARAMS", json.dumps(hyperparams))]
        wasi.stderr_file = str(root / "stderr")
        limits = _LIMITS.get()
        engine = _new_engine(interruptible=limits is not None)
        try:
            code = _compiled_guest(interruptible=limits is not None)
            module = wasmtime.Module.deserialize(engine, code)
        except wasmtime.WasmtimeError as error:
            raise UsageError(
                f"cannot load the training guest: {str(error).splitlines()[0]}; in a systemd "
                "unit, Wasmtime needs MemoryDenyWriteExecute=no"
            ) from error
        linker = wasmtime.Linker(engine)
        linker.define_wasi()
        with _limited_store(engine, limits) as store:
            store.set_wasi(wasi)
            instantiate = functools.cache(lambda: linker.instantiate(store, module))

            def call(arrays: _Arrays, function: str, arguments: Sequence[int]) -> dict[str, bytes]:
                for name, array in arrays.items():
                    np.save(root / "data/train" / name, np.ascontiguousarray(array))
                try:
                    export: Any = instantiate().exports(store)[function]
                    export(store, *arguments)
                except (wasmtime.Trap, wasmtime.WasmtimeError) as error:
                    if limits and getattr(error, "trap_code", None) == wasmtime.TrapCode.INTERRUPT:
                        raise WaitTimeoutError(
                            f"the model timed out after {limits.timeout_s:g} s; run it without a "
                            "limit with `roost model predict`"
                        ) from error
                    reason = (root / "stderr").read_text().strip().removeprefix("error: ") or error
                    raise UsageError(
                        f"the training guest cannot run this model: {reason}"
                    ) from error
                return {path.name: path.read_bytes() for path in (root / "out").iterdir()}

            yield call


@contextmanager
def _limited_store(engine: Any, limits: GuestLimits | None) -> Iterator[Any]:
    """Yield a Wasmtime store whose guest is interrupted when its time is up."""
    import wasmtime  # noqa: PLC0415 - see `run_local_guest`

    with wasmtime.Store(engine) as store, ExitStack() as stack:
        if limits is not None:
            store.set_limits(memory_size=limits.memory_mb << 20)
            store.set_epoch_deadline(1)
            timer = threading.Timer(limits.timeout_s, engine.increment_epoch)
            timer.start()
            stack.callback(timer.join)
            stack.callback(timer.cancel)
        yield store


def _new_engine(*, interruptible: bool, cached: bool = False) -> Any:
    """Return an engine for one run, since a timeout interrupts all of an engine's guests."""
    import wasmtime  # noqa: PLC0415 - see `run_local_guest`

    config = wasmtime.Config()
    config.epoch_interruption = interruptible
    config.parallel_compilation = False  # Its thread pool would hang in a forked child process.
    if cached:
        with suppress(wasmtime.WasmtimeError):  # The user may have no cache directory.
            config.cache = True
    return wasmtime.Engine(config)


@functools.cache
def _compiled_guest(*, interruptible: bool) -> bytes:
    """Return the guest's machine code, which Wasmtime also keeps in the user's cache directory.

    Caching Wasmtime's objects instead would make their finalizers fail at interpreter exit.
    """
    import wasmtime  # noqa: PLC0415 - see `run_local_guest`

    engine = _new_engine(interruptible=interruptible, cached=True)
    return bytes(wasmtime.Module.from_file(engine, str(guest_path())).serialize())
