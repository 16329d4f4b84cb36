"""`@fl.cache`: loading data once per simulation worker, without changing any result (PROG-078)."""

import functools
import random
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Collection
from dataclasses import dataclass
from pathlib import Path
from types import FunctionType, ModuleType
from typing import IO, Any, Final, ParamSpec, TypeVar

import numpy as np
from roost.train.frozen_values import freeze, is_readonly_mapping, thaw
from roost.train.output.progress_output import warn
from roost.train.simulated.call_fingerprint import fingerprint, global_names
from roost.train.simulated.client_access import ACCESS_LISTENERS

Arguments = ParamSpec("Arguments")
Result = TypeVar("Result")

MAX_ENTRIES: Final = 128
MAX_BYTES: Final = 16 * 10**9
_RANDOM_MISSES_TO_WARN: Final = 3

ACTIVE_CACHES: list["LoaderCache"] = []
"""The cache of this process, if it is a reused worker."""


def cache(function: Callable[Arguments, Result]) -> Callable[Arguments, Result]:
    """Run a data loading function once per simulation worker, instead of once per client.

    Each call gets a private copy of the result. The function runs again if its arguments or the
    variables that it reads have changed. Outside a simulation, this has no effect.
    """

    @functools.wraps(function)
    def cached(*args: Arguments.args, **kwargs: Arguments.kwargs) -> Result:
        call = functools.partial(function, *args, **kwargs)
        result: Result = ACTIVE_CACHES[0].call(call) if ACTIVE_CACHES else call()
        return result

    return cached


@dataclass(frozen=True)
class _Entry:
    """A frozen result, and the random states around its call if it drew random numbers."""

    file: IO[bytes]
    references: list[Any]
    random_states: tuple[Any, Any] | None


class LoaderCache:
    """The results of a worker's cached functions, in unnamed files. The least recent are dropped.

    Args:
        folder: The folder for the files.
        is_project_file: Returns whether a module's file is the user's own code.
    """

    def __init__(self, folder: Path, is_project_file: Callable[[str | None], bool]) -> None:
        self._folder, self._is_project_file = folder, is_project_file
        self._entries: dict[bytes, _Entry] = {}
        self._random_misses = Counter[str]()
        self._problems: dict[str, str] = {}

    def call(self, call: functools.partial[Any]) -> Any:
        """Return a copy of a call's stored result, or make the call."""
        name = getattr(call.func, "__qualname__", type(call.func).__name__)
        key = None if name in self._problems else self._key(call, name, sys.modules)
        result = call() if key is None else self._look_up(call, name, key)
        if name in self._problems:
            warn(f"@fl.cache cannot cache {name}(), because {self._problems[name]}")
        return result

    def _key(
        self, call: functools.partial[Any], name: str, modules: Collection[str]
    ) -> bytes | None:
        try:
            return fingerprint((call, Path.cwd()), self._is_project_file, modules)
        except Exception as error:  # noqa: BLE001 - pickling runs arbitrary code
            self._problems[name] = f"an argument or a variable that it uses is unpicklable: {error}"
            return None

    def _look_up(self, call: functools.partial[Any], name: str, key: bytes) -> Any:
        entry = self._entries.pop(key, None)
        if entry is None:
            return self._load(call, name, key)
        if entry.random_states is not None:
            before, after = entry.random_states
            if before != _random_state():
                entry.file.close()
                self._random_misses[name] += 1
                if self._random_misses[name] >= _RANDOM_MISSES_TO_WARN:
                    self._problems[name] = (
                        "it draws each client's own random numbers; give it a generator with a "
                        "fixed seed, such as `np.random.default_rng(0)`"
                    )
                return self._load(call, name, key)
            _set_random_state(after)
        self._entries[key] = entry
        return thaw(entry.file, entry.references.__getitem__)

    def _load(self, call: functools.partial[Any], name: str, key: bytes) -> Any:
        """Make a call, and store its result unless it depends on the client or has side effects."""

        def on_access() -> None:
            self._problems[name] = (
                "it depends on the client or the round; call fl.shard, fl.partition and "
                "fl.settings outside it, and pass their values as arguments"
            )

        before, modules = _random_state(), set(sys.modules)
        ACCESS_LISTENERS.append(on_access)
        try:
            result = call()
        finally:
            ACCESS_LISTENERS.remove(on_access)
        if name not in self._problems and self._key(call, name, modules) != key:
            self._problems[name] = (
                "it changes an argument or a variable outside it, such as a random generator"
            )
        if name in self._problems:
            return result
        after = _random_state()
        try:
            return self._store(key, result, None if before == after else (before, after))
        except Exception as error:  # noqa: BLE001 - pickling runs arbitrary code
            self._problems[name] = f"its result cannot be stored: {error}"
            return result

    def _store(self, key: bytes, result: object, random_states: tuple[Any, Any] | None) -> Any:
        entry = _Entry(tempfile.TemporaryFile(dir=self._folder), [], random_states)  # noqa: SIM115 - it stays open

        def reference(obj: Any) -> int | None:
            if not (_is_stateless_lambda(obj) or is_readonly_mapping(obj)):
                return None
            entry.references.append(obj)
            return len(entry.references) - 1

        freeze(result, entry.file, reference)
        copy = thaw(entry.file, entry.references.__getitem__)
        entries = self._entries
        while len(entries) >= MAX_ENTRIES or (
            sum(stored.file.tell() for stored in entries.values()) > MAX_BYTES
        ):
            entries.pop(next(iter(entries))).file.close()
        entries[key] = entry
        return copy


def _is_stateless_lambda(obj: Any) -> bool:
    """Return whether an object is a function that has no name to pickle and uses no variables."""
    if not isinstance(obj, FunctionType) or "<" not in obj.__qualname__ or obj.__closure__:
        return False
    used = (obj.__globals__.get(name, sys) for name in global_names(obj.__code__))
    return all(isinstance(value, ModuleType) for value in used)


def _random_state() -> tuple[Any, ...]:
    """Return the states of the global generators that Roost seeds, in a comparable form."""
    state: Any = np.random.get_state()  # noqa: NPY002 - scripts draw from there
    torch = sys.modules.get("torch")
    tensor = torch and torch.get_rng_state().numpy().tobytes()
    return random.getstate(), (state[0], state[1].tolist(), *state[2:]), tensor


def _set_random_state(state: tuple[Any, ...]) -> None:
    random.setstate(state[0])
    np.random.set_state(state[1])  # noqa: NPY002 - as above
    if torch := state[2] and sys.modules.get("torch"):
        torch.set_rng_state(torch.frombuffer(bytearray(state[2]), dtype=torch.uint8))
