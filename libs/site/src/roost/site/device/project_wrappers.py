"""The wrapper through which an owner runs an approved project, such as `srun` (PROJ-080)."""

import os
import re
import shlex
import shutil
from pathlib import Path
from typing import Final

from roost.client.errors import UsageError
from roost.proplet.runtimes.program.wrapper_commands import starts_engine
from roost.wire.notes import Note

SANDBOX_WARNING: Final = Note.warning(
    "Roost's sandbox runs inside the wrapper only if bubblewrap works there. Otherwise the "
    "device refuses the project's tasks, unless you allow that with --no-sandbox. The project then "
    "can read this device's keys and other datasets, unless a container hides them. A device with "
    "a privacy budget, sum_of or partners refuses the tasks even then."
)
_FILE_SUFFIXES: Final = (".sif", ".simg", ".sqsh")
_SHELL_OPERATORS: Final = frozenset({"&&", "||", ";", "|"})
_DETACH: Final = re.compile(r"--detach(=true)?|-[it]*d[it]*")


def parse_wrapper(text: str | None, earlier: tuple[str, ...]) -> tuple[str, ...]:
    """Split a wrapper into words, with absolute paths: none for `none`, and `earlier` for None.

    Raises:
        UsageError: If it is not a command prefix, or its executable does not exist.
    """
    if text is None or text == "none":
        return earlier if text is None else ()
    try:
        words = [os.path.expanduser(word) for word in shlex.split(text)]  # noqa: PTH111 - not all are paths
    except ValueError as error:
        raise UsageError(f"cannot parse --wrapper {text!r}: {str(error).lower()}") from None
    if not words or _SHELL_OPERATORS.intersection(words):
        raise UsageError(
            f"--wrapper must be one command prefix, such as 'srun --gres=gpu:1', or none; got "
            f'{text!r}. Put several commands in a script that ends with: exec "$@"'
        )
    if Path(words[0]).name in ("sbatch", "salloc"):
        raise UsageError(f"--wrapper cannot be {words[0]}; use srun with the same options")
    if starts_engine(words) and (option := next(filter(_DETACH.fullmatch, words), None)):
        raise UsageError(f"--wrapper must wait for its container; remove {option}")
    if (executable := shutil.which(words[0])) is None:
        raise UsageError(f"--wrapper: {words[0]} is not an executable, or is not in PATH")
    return str(Path(executable).absolute()), *map(_make_absolute, words[1:])


def _make_absolute(word: str) -> str:
    """Return the absolute path of a local image or script, since jobs start in another folder."""
    is_path = word.startswith(("./", "../")) or word.endswith(_FILE_SUFFIXES)
    return str(Path(word).absolute()) if is_path and Path(word).exists() else word
