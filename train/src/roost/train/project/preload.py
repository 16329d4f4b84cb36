"""Preloading of a script's imports in the parent process that is forked for each task.

Before the first task, imports are found in the script's source. After it, the modules that the task
really imported are added, including lazy imports and imports in functions. All are imported with
the script's environment, because libraries read variables such as ``HF_HUB_OFFLINE`` only once.
"""

import ast
import gc
import importlib
import json
import os
import sys
import threading
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from importlib.machinery import ModuleSpec
from itertools import takewhile
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO, Any

from roost.train.project.project_imports import ScriptProject, imported_modules

_LAZY_IMPORTS = {"torch": "torch._dynamo"}
"""Modules that a package imports lazily and that take seconds to load."""
_FORK_SAFE_CUDA_ENV = {"PYTORCH_NVML_BASED_CUDA_CHECK": "1"}
"""Keeps PyTorch's GPU check from initializing the driver, which would break GPUs after a fork."""
_GPU_DEVICE_FILES = ("/dev/nvidia-uvm", "/dev/kfd")
"""Device files that a process has open while it uses an NVIDIA or AMD GPU."""
_OPEN_FILES = Path("/proc/self/fd")
_THREADS = Path("/proc/self/task")


def preload_imports(script: Path, source: bytes, project: ScriptProject) -> None:
    """Import the libraries named at the top of a script and of its project's modules."""
    # Ignore errors: the script raises them again, with a traceback that starts in the script.
    with _environment({**_FORK_SAFE_CUDA_ENV, **os.environ}), suppress(Exception, SystemExit):
        _PreambleInterpreter(project, _run).follow(script, source, "")
    _import(later for name, later in _LAZY_IMPORTS.items() if name in sys.modules)


def list_preamble(script: Path, source: bytes, project: ScriptProject) -> list[str]:
    """Return the statements that `preload_imports` would run, without running them."""
    statements: list[str] = []
    interpreter = _PreambleInterpreter(project, lambda line, _: statements.append(ast.dump(line)))
    with suppress(Exception):  # The script reports its own errors.
        interpreter.follow(script, source, "")
    return statements


def is_fork_unsafe() -> bool:
    """Return whether forking is unsafe because a library started threads, JAX or a GPU."""
    jax = sys.modules.get("jax._src.xla_bridge")
    open_files = []
    with suppress(OSError):  # no such folder on other systems
        for descriptor in _OPEN_FILES.iterdir():
            with suppress(OSError):  # the directory's own descriptor is already closed
                open_files.append(str(descriptor.readlink()))
    return (
        threading.active_count() > 1 or bool(getattr(jax, "_backends", None))
        or any(gpu in open_files for gpu in _GPU_DEVICE_FILES) or _has_autograd_threads()
    )  # fmt: skip


def _has_autograd_threads() -> bool:
    """Return whether PyTorch has started the native threads that break `backward()` in a fork."""
    for name_file in _THREADS.glob("*/comm"):
        with suppress(OSError):  # the thread has exited
            if name_file.read_bytes().startswith(b"pt_autograd"):
                return True
    return False


class ImportRecorder:
    """A channel through which a forked task reports its imports to the parent process."""

    def __init__(self, project: ScriptProject) -> None:
        self._project = project
        # Touching the name of every module would make each fork copy megabytes of shared pages.
        self._newest_module = next(reversed(sys.modules))
        self._environ = dict(os.environ)
        self._file: IO[str] = TemporaryFile("w+", encoding="utf-8")  # noqa: SIM115 - for two processes

    def record(self) -> None:
        """Record the libraries that a forked task imported and the environment variables it set."""
        new: list[str] = []
        with suppress(RuntimeError):  # Another thread is importing.
            new += takewhile(self._newest_module.__ne__, reversed(sys.modules))
        modules = list(filter(self._is_library, reversed(new)))
        json.dump({"modules": modules, "environ": self._changed_variables()}, self._file)
        self._file.flush()

    def replay(self) -> None:
        """Import the recorded libraries in this process."""
        self._file.seek(0)
        recorded: dict[str, Any] = json.loads(self._file.read() or "{}")
        if recorded.get("modules"):
            with _environment({**_FORK_SAFE_CUDA_ENV, **os.environ, **recorded["environ"]}):
                _import(recorded["modules"])

    def close(self) -> None:
        """Close the channel."""
        self._file.close()

    def _is_library(self, name: str) -> bool:
        spec: ModuleSpec | None = getattr(sys.modules.get(name), "__spec__", None)
        return spec is not None and spec.name == name and not self._project.has(spec.origin)

    def _changed_variables(self) -> dict[str, str]:
        """Return the environment variables that the script set."""
        return {name: value for name, value in os.environ.items()
                if self._environ.get(name) != value}  # fmt: skip


