"""Hidden spellings of commands and flags: those of earlier releases, and guesses from other tools.

Help, completion and the manual show only the documented spellings. To rename a command or a flag,
add its released spelling here; the commands themselves know nothing about aliases.
"""

from collections.abc import Callable, Sequence
from copy import copy
from functools import partial
from typing import Any, Final

import click
from roost.cli.lazy_group import LazyGroup

# Compatibility: 0.4.0
RELEASED_COMMANDS: Final = {
    "proplet": "device",
    "proplet revoke": "device remove --kind proplet",
    "proplet vouch": "device certify",
    "phone": "device phone",
    "phone revoke": "device remove --kind phone",
    "task cancel": "task stop",
    "task follow": "task logs --follow",
    "task launch": "task run",
    "task restart": "service restart",
    "model delete": "model remove",
    "program forbid": "program remove",
    "image inspect": "image show",
    "user revoke": "user remove",
    "broker user": "user",
    "broker user revoke": "user remove",
    "backup": "site backup",
    "restore": "site restore",
    "store": "site",
    "log": "site",
    "log level": "site log-level",
    "clean": "broker clean",
}
"""Maps the first words of a released command line to their documented spelling."""

GUESSED_COMMANDS: Final = {
    "dataset": "data",
    "device add": "device invite",
    "device create": "device invite",
    **dict.fromkeys(
        (
            f"{group} {verb}"
            for group in ("device phone", "phone")
            for verb in ("delete", "remove", "revoke", "rm")
            if f"{group} {verb}" not in RELEASED_COMMANDS
        ),
        "device remove --kind phone",
    ),
    "invite": "device invite",
    "join": "device join",
    "logs": "task logs",
    "node": "device",
    "predict": "model predict",
    "ps": "task list",
    "run": "task run",
}
"""Maps the first words of a command line that users guess to the command that they mean."""

GUESSED_VERBS: Final = {
    "cancel": ("stop",),
    "create": ("add", "init", "start"),
    "delete": ("remove",),
    "download": ("pull",),
    "inspect": ("show",),
    "ls": ("list",),
    "ps": ("list",),
    "rm": ("remove",),
    "run": ("start",),
    "start": ("run",),
    "status": ("show",),
    "upload": ("push",),
    "view": ("show",),
}
"""Maps a verb from gh or Docker to Roost's verbs. The first one that the noun has is used."""

_TRAINING: Final = ("experiment start", "round start", "tune")
_TASKS: Final = ("schedule add", "service start", "task run")
_ANALYSES: Final = tuple(
    f"stats {name}"
    for name in ("baseline", "corr", "cox", "crosstab", "describe", "glm", "histogram", "km", "roc")
)
_POLICIES: Final = ("data allow", "data budget", "data policy", "data sent", "stats allow")
_PROGRAMS: Final = ("program allow", "program list", "program remove", "program show")

# Compatibility: 0.4.0
FLAG_ALIASES: Final[dict[tuple[str, str], tuple[str, ...]]] = {
    ("--name", "--model"): (
        "model configure", "model export", "model extend", "model init", "model predict",
        "model promote", "model promotions", "model pull", "model push", "model remove",
        "model retain", "model rollback",
    ),
    ("--version", "--model"): ("stats roc",),
    ("--file", "--dir"): (*_POLICIES, *_PROGRAMS, "data local-broker"),
    ("--data-dir", "--dir"): ("data sent",),
    ("--proplet-state", "--dir"): ("data budget",),
    ("--data", "--data-dir"): ("data import", "data list", "guest run"),
    ("--data", "--dataset"): (*_TRAINING, *_ANALYSES, "audit", "model init", "stats allow"),
    ("--mount", "--dataset"): (
        *_TASKS, "data allow", "data budget", "data import", "program allow", "stats allow",
    ),
    ("--proplet", "--on"): (
        *_TASKS, *_POLICIES, *_PROGRAMS, "data add", "data fingerprint", "data import", "data list",
        "data history", "data remove",
        "data show", "model export", "model predict",
        "program approve", "program distrust", "program extend",
        "program files", "program review", "program trust",
    ),
    ("--participants", "--on"): (*_TRAINING, "model init", "experiment resume"),
    ("--label", "--on"): (*_TRAINING, *_TASKS, "experiment resume"),
    ("--devices", "--on"): _ANALYSES,
    ("--device", "--on"): ("audit",),
    ("--label", "--device-label"): ("device invite",),
    ("--hyperparams", "--set"): (*_TRAINING, "try"),
    ("--time", "--round-time"): _TRAINING,
    ("--time", "--time-column"): ("data import", "model predict", "stats cox", "stats km"),
}  # fmt: skip
"""Maps a released flag and its documented replacement to the commands that accept both.

A command declares the released flag itself only if it takes another kind of value than its
replacement, as `--file` does. The table then hides it.
"""

