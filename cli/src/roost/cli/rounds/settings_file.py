"""Reading an experiment file: `[tool.roost.experiment]`, or a TOML `--file` (PROJ-090)."""

import codecs
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from difflib import get_close_matches
from pathlib import Path
from typing import Any, Final

from roost.chassis.toml import InvalidTomlError, find_line, read_toml
from roost.cli.hyperparams import find_privacy_option
from roost.cli.rounds.options import TRAINING_SECTIONS
from roost.client.errors import UsageError
from roost.client.projects.experiment_settings import EXPERIMENT_TABLE, find_table
from roost.wire.spelling import find_near_miss

SIMULATION_KEYS: Final = frozenset({"devices", "workers", "python"})
"""The keys that `roost try` and `roost tune` share, and that select simulated devices."""
TRY_KEYS: Final = frozenset(
    {"stay", "isolate", "ray", "worker-cpus", "worker-gpus", "name", "seeds", "slow", "output"}
)
TUNE_KEYS: Final = frozenset({"vary", "seeds", "keep-all", "picture"})
EXPERIMENT_KEYS: Final = frozenset(
    {flag.lstrip("-") for flags in TRAINING_SECTIONS.values() for flag in flags.split()}
    | {"id", "arch", "hyperparams", "tensorboard", "mlflow", "signing-key", "approval-timeout"}
)
KEYS: Final = SIMULATION_KEYS | TRY_KEYS | TUNE_KEYS | EXPERIMENT_KEYS
COMMAND_LINE_ONLY: Final = frozenset(
    {"file", "json", "state", "team", "broker", "timeout", "detach", "dry-run", "resume"}
    | {"debug", "debug-round", "debug-device", "baselines"}
)
"""Options that choose a site or control one invocation, and so do not describe an experiment."""
_KEYS_OF_FIELDS: Final = {
    "data": "dataset",
    "participants": "on",
    "labels": "on",
    "time": "round-time",
    "timeout-s": "round-time",
    "k-of-n": "k",
    "max-staleness": "late",
    "model-uri": "model",
    "task-wasm-image": "image",
    "participants-per-round": "per-round",
    "cron": "at",
}
"""The keys to suggest for likely guesses, and for the fields of a JSON request."""


@dataclass(frozen=True)
class SettingsFile:
    """The settings in an experiment file.

    Attributes:
        path: The file.
        values: The values by flag name, without the leading dashes.
        lines: The line number of each key.
        has_header: Whether the keys are in `[tool.roost.experiment]` rather than at the top level.
    """

    path: Path
    values: Mapping[str, Any]
    lines: Mapping[str, int]
    has_header: bool

    def error(self, key: str, problem: str) -> UsageError:
        """Create an error that points at a key."""
        return UsageError(f"{self.path}:{self.lines[key]}: {problem}")


def read_pyproject_settings(path: Path) -> SettingsFile | None:
    """Read `[tool.roost.experiment]`; return None if the file or the table does not exist.

    Raises:
        UsageError: If the table is invalid. Errors in an unrelated pyproject.toml are ignored.
    """
    try:
        content = path.read_bytes()
    except OSError:
        return None
    try:
        document, lines = read_toml(content)
    except InvalidTomlError as error:
        if b"roost.experiment" not in content.replace(b"\0", b""):  # It may be UTF-16.
            return None
        raise UsageError(f"{path}:{error.line}: {error.text}") from None
    if (settings := _read_table(path, document, lines)) is None:
        _reject_keys(path, [(key,) for key in document if find_privacy_option(key)], lines)
    return settings


def read_settings_file(path: Path) -> SettingsFile | None:
    """Read a `--file`, whose keys may be at the top level; return None if it may be JSON.

    Raises:
        UsageError: If it is an invalid TOML file.
    """
    try:
        content = path.read_bytes() if path.is_file() else None  # A pipe can be read only once.
    except OSError:
        return None
    if content is None or content.removeprefix(codecs.BOM_UTF8).lstrip().startswith(b"{"):
        return None
    is_toml = ".toml" in path.name.lower()
    try:
        document, lines = read_toml(content)
    except InvalidTomlError as error:
        if not is_toml:
            return None
        raise UsageError(f"{path}:{error.line}: {error.text}") from None
    if (settings := _read_table(path, document, lines)) is None:
        if path.name == "pyproject.toml":
            raise UsageError(f"{path} has no [tool.roost.experiment]; add it, or omit --file")
        if is_toml and not document:  # As after a failed `roost experiment show --toml > FILE`.
            raise UsageError(f"{path} has no settings; add some, such as `rounds = 5`")
        return _check_keys(path, document, lines, ()) if document else None
    return settings


