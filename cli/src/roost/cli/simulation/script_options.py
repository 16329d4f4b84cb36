"""Deciding whether an option after SCRIPT belongs to `roost try` or to the script (PROG-075).

Earlier releases passed every unknown option to the script. `roost try` therefore takes a newer
option only if the script's source shows that the script would have ignored or rejected it.
"""

import ast
import re
import shlex
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from typing import Final, Self

import click
from roost.cli.rounds.settings_command import SettingsCommand
from roost.client.errors import UsageError
from roost.client.projects.folder import is_project_folder, read_project
from roost.simulation.notebooks import read_notebook
from roost.train.project.project_imports import imported_modules
from roost.wire.notes import Note

NOTES: Final = "roost.script_option_notes"
"""The key in the context's `meta` for the warning about ambiguous options, if any."""
# Compatibility: 0.4.0
_SHARED_FLAGS: Final = frozenset(
    {"--workers", "--stay", "--no-stay", "--seeds", "--evaluate-every", "--local-baselines"}
    | {"--tensorboard", "--mlflow", "--debug", "--debug-round", "--debug-device"}
    | {"--resume", "--name", "--isolate", "--ray", "--worker-cpus", "--worker-gpus", "--objective"}
)
"""The options that earlier releases passed to a plain script."""
# Compatibility: 0.5.0
_NEWER_FLAGS: Final = frozenset(
    {"--set", "--file", "--secure-aggregation", "--no-secure-aggregation", "--no-local-baselines"}
    | {"--baselines"}
)
"""The options that an earlier release passed to a script, a project or a notebook."""
_KNOWN_LIBRARIES: Final = sys.stdlib_module_names | frozenset(
    """roost numpy scipy pandas polars pyarrow sklearn joblib torch torchvision torchaudio
    torchmetrics opacus lightning pytorch_lightning timm einops keras tensorflow jax flax optax
    transformers datasets tokenizers peft accelerate safetensors sentencepiece monai xgboost
    lightgbm h5py PIL cv2 matplotlib seaborn tensorboardX mlflow wandb tqdm rich requests
    yaml""".split()  # noqa: SIM905 - more compact
)
"""Libraries that read the command line only through the names in `_INDIRECT_ACCESS`."""
_INDIRECT_ACCESS: Final = re.compile(
    r"\w*argv|optparse|fileinput|\w*CLI|FLAGS|flags|(?!ArgumentParser$)\w*Parser|add_\w+_args"
    r"|parse_known\w*|REMAINDER|PARSER|import_module|__import__|exec|runpy"
)
"""Names through which code can accept options that no call of `add_argument` spells out."""
_MASK: Final = "--\0"
"""A prefix that makes an option unknown to Click. No real argument contains a null character."""


class ScriptCommand(SettingsCommand):
    """A command that leaves an option after its script to the script, if the script may read it."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the command line, and store a warning if its own options go to the script."""
        given, args, yielded = list(args), list(args), list[int]()
        script, script_index, options = None, 0, None
        for index in self._find_words(ctx, args):
            flag = args[index].partition("=")[0]
            if script is None and not flag.startswith("-"):
                script, script_index = Path(args[index]), index
            elif script is not None and (
                flag in _NEWER_FLAGS or (flag in _SHARED_FLAGS and _is_plain_script(script))
            ):
                options = options or _ScriptOptions.scan(script)
                if options.may_accept(flag):
                    args[index] = _MASK + args[index]
                    yielded.append(index)
        if script is None and not ctx.resilient_parsing:
            args = _add_current_project(args)
        rest = super().parse_args(ctx, args)
        ctx.params["args"] = tuple(arg.removeprefix(_MASK) for arg in ctx.params.get("args") or ())
        ctx.meta[NOTES] = [self._warn(ctx, given, script_index, yielded)] if yielded else []
        return rest

    def _warn(self, ctx: click.Context, args: list[str], script: int, yielded: list[int]) -> Note:
        """Return the warning about options that go to the script, with the unambiguous command.

        Args:
            ctx: The command's context.
            args: The command line.
            script: The index of the script in `args`.
            yielded: The indexes of those options.
        """
        flags = {
            flag for param in self.get_params(ctx) for flag in param.opts + param.secondary_opts
        }
        own = set(range(script))
        starts = list(self._find_words(ctx, args))
        for start, end in pairwise([*starts, [*args, "--"].index("--")]):
            if args[start].startswith("-") and args[start].partition("=")[0] in flags:
                own.update(range(start, end))
        words = [args[index] for index in sorted(range(len(args)), key=lambda i: i not in own)]
        names = list(dict.fromkeys(args[index].partition("=")[0] for index in yielded))
        verb, pronoun = ("goes", "it") if len(names) == 1 else ("go", "them")
        return Note.warning(
            f"{', '.join(names)} {verb} to {args[script]}, which may read {pronoun}, and "
            f"not to Roost. If that is intended, put {pronoun} after --. Roost's options belong "
            f"before the script:\n  roost try {shlex.join(words)}"
        )

    def _find_words(self, ctx: click.Context, args: Sequence[str]) -> Iterator[int]:
        """Yield the indexes of the arguments before `--`, except for the values of options.

        The caller may mask the current argument, which then has no known value.
        """
        with_value = {
            flag
            for param in self.get_params(ctx)
            if isinstance(param, click.Option) and not param.is_flag
            for flag in param.opts
        }
        index = 0
        while index < len(args) and args[index] != "--":
            yield index
            index += 2 if args[index] in with_value else 1


