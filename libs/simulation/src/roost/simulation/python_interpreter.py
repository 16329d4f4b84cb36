"""Finding the user's Python interpreter for a training script, which may differ from Roost's."""

import os
import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from types import MappingProxyType

import roost.train
from roost.client.errors import UsageError

_DEPENDENCIES = ("msgpack", "numpy", "safetensors")
_MISSING_DEPENDENCY = {f"ModuleNotFoundError: No module named {name!r}" for name in _DEPENDENCIES}
# Run in the script's interpreter to check that `roost.train` and its dependencies import.
_PROBE = f"import {', '.join(_DEPENDENCIES)}, roost.train"
# A `roost.train` without this module cannot run on the pool of workers.
_CURRENT_PROBE = f"{_PROBE}.simulated.layer_mounts"
_PROBE_S = 60.0


class ScriptInterpreter:
    """A Python interpreter that can import `roost.train`.

    Attributes:
        path: The interpreter's path.
        env: The environment variables that it needs for the import.
    """

    def __init__(self, path: str, env: Mapping[str, str] = MappingProxyType({})) -> None:
        self.path = path
        self.env = env


def find_python(requested: str | None) -> ScriptInterpreter:
    """Return the `--python` interpreter, else the `python` on PATH, else the current one.

    In a source checkout, `roost.train` need not be installed in that interpreter.

    Raises:
        UsageError: If the interpreter does not exist, or its `roost.train` is missing or outdated.
    """
    path = shutil.which(requested or "python")
    if path is None and requested:
        raise UsageError(
            f"Python interpreter {requested!r} not found: specify the one that runs your script"
        )
    candidates = [path, None if requested else sys.executable]
    problems = []
    for python in dict.fromkeys(option for option in candidates if option):
        if not requested and python == sys.executable and not sys.flags.ignore_environment:
            return ScriptInterpreter(python)  # This process has already imported `roost.train`.
        for env in _environments():
            problem = _import_error(python, env, _CURRENT_PROBE)
            if problem is None:
                return ScriptInterpreter(python, env)
            problems.append((python, problem))
            if problem in _MISSING_DEPENDENCY:
                break  # The remaining probes would fail in the same way.
        else:
            if _import_error(python, {}, _PROBE) is None:
                raise UsageError(
                    f"{python} has an outdated roost.train: upgrade Roost in its environment, or "
                    "choose another interpreter with --python"
                )
    python, problem = problems[0]
    raise UsageError(
        f"{python} cannot import roost.train: {problem}. Install its dependencies with `{python} "
        "-m pip install msgpack numpy safetensors`, or choose another interpreter with --python"
    )


def _environments() -> list[dict[str, str]]:
    """Return the extra environment variables to try when importing `roost.train`.

    The first set is empty. In a source checkout, a second one sets PYTHONPATH.
    """
    source = Path(roost.train.__file__).parents[2]
    if not (source.parent / "pyproject.toml").is_file():
        return [{}]
    return [{}, _prepend_to_path(source)]


def _prepend_to_path(folder: Path) -> dict[str, str]:
    """Return the variable that makes Python search a folder first."""
    paths = [str(folder), os.environ.get("PYTHONPATH", "")]
    return {"PYTHONPATH": os.pathsep.join(filter(None, paths))}


def _import_error(path: str, env: Mapping[str, str], probe: str) -> str | None:
    """Try to import `roost.train`; return the last line of the error, or None on success."""
    try:
        result = subprocess.run(  # noqa: S603 - the user's own interpreter
            [path, "-c", probe],
            env={**os.environ, **env},
            capture_output=True,
            text=True,
            timeout=_PROBE_S,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return str(error)
    lines = result.stderr.strip().splitlines() or [f"exit code {result.returncode}"]
    return None if result.returncode == 0 else lines[-1]