GUESSED_FLAGS: Final = {("schedule add", "--cron"): "cron"}
"""Maps a command and a flag that users guess to the positional argument that the flag replaces."""

# `schedule run` launches the task now, whereas this guess may mean "resume" or "add".
_AMBIGUOUS: Final = {"schedule start"}
_PREFIXES: Final = RELEASED_COMMANDS | GUESSED_COMMANDS
_LONGEST_PREFIX: Final = max(len(prefix.split()) for prefix in _PREFIXES)


class _FlagAlias(click.Option):
    """A hidden flag whose values go to another option, which converts and validates them."""

    def __init__(self, flag: str, target: click.Parameter) -> None:
        name = f"alias{flag.replace('-', '_')}"
        super().__init__(
            [flag, name], hidden=True, expose_value=False, help=f"Same as {target.opts[0]}."
        )
        self._target = target

    def add_to_parser(self, parser: Any, ctx: click.Context) -> None:
        """Register the other option under this flag."""
        renamed = copy(self._target)
        renamed.opts = self.opts
        renamed.add_to_parser(parser, ctx)
        parse_args, [flag] = parser.parse_args, self.opts

        def parse_and_record(args: list[str]) -> Any:
            values, rest, given = parse_args(args)
            if renamed in given and not ctx.resilient_parsing:
                # `--model 3 --name job` must not lose the version. Earlier releases accepted other
                # pairs, of which the last flag wins.
                if self._target in given and "--model" in self._target.opts:
                    raise click.UsageError(
                        f"{flag} is the former name of --model; use only --model NAME[@VERSION]",
                        ctx,
                    )
                ctx.meta[f"{__name__}{flag}"] = True
            return values, rest, given

        parser.parse_args = parse_and_record


class _ArgumentFlag(click.Option):
    """A hidden flag that replaces a positional argument. The last argument must be variadic."""

    def __init__(self, flag: str, argument: str) -> None:
        super().__init__(
            [flag, f"alias_{argument}"],
            hidden=True,
            expose_value=False,
            help=f"Same as {argument.upper()}.",
        )
        self._argument = argument

    def add_to_parser(self, parser: Any, ctx: click.Context) -> None:
        """Register the flag, and insert its value among the positional arguments."""
        super().add_to_parser(parser, ctx)
        parse_args = parser.parse_args
        names = [param.name for param in ctx.command.params if isinstance(param, click.Argument)]
        *single, variadic = names[names.index(self._argument) :]

        def parse_and_shift(args: list[str]) -> Any:
            values, rest, given = parse_args(args)
            if self in given:
                words = [values[n] for n in (self.name, *single) if isinstance(values.get(n), str)]
                values.update(zip(single, words, strict=False))
                if extra := words[len(single) :]:
                    others = values.get(variadic)
                    values[variadic] = (*extra, *(others if isinstance(others, tuple) else ()))
            return values, rest, given

        parser.parse_args = parse_and_shift


