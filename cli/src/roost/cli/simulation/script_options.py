"""The options after SCRIPT that both `roost try` and the script define (PROG-075).

Such an option belongs to `roost try` unless it follows `--`, so the command warns about it.
"""

import ast
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import click
from roost.cli.rounds.settings_command import SettingsCommand
from roost.client.errors import UsageError
from roost.client.projects.folder import is_project_folder, read_project
from roost.simulation.notebooks import read_notebook
from roost.train.project.project_imports import imported_modules
from roost.wire.notes import Note

NOTES: Final = "roost.script_option_notes"
"""The key in the context's `meta` for the warning about ambiguous options, if any."""


class ScriptCommand(SettingsCommand):
    """A command that warns if it takes an option that its script also defines."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the command line, and store a warning about ambiguous options."""
        own = {flag for param in self.params for flag in param.opts + param.secondary_opts}
        script, taken = None, list[str]()
        for word in self._find_words(ctx, args):
            if script is None and not word.startswith("-"):
                script = Path(word)
            elif script is not None and (flag := word.partition("=")[0]) in own:
                taken.append(flag)
        shared = (
            sorted(_find_script_options(script).intersection(taken)) if script and taken else []
        )
        ctx.meta[NOTES] = [_describe_shared_options(script, shared)] if script and shared else []
        if script is None and not ctx.resilient_parsing:
            args = _add_current_project(args)
        return super().parse_args(ctx, args)

    def _find_words(self, ctx: click.Context, args: Sequence[str]) -> Iterator[str]:
        """Yield the arguments before `--`, except for the values of the command's options."""
        with_value = {
            flag
            for param in self.get_params(ctx)
            if isinstance(param, click.Option) and not param.is_flag
            for flag in param.opts
        }
        index = 0
        while index < len(args) and args[index] != "--":
            yield args[index]
            index += 2 if args[index] in with_value else 1


def _add_current_project(args: list[str]) -> list[str]:
    """Add `.` as the script of a command line that has none before `--`, in a project's folder."""
    end = [*args, "--"].index("--")
    has_script = any(not word.startswith("-") for word in args[end + 1 : end + 2])
    if has_script or not is_project_folder(Path()):
        return args
    return [*args[:end], ".", *args[end:]]


def _describe_shared_options(script: Path, flags: Sequence[str]) -> Note:
    pronoun = "it" if len(flags) == 1 else "them"
    return Note.warning(
        f"Roost takes {', '.join(flags)}, which {script} also defines. To pass {pronoun} to the "
        f"script, put {pronoun} after --; otherwise put {pronoun} before the script"
    )


def _find_script_options(script: Path) -> set[str]:
    """Return the strings that look like options in a script and its folder's imported modules.

    The script may also be a project or a notebook.
    """
    source = None
    try:
        if script.is_dir():
            script /= read_project(script).entry
        elif script.is_file() and script.suffix.lower() == ".ipynb":
            notebook = read_notebook(script)
            source = notebook.files[notebook.entry]
    except UsageError:  # The command reports it.
        return set()
    options, pending, seen = set[str](), [script], set[Path]()
    while pending:
        if (file := pending.pop()) in seen:
            continue
        seen.add(file)
        package = ".".join(file.parent.relative_to(script.parent).parts)
        for node in _parse_nodes(file, source if file == script else None):
            match node:
                case ast.Constant(value=str(text)) if text.startswith("-"):
                    options.add(text)
            for name in imported_modules(node, package):
                path = script.parent.joinpath(*name.split("."))
                pending += filter(Path.is_file, (path.with_suffix(".py"), path / "__init__.py"))
    return options


def _parse_nodes(file: Path, source: bytes | None) -> list[ast.AST]:
    with suppress(OSError, SyntaxError, ValueError):  # The script's interpreter may be newer.
        if file.is_file():
            return list(ast.walk(ast.parse(source or file.read_bytes())))
    return []
