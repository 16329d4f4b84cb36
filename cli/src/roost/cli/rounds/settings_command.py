"""Commands whose options take their defaults from an experiment file (PROJ-090)."""

import json
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import click
from roost.cli.help_sections import SectionedCommand
from roost.cli.hyperparams import apply_assignments, parse_assignments
from roost.cli.output import CommandOutput
from roost.cli.request_fields import parse_json, read_json
from roost.cli.rounds.settings_file import (
    EXPERIMENT_KEYS,
    KEYS,
    SettingsFile,
    read_pyproject_settings,
    read_settings_file,
)
from roost.client.errors import UsageError
from roost.client.projects.folder import is_project_folder
from roost.client.projects.packing import Project
from roost.wire.notes import Note, NoteLike

GIVEN_VALUES = "roost.given_values"
"""The key in the context's `meta` for the unconverted command-line values, by parameter name."""
_HYPERPARAM_KEYS: Final = ("hyperparams", "set")
_EASILY_MISPLACED: Final = ("rounds", "strategy")
"""Keys that become hyperparameters if they are appended to a file that ends with `[….set]`."""
_REPLACED_KEYS: Final = {"program": ("image",), "project": ("image", "program")}
"""For a parameter on the command line, the other keys of the file that it overrides."""


@dataclass(frozen=True)
class _AppliedSettings:
    file: SettingsFile
    program: Path | None
    hyperparams: dict[str, Any]
    notes: list[NoteLike]


def settings_path() -> Path | None:
    """Return the experiment file that the running command has read, or None."""
    applied = click.get_current_context().meta.get(__name__)
    return applied.file.path if applied else None


def options_by_key(command: click.Command) -> dict[str, click.Option]:
    """Return the options of a command that an experiment file can set."""
    return {
        key: param
        for param in command.params
        for flag in param.opts
        if isinstance(param, click.Option) and (key := flag.lstrip("-")) in KEYS
    }