def is_alias_given(flag: str) -> bool:
    """Return whether the running command received an option through this hidden flag."""
    return f"{__name__}{flag}" in click.get_current_context().meta


def add_flag_aliases(name: str, command: click.Command) -> None:
    """Give a top-level command and its subcommands their hidden flags. Repeating it is harmless."""
    for (released, documented), paths in FLAG_ALIASES.items():
        for first, *rest in map(str.split, paths):
            if first == name:
                _change_subcommand(rest, partial(_add_released_flag, released, documented), command)
    for (path, flag), argument in GUESSED_FLAGS.items():
        first, *rest = path.split()
        if first == name:
            _change_subcommand(rest, partial(_add_argument_flag, flag, argument), command)


def _change_subcommand(
    path: Sequence[str], change: Callable[[click.Command], None], command: click.Command
) -> None:
    """Apply a change to the command at a path. A lazy command is changed when it is loaded."""
    if not path:
        change(command)
    elif isinstance(command, LazyGroup) and path[0] in command.lazy:
        command.call_on_load(path[0], partial(_change_subcommand, path[1:], change))
    elif isinstance(command, click.Group) and path[0] in command.commands:
        _change_subcommand(path[1:], change, command.commands[path[0]])


def _add_released_flag(released: str, documented: str, command: click.Command) -> None:
    options = {flag: param for param in command.params for flag in param.opts}
    if isinstance(declared := options.get(released), click.Option):
        declared.hidden = True
    elif documented in options:  # The placeholder of an unavailable command has no options.
        command.params.append(_FlagAlias(released, options[documented]))


def _add_argument_flag(flag: str, argument: str, command: click.Command) -> None:
    declared_names = {spelling for param in command.params for spelling in param.opts}
    if argument in declared_names and flag not in declared_names:
        command.params.append(_ArgumentFlag(flag, argument))


def expand_aliases(root: click.Context, args: Sequence[str]) -> list[str]:
    """Return the arguments after `roost`, with the command in its documented spelling.

    An existing command always takes precedence over a guess. Only the named command is imported.
    """
    words = _expand_prefix(_expand_plural(root, list(args)))
    if words[:2] == ["device", "enroll"]:  # Both sides enroll, but only a device has an invitation.
        has_invitation = any(word == "-" or "://" in word for word in words[2:])
        words[1] = "join" if has_invitation else "invite"
    for depth in range(1, len(words)):
        group = _find_command(root, words[:depth])
        if not isinstance(group, click.Group):
            break
        names = group.list_commands(root)
        if words[depth] not in names and " ".join(words[: depth + 1]) not in _AMBIGUOUS:
            verbs = (verb for verb in GUESSED_VERBS.get(words[depth], ()) if verb in names)
            words[depth] = next(verbs, words[depth])
    return words


def _expand_prefix(words: list[str]) -> list[str]:
    for length in range(min(_LONGEST_PREFIX, len(words)), 0, -1):
        if (documented := _PREFIXES.get(" ".join(words[:length]))) is not None:
            return [*documented.split(), *words[length:]]
    return words


def _expand_plural(root: click.Context, words: list[str]) -> list[str]:
    """Replace a plural noun with its singular, adding `list` if no verb follows."""
    plural, *rest = words
    noun = plural.removesuffix("s")
    if noun == plural or plural in _PREFIXES or _find_command(root, [plural]) is not None:
        return words
    if _find_command(root, [*_expand_prefix([noun]), "list"]) is None:
        return words
    has_verb = root.resilient_parsing or (rest and not rest[0].startswith("-"))
    return [noun, *rest] if has_verb else [noun, "list", *rest]


def _find_command(root: click.Context, path: Sequence[str]) -> click.Command | None:
    return _descend(root, root.command, path)


def _descend(
    root: click.Context, command: click.Command | None, path: Sequence[str]
) -> click.Command | None:
    for name in path:
        command = command.get_command(root, name) if isinstance(command, click.Group) else None
    return command
