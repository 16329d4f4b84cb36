"""The completions of a command line, and their output for the script of `roost completion`.

Click provides the scripts and their protocol. Its search is not used, because it imports every
command and runs the callbacks of options.
"""

import os
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final, NoReturn

import click
from click.shell_completion import CompletionItem, ShellComplete, get_completion_class
from roost.cli.help_pages import command_key, first_sentence, list_command_sections

VARIABLE: Final = "_ROOST_COMPLETE"
"""The environment variable through which a shell requests completions, as `SHELL_complete`."""
DEADLINE_S = 1.8
"""The time after which a completion stops waiting for names, including its imports."""
_MIN_LOOKUP_S: Final = 0.5
"""The time that a lookup still gets on a machine whose imports alone take until the deadline."""
_BASH_WORD_BREAKS: Final = ("=", ":", "@")
_NAMES_OF_OPTIONS: Final = {"--model": "model", "--on": "device", "--test-on": "device"}
NAMED_ARGUMENTS: Final = {
    "model": "adopt answer configure export extend promote promotions pull remove retain "
    "rollback serve show",
    "device": "certify drain label remove show update",
    "experiment": "compare export report results resume show stop watch",
    "task": "logs output replay rerun show stop watch",
    "service": "logs restart show stop",
    "schedule": "logs pause remove run show",
}
"""The commands of each noun whose first argument is the name of an existing object."""


def create_shell(cli: click.Command, name: str) -> ShellComplete:
    """Return click's support for `bash`, `zsh` or `fish`."""
    shell_class = get_completion_class(name)
    assert shell_class is not None
    return shell_class(cli, {}, "roost", VARIABLE)


def complete_and_exit(cli: click.Group) -> NoReturn:
    """Answer a shell's request, and end the process without waiting for a pending lookup."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), 2)  # Warnings and logs would garble the prompt.
    print_completions(cli)
    os._exit(0)


def print_completions(cli: click.Group) -> None:
    """Print the completions that a shell requests through the environment, or none on any error."""
    with suppress(Exception):
        shell = create_shell(cli, os.environ[VARIABLE].partition("_")[0])
        words, typed = shell.get_completion_args()
        *words, word = _rejoin([*words, typed]) if shell.name == "bash" else [*words, typed]
        # The shell replaces only what it regards as the last word.
        is_break = shell.name == "bash" and typed in _BASH_WORD_BREAKS
        start = len(word) if is_break else len(word) - len(typed)
        if word[:start].endswith("@"):  # Bash splits at this character, but replaces it too.
            start -= 1
        for item in find_completions(cli, words, word):
            item.value = item.value[start:]
            click.echo(shell.format_completion(item).encode())


def find_completions(cli: click.Group, words: Sequence[str], word: str) -> list[CompletionItem]:
    """Return the completions of `word`, which follows `words` on a command line after `roost`."""
    deadline = time.monotonic() + DEADLINE_S
    ctx, rest = click.Context(cli, info_name="roost", **cli.context_settings), list(words)
    ctx.resilient_parsing = True
    while rest and isinstance(ctx.command, click.Group):
        name, command, rest = ctx.command.resolve_command(ctx, rest)
        if command is None:
            return []
        ctx = click.Context(command, ctx, name, resilient_parsing=True)
    line = _Arguments.scan(ctx, rest)
    fetch = partial(_fetch_names_until, deadline, line.values)
    if line.is_past_options:
        return [CompletionItem(word, type="file")]
    if line.pending is not None:
        return _complete_value(ctx, fetch, line.pending, "", word)
    flag, equals, value = word.partition("=")
    if equals and (option := _options_with_values(ctx).get(flag)):
        return _complete_value(ctx, fetch, option, f"{flag}=", value)
    if word.startswith("-"):
        items = _list_flags(ctx)
    elif isinstance(ctx.command, click.Group):
        sections = list_command_sections(ctx, ctx.command).values()
        items = [CompletionItem(name, help=summary) for rows in sections for name, summary in rows]
    else:
        argument = _find_argument(ctx.command, line.positional_count)
        return _complete_value(ctx, fetch, argument, "", word) if argument else []
    return [item for item in items if item.value.startswith(word)]


def _fetch_names_until(deadline: float, options: Mapping[str, str], kind: str) -> list[str]:
    """Return the names of one kind of object, or none on an error or at the monotonic deadline."""
    names: list[str] = []

    def fetch() -> None:
        with suppress(Exception):
            from roost.cli.completion.site_names import fetch_names  # noqa: PLC0415 - slow

            names.extend(fetch_names(kind, options))

    # A thread also bounds the steps that have no timeout, such as resolving a host name.
    lookup = threading.Thread(target=fetch, daemon=True)
    lookup.start()
    lookup.join(max(deadline - time.monotonic(), _MIN_LOOKUP_S))
    return names.copy()


def _rejoin(words: Sequence[str]) -> list[str]:
    """Undo bash's splitting of words such as `mqtt://host:1883` and `--on=attic`."""
    joined: list[str] = []
    previous = ""
    for word in words:
        if joined and (word in _BASH_WORD_BREAKS or previous in _BASH_WORD_BREAKS):
            joined[-1] += word
        else:
            joined.append(word)
        previous = word
    return joined