class SettingsCommand(SectionedCommand):
    """A command that reads a TOML `--file`, or else the pyproject.toml of its project.

    The values become Click's `default_map`, so the options validate them and override them.
    """

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Read the experiment file, if there is one, and parse the command line."""
        if not ctx.resilient_parsing:
            words, _, _ = self.make_parser(ctx).parse_args(list(args))
            given = {name: v for name, v in words.items() if isinstance(v, str | list | bool)}
            ctx.meta[GIVEN_VALUES] = given
            wants_help = not {"-h", "--help"}.isdisjoint(args[: [*args, "--"].index("--")])
            if not wants_help and (file := self._read(given)) is not None:
                ctx.meta[__name__] = self._apply(ctx, file, given)
        return super().parse_args(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        """Report the file, put its hyperparameters below those of the flags, and run."""
        applied: _AppliedSettings | None = ctx.meta.get(__name__)
        unread = _list_unread_files(_find_program(ctx.params), applied.file if applied else None)
        for warning in _describe_unread_privacy(unread, ctx.params):
            CommandOutput(as_json=ctx.params["as_json"]).note(warning)
        if applied is not None:
            for note in applied.notes:
                CommandOutput(as_json=ctx.params["as_json"]).note(note)
            ctx.params["file"] = None  # Commands read only a JSON request themselves.
            if values := applied.hyperparams:
                args, folder = ctx.params.get("args"), applied.program
                if args and folder and folder.is_dir():
                    varied = Project(folder, args=args).add_variable_arguments({})
                    values = {key: value for key, value in values.items() if key not in varied}
                flag = parse_json("--hyperparams", ctx.params["hyperparams"] or "{}")
                ctx.params["hyperparams"] = json.dumps({**values, **flag})
        return super().invoke(ctx)

    def select_unused(
        self, keys: Collection[str], given: Mapping[str, Any]
    ) -> tuple[Collection[str], str | None]:
        """Return the keys to ignore although the command has their options, and a note or None.

        Args:
            keys: The keys in the file.
            given: The unconverted values on the command line, by parameter name.
        """
        del keys, given
        return (), None

    def _read(self, given: Mapping[str, Any]) -> SettingsFile | None:
        if "file" in given:
            return read_settings_file(Path(given["file"]))
        if not any(isinstance(param, click.Argument) for param in self.params):
            return None  # A single round has no project.
        return read_pyproject_settings(_find_pyproject(_find_program(given)))

    def _apply(
        self, ctx: click.Context, file: SettingsFile, given: Mapping[str, Any]
    ) -> _AppliedSettings:
        options = options_by_key(self)
        unused, advice = self.select_unused(file.values, given)
        ignored = [key for key in file.values if key not in options or key in unused]
        skipped = {*ignored, *_HYPERPARAM_KEYS, *_find_replaced_keys(file, given)}
        ctx.default_map = {
            str(options[key].name): _convert(ctx, options[key], file, key)
            for key, value in file.values.items()
            if key not in skipped
            and (value is not False or key in ("stay", "fresh") or not options[key].is_flag)
        }
        notes: list[NoteLike] = [f"read settings from {file.path}"]
        for keys, reason in self._explain_ignored(ignored).items():
            notes.append(f"ignoring {keys}, which {reason}")
        hyperparams = _read_hyperparams(file)
        notes += [
            Note.warning(
                f"{name!r} under `set` is only a hyperparameter; to set --{name}, move it "
                "above that table"
            )
            for name in _EASILY_MISPLACED
            if name in hyperparams and name not in file.values
        ]
        if not (
            {"project", "script", "program", "file"} & {*given, *file.values}
        ) and is_project_folder(Path()):
            notes.append(f"to train with this folder's code, run `{ctx.command_path} .` instead")
        program = _find_program(given)
        if not file.has_header and program and program.resolve() in file.path.resolve().parents:
            notes.append(
                f"start {file.path} with [tool.roost.experiment]; otherwise runs that do not read "
                "it pack it with the project, and changing it needs a review"
            )
        notes += filter(None, [advice])
        return _AppliedSettings(file, program, hyperparams, notes)

    def _explain_ignored(self, ignored: list[str]) -> dict[str, str]:
        real = [key for key in ignored if key in EXPERIMENT_KEYS and self.name == "try"]
        others = [key for key in ignored if key not in real]
        groups = (real, "only real experiments take"), (others, "this command does not use here")
        return {", ".join(keys): reason for keys, reason in groups if keys}


def _find_program(given: Mapping[str, Any]) -> Path | None:
    name = given.get("project") or given.get("script")
    return Path(name).expanduser() if name else None


def _find_pyproject(program: Path | None) -> Path:
    folder = Path() if program is None else program if program.is_dir() else program.parent
    return folder / "pyproject.toml"


def _list_unread_files(program: Path | None, in_use: SettingsFile | None) -> list[Path]:
    """Return the pyproject.toml of the program and of the working directory, unless in use."""
    paths = {
        path.resolve(): path for path in map(_find_pyproject, (program, None)) if path.is_file()
    }
    return [path for real, path in paths.items() if not in_use or real != in_use.path.resolve()]


def _describe_unread_privacy(paths: Iterable[Path], options: Mapping[str, Any]) -> Iterator[Note]:
    """Yield a warning for each file with privacy settings that the options lack (PROJ-093).

    Args:
        paths: The pyproject.toml files that the command does not read. They need not exist.
        options: The command's parameters, of which `file` is a JSON request or None.
    """
    for path in paths:
        try:
            settings = read_pyproject_settings(path)
        except UsageError as error:
            yield Note.warning(f"this command does not read {path}, which is invalid: {error}")
            continue
        if settings and (keys := _find_missing(settings.values, _with_request(options))):
            yield Note.warning(
                f"{path} sets {', '.join(keys)}, which this command does not read; to "
                f"keep that protection, pass {' and '.join(f'--{key}' for key in keys)}"
            )


def _with_request(options: Mapping[str, Any]) -> dict[str, Any]:
    given = {name: value for name, value in options.items() if value is not None}
    with suppress(UsageError):  # The command reports it.
        if "file" in given and given["file"].is_file():  # A pipe can be read only once.
            return read_json(given["file"]) | given
    return given


def _find_missing(values: Mapping[str, Any], fields: Mapping[str, Any]) -> list[str]:
    keys = [key for key in ("epsilon", "sum-of") if key in values]
    if values.get("secure-aggregation") or values.get("update-type") == "sum":
        is_masked = fields.get("update_type") == "sum" or fields.get("sum_of")
        keys += [] if is_masked else ["secure-aggregation"]
    return [key for key in keys if fields.get(key.replace("-", "_")) is None]


def _find_replaced_keys(file: SettingsFile, given: Mapping[str, Any]) -> set[str]:
    keys = {key for name in given for key in _REPLACED_KEYS.get(name, ())}
    if "script" in given:
        keys |= {*_REPLACED_KEYS["project"]}
    if {"/", "@"} & {*given.get("model_uri", "")}:
        keys.add("fresh")
    if (is_secure := given.get("secure_aggregation")) is not None:
        if is_secure != (file.values.get("update-type") == "sum"):
            keys.add("update-type")
        if not is_secure:
            keys |= {"sum-of", "sum-encoding"}
    return keys


def _convert(ctx: click.Context, option: click.Option, file: SettingsFile, key: str) -> Any:
    """Return a key's value as it would be typed, after the option has accepted it.

    Raises:
        UsageError: If the value is invalid. The message names the file and the line.
    """
    value = file.values[key]
    if option.is_flag:
        if not isinstance(value, bool):
            raise file.error(key, f"{key} must be true or false, without quotes, got {value!r}")
        return value
    try:
        words = _to_words(option, key, value)
        if isinstance(option.type, click.Path) or _is_path(key, words):
            words = [str(file.path.parent / Path(word).expanduser()) for word in words]
        typed = words if option.multiple else ",".join(words)
        option.process_value(ctx, typed)
    except (click.UsageError, UsageError) as error:
        problem = error.message if isinstance(error, click.UsageError) else error
        raise file.error(key, f"invalid {key}: {problem}") from None
    return typed


def _to_words(option: click.Option, key: str, value: object) -> list[str]:
    if option.multiple and isinstance(value, dict):
        return [f"{name}={_join(key, item)}" for name, item in value.items()]
    items = value if isinstance(value, list) and (option.multiple or key == "reserve") else [value]
    if not items or any(
        isinstance(item, bool) or not isinstance(item, str | int | float) for item in items
    ):
        raise UsageError(f"expected {option.metavar or 'a number or a quoted string'}, got {value}")
    return [str(item) for item in items]


def _join(key: str, value: object) -> str:
    """Format the value of `NAME=VALUE`. In `vary`, a list holds the values to try."""
    items = value if isinstance(value, list) and key == "vary" else [value]
    return ",".join(
        item if isinstance(item, str) else json.dumps(item, default=str) for item in items
    )


def _is_path(key: str, words: list[str]) -> bool:
    """Return whether a text option names a path, rather than a command or a URL."""
    return (key == "python" and "/" in words[0]) or (key == "mlflow" and ":" not in words[0])


def _read_hyperparams(file: SettingsFile) -> dict[str, Any]:
    """Return the values of `hyperparams` and `set`, each a table or written as for its flag."""
    values: dict[str, Any] = {}
    for key in _HYPERPARAM_KEYS:
        value = file.values.get(key, {})
        try:
            if isinstance(value, str):
                value = [value] if key == "set" else parse_json(key, value)
            if isinstance(value, list) and key == "set":
                value = parse_assignments(tuple(map(str, value)))
            json.dumps(value, allow_nan=False)
        except UsageError as error:
            raise file.error(key, str(error)) from None
        except (TypeError, ValueError):
            raise file.error(
                key, f"{key} cannot hold dates, times, inf or nan; quote them"
            ) from None
        if not isinstance(value, dict):
            raise file.error(key, f"{key} must be a table, such as {key} = {{ lr = 0.05 }}")
        values = apply_assignments(values, value) if key == "set" else value
    return values