def _add_current_project(args: list[str]) -> list[str]:
    """Add `.` as the script of a command line that has none before `--`, in a project's folder."""
    end = [*args, "--"].index("--")
    has_script = any(not word.startswith("-") for word in args[end + 1 : end + 2])
    if has_script or not is_project_folder(Path()):
        return args
    return [*args[:end], ".", *args[end:]]


def _is_plain_script(path: Path) -> bool:
    """Return whether earlier releases could run a path, unlike a project or a notebook."""
    return not path.is_dir() and path.suffix.lower() != ".ipynb"


@dataclass
class _ScriptOptions:
    """The command-line options of a script, as far as its source shows them.

    Attributes:
        names: The strings in the script's source that look like options.
        is_complete: Whether the script can accept no other option.
    """

    names: set[str] = field(default_factory=set)
    is_complete: bool = True

    @classmethod
    def scan(cls, script: Path) -> Self:
        """Read a script and the modules that it imports from its folder.

        The script may also be a project or a notebook.
        """
        source = None
        try:
            if script.is_dir():
                script /= read_project(script).entry
            elif script.is_file() and not _is_plain_script(script):
                notebook = read_notebook(script)
                source = notebook.files[notebook.entry]
        except UsageError:  # The command reports it.
            return cls()
        options, pending, seen = cls(), [script], set[Path]()
        imported, known = set[str](), set(_KNOWN_LIBRARIES)
        while pending:
            if (file := pending.pop()) in seen:
                continue
            seen.add(file)
            package = ".".join(file.parent.relative_to(script.parent).parts)
            for node in options._parse(file, source if file == script else None):
                options._visit(node)
                for name in imported_modules(node, package):
                    path, top = script.parent.joinpath(*name.split(".")), name.partition(".")[0]
                    imported.add(top)
                    candidates = (path.with_suffix(".py"), path / "__init__.py")
                    for module in filter(Path.is_file, candidates):
                        pending.append(module)
                        known.add(top)
        options.is_complete &= imported <= known
        return options

    def may_accept(self, flag: str) -> bool:
        """Return whether the script may accept an option, also as an abbreviation or a negation."""
        prefixes = (flag, flag.replace("--no-", "--"))
        return not self.is_complete or any(name.startswith(prefixes) for name in self.names)

    def _parse(self, file: Path, source: bytes | None) -> list[ast.AST]:
        with suppress(OSError, SyntaxError, ValueError):  # Its interpreter may be newer.
            if file.is_file():
                return list(ast.walk(ast.parse(source or file.read_bytes())))
        self.is_complete = False
        return []

    def _visit(self, node: ast.AST) -> None:
        match node:
            case ast.Call(func=ast.Attribute(attr="add_argument"), args=names):
                self.is_complete &= all(isinstance(name, ast.Constant) for name in names)
            case ast.Constant(value="--" | "--no-"):  # The rest of the name is computed.
                self.is_complete = False
            case ast.Constant(value=str(text)) if text.startswith("--"):
                self.names.add(text)
            case ast.keyword(arg="nargs", value=ast.Constant(value="..." | "A...")):
                self.is_complete = False
            case (
                ast.Attribute(attr=name)
                | ast.Name(id=name)
                | ast.alias(name=name)
                | ast.keyword(arg=str(name))
            ):
                self.is_complete &= not _INDIRECT_ACCESS.fullmatch(name)