def _reject_keys(path: Path, keys: list[tuple[str, ...]], lines: dict[Any, int]) -> None:
    """Raise `UsageError` for the first of the misplaced keys, each given with its tables."""
    if keys:
        line = find_line(lines, keys[0])
        raise UsageError(f"{path}:{line}: move {keys[0][-1]!r} under [tool.roost.experiment]")


def _list_other_tables(
    table: Mapping[str, Any], parents: tuple[str, ...] = ()
) -> Iterator[tuple[tuple[str, ...], Mapping[str, Any]]]:
    """Yield the path and content of each table that could be a mistyped experiment table."""
    for name, value in table.items():
        names = (*parents, name)
        if isinstance(value, dict) and names != EXPERIMENT_TABLE:
            yield names, value
            if len(names) < len(EXPERIMENT_TABLE):
                yield from _list_other_tables(value, names)


def _check_other_tables(path: Path, document: Mapping[str, Any], lines: dict[Any, int]) -> None:
    """Refuse a mistyped header, and privacy settings in a table that is easily mistaken for it."""
    for names, table in _list_other_tables(document):
        header = ".".join(names)
        is_similar = find_near_miss(header, [".".join(EXPERIMENT_TABLE)]) is not None
        if is_similar and "roost" in header.lower():  # Another tool's name may be similar too.
            line = min((n for key, n in lines.items() if key[: len(names)] == names), default=1)
            raise UsageError(
                f"{path}:{line}: unknown table [{header}] (did you mean [tool.roost.experiment]?)"
            )
        if is_similar or header.removeprefix("tool.") in ("roost", "experiment"):
            _reject_keys(path, [(*names, key) for key in table if find_privacy_option(key)], lines)


def _read_table(
    path: Path, document: Mapping[str, Any], lines: dict[Any, int]
) -> SettingsFile | None:
    *parents, name = EXPERIMENT_TABLE
    siblings = find_table(document, tuple(parents))
    for key in siblings if isinstance(siblings, dict) else ():
        if key != name and find_near_miss(key, [name]):
            raise UsageError(
                f"{path}:{find_line(lines, (*parents, key))}: unknown table [tool.roost.{key}] "
                "(did you mean [tool.roost.experiment]?)"
            )
    _check_other_tables(path, document, lines)
    if (table := find_table(document)) is None:
        return None
    _reject_keys(path, [(key,) for key in document if key.replace("_", "-") in KEYS], lines)
    if not isinstance(table, dict):
        line = find_line(lines, EXPERIMENT_TABLE)
        raise UsageError(f"{path}:{line}: expected one table, written [tool.roost.experiment]")
    return _check_keys(path, table, lines, EXPERIMENT_TABLE)


def _check_keys(
    path: Path, table: Mapping[str, Any], lines: dict[Any, int], parents: tuple[str, ...]
) -> SettingsFile:
    values, numbers = dict[str, Any](), dict[str, int]()
    for written, value in table.items():
        key, line = written.lstrip("-").replace("_", "-"), find_line(lines, (*parents, written))
        if key in values:
            raise UsageError(f"{path}:{line}: {key!r} is already set in line {numbers[key]}")
        if key not in KEYS:
            raise UsageError(f"{path}:{line}: {_explain_unknown_key(written, key)}")
        values[key], numbers[key] = value, line
    for key in ("set", "hyperparams"):  # In TOML, a key that is appended below `[set]` is in it.
        nested = values.get(key)
        for name in filter(find_privacy_option, nested if isinstance(nested, dict) else ()):
            raise UsageError(
                f"{path}:{find_line(lines, (*parents, key, name))}: {name!r} under `{key}` gives "
                f"no privacy protection; move it above `{key}`. For a script's own {name}, write "
                f"""hyperparams = '{{"{name}": …}}'"""
            )
    return SettingsFile(path, values, numbers, has_header=bool(parents))


def _explain_unknown_key(written: str, key: str) -> str:
    if key in COMMAND_LINE_ONLY:
        hint = ", or set 'round-time' to limit a round" if key == "timeout" else ""
        return f"{written!r} is not a setting of an experiment; pass --{key} to the command{hint}"
    if key in ("experiment", "tool", "roost"):
        return f"unknown table {written!r}; write the header [tool.roost.experiment]"
    close = get_close_matches(key, sorted(KEYS), 1, 0.75)
    intended = _KEYS_OF_FIELDS.get(key) or find_near_miss(key, KEYS) or next(iter(close), None)
    if intended:
        return f"unknown key {written!r} (did you mean {intended!r}?)"
    return (
        f"unknown key {written!r}; keys are the options of `roost experiment start`. For a "
        f"hyperparameter, write set.{written} = …"
    )