def fork_task(project: ScriptProject) -> tuple[int, ImportRecorder]:
    """Fork for a task. Return the child's process ID (0 in the child) and its import channel."""
    if sys.platform == "win32":
        sys.exit("a script cannot stay loaded on Windows: unset ROOST_CONTROL")
    imports = ImportRecorder(project)
    with warnings.catch_warnings(action="ignore"):  # about threads, which NumPy manages itself
        gc.freeze()  # or the child's first collection would copy every shared page
        return os.fork(), imports


class _UnpredictableStatementError(Exception):
    """A statement may affect later imports in a way that cannot be determined statically."""


class _PreambleInterpreter:
    """A partial interpreter for the top of a script and of the project modules that it imports.

    It executes library imports and environment assignments. It stops at the first statement whose
    effect on later imports could only be found by running it.
    """

    def __init__(
        self, project: ScriptProject, run: Callable[[ast.stmt, dict[str, Any]], None]
    ) -> None:
        self._project, self._run = project, run
        self._seen = set[Path]()

    def follow(self, file: Path, source: bytes, package: str) -> None:
        names: dict[str, Any] = {"__name__": package, "__file__": str(file)}
        for statement in ast.parse(source).body:
            if isinstance(statement, ast.Import):
                for alias in statement.names:
                    self._import(ast.Import([alias]), package, names)
            elif isinstance(statement, ast.ImportFrom):
                self._import(statement, package, names)
            elif _sets_environment(statement):
                self._run(statement, names)
            elif _may_have_side_effects(statement):
                raise _UnpredictableStatementError

    def _import(self, line: ast.stmt, package: str, names: dict[str, Any]) -> None:
        project_files = {name: file for name in imported_modules(line, package)
               if (file := self._project.file_of(name))}  # fmt: skip
        for name, file in project_files.items():
            if file not in self._seen:
                self._seen.add(file)
                parent_package = name if file.stem == "__init__" else name.rpartition(".")[0]
                self.follow(file, file.read_bytes(), parent_package)
        if not project_files:
            self._run(line, names)


def _run(line: ast.stmt, names: dict[str, Any]) -> None:
    module = ast.fix_missing_locations(ast.Module([line], []))
    exec(compile(module, "<ahead>", "exec"), names)  # noqa: S102 - as the script does itself


def _sets_environment(line: ast.stmt) -> bool:
    """Return whether a statement changes the environment, like ``os.environ["NAME"] = …``."""
    changed: list[ast.expr] = []
    if isinstance(line, ast.Assign | ast.Delete):
        changed = line.targets
    elif isinstance(line, ast.AugAssign):
        changed = [line.target]
    elif isinstance(line, ast.Expr) and isinstance(line.value, ast.Call):
        changed = [line.value.func]
    return any(word in ast.unparse(target) for target in changed for word in ("environ", "putenv"))


def _may_have_side_effects(line: ast.stmt) -> bool:
    """Return whether a statement may have side effects, like ``load_dotenv()``."""
    if isinstance(line, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
        return False
    if isinstance(line, ast.If) and "__name__" in ast.unparse(line.test):
        return False  # a `__main__` guard is skipped on import, and ends a script
    return any(
        _sets_environment(node) or (isinstance(node, ast.Expr) and isinstance(node.value, ast.Call))
        for node in ast.walk(line)
        if isinstance(node, ast.stmt)
    )


def _import(names: Iterator[str] | list[str]) -> None:
    for name in names:
        if name not in sys.modules:
            with suppress(Exception, SystemExit):  # the script reports import errors itself
                importlib.import_module(name)


@contextmanager
def _environment(variables: dict[str, str]) -> Iterator[None]:
    """Set environment variables temporarily."""
    before = dict(os.environ)
    os.environ.update(variables)
    try:
        yield
    finally:
        for name in set(os.environ) - set(before):
            del os.environ[name]
        os.environ.update(before)