@dataclass
class _Arguments:
    """The complete words after a command's name.

    Attributes:
        values: The value of each option, by its documented flag.
        positional_count: The number of positional arguments.
        pending: The option whose value comes next, or None.
        is_past_options: Whether `--` has ended the options.
    """

    values: dict[str, str] = field(default_factory=dict)
    positional_count: int = 0
    pending: click.Option | None = None
    is_past_options: bool = False

    @classmethod
    def scan(cls, ctx: click.Context, words: Sequence[str]) -> "_Arguments":
        """Classify the words without validating them."""
        line, options = cls(), _options_with_values(ctx)
        for word in words:
            flag, equals, value = word.partition("=")
            if line.pending is not None:
                line.values[line.pending.opts[0]], line.pending = word, None
            elif word == "--":
                line.is_past_options = True
                break
            elif word in options:
                line.pending = options[word]
            elif equals and flag in options:
                line.values[options[flag].opts[0]] = value
            elif not word.startswith("-"):
                line.positional_count += 1
        return line


def _options_with_values(ctx: click.Context) -> dict[str, click.Option]:
    options = (param for param in ctx.command.params if isinstance(param, click.Option))
    return {flag: option for option in options if not option.is_flag for flag in option.opts}


def _list_flags(ctx: click.Context) -> list[CompletionItem]:
    """Return the flags that `--help` shows."""
    return [
        CompletionItem(flag, help=first_sentence(param.help))
        for param in ctx.command.get_params(ctx)
        if isinstance(param, click.Option) and (row := param.get_help_record(ctx))
        for flag in (*param.opts, *param.secondary_opts)
        if flag in row[0].replace(",", " ").split()
    ]


def _find_argument(command: click.Command, index: int) -> click.Argument | None:
    """Return the parameter that receives the positional argument at an index, or None."""
    arguments = (param for param in command.params if isinstance(param, click.Argument))
    return next(
        (arg for position, arg in enumerate(arguments) if position == index or arg.nargs == -1),
        None,
    )


def _complete_value(
    ctx: click.Context,
    fetch: Callable[[str], list[str]],
    param: click.Parameter,
    prefix: str,
    value: str,
) -> list[CompletionItem]:
    """Complete a parameter's value, and start each completion with `prefix`."""
    if kind := _find_kind(ctx, param):
        start = value[: value.rfind(",") + 1] if kind == "device" else ""
        names = fetch(kind) if "=" not in value else []
        if kind == "model" and "@" in value:
            names = [f"{name}@{tag}" for name in names for tag in ("latest", "best", "production")]
        matches = (start + name for name in names if (start + name).startswith(value))
        return [CompletionItem(prefix + match) for match in matches]
    items = param.shell_complete(ctx, value)
    # Some paths are plain strings to click, such as an image or the state folder.
    may_be_path = isinstance(param, click.Argument) or param.metavar in ("DIR", "FILE", "PATH")
    if param.type is click.STRING and may_be_path:
        items = [CompletionItem(value, type="file")]
    for item in items:
        item.value = prefix + item.value
    return items


def _find_kind(ctx: click.Context, param: click.Parameter) -> str | None:
    """Return the noun whose names a parameter takes, or None if it takes something else."""
    if isinstance(param, click.Option):
        return _NAMES_OF_OPTIONS.get(param.opts[0])
    noun, _, verb = command_key(ctx).partition(" ")
    is_named = verb in NAMED_ARGUMENTS.get(noun, "").split()
    return noun if is_named and param is _find_argument(ctx.command, 0) else None
