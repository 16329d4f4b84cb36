"""Suggestions for misspelled options, and for guessed commands that Roost does not run."""

import re
from contextlib import suppress

import click
from roost.cli.guesses import GUESSED_VERBS

# Verbs from other tools that are too ambiguous or destructive to run, and Roost's closest.
_EQUIVALENTS = {
    "add": ("allow", "invite", "start", "run"),
    "create": ("allow", "invite", "run"),
    "delete": ("stop",),
    "exec": ("run",),
    "follow": ("logs", "watch"),
    "forbid": ("remove",),
    "kill": ("stop",),
    "launch": ("run",),
    "log": ("logs",),
    "logs": ("watch",),
    "remove": ("stop",),
    "revoke": ("remove",),
    "rm": ("stop",),
    "start": ("add",),
    "stop": ("pause",),
    "tail": ("logs", "watch"),
    "train": ("start",),
    "upgrade": ("update",),
}
# The groups to search when `roost WORD` is not a top-level command.
_GROUPS = ("task", "service", "schedule", "device", "program", "experiment", "model", "data")
_TOP_LEVEL_HINTS = {
    "cron": "`roost schedule add`",
    "enroll": "`roost device invite` on the server, then `roost device join` on the device",
    "help": "`roost --help` or `roost COMMAND --help`",
    "start": "`roost up` for Roost itself, or `roost experiment start` for training",
    "stop": "`roost task stop` for a task, or `roost down` for Roost itself",
    "train": "`roost try` on simulated devices, or `roost experiment start` on enrolled ones",
    "version": "`roost --version`",
}


def drop_hidden_flags(error: click.ClickException) -> click.ClickException:
    """Limit the suggestions for an unknown option to the flags that `--help` shows."""
    if isinstance(error, click.NoSuchOption) and error.ctx and error.possibilities:
        records = (
            param.get_help_record(error.ctx) for param in error.ctx.command.get_params(error.ctx)
        )
        shown = re.findall(r"--[\w-]+", " ".join(record[0] for record in records if record))
        return click.NoSuchOption(error.option_name, possibilities=shown, ctx=error.ctx)
    return error


def suggest_command(error: click.ClickException) -> str | None:
    """Suggest equivalents for an unknown command; None for other errors or if there are none."""
    if not isinstance(error, click.NoSuchCommand) or (context := error.ctx) is None:
        return None
    word, current = error.command_name, context.command
    assert isinstance(current, click.Group)
    if current.name == "proplet":
        suggestions = ["`roost device --help` for the other commands"]
    elif context.parent is not None:
        suggestions = [
            f"`{context.command_path} {name}`" for name in _find_equivalent(current, context, word)
        ]
    elif word in _TOP_LEVEL_HINTS:
        suggestions = [_TOP_LEVEL_HINTS[word]]
    else:
        groups = {}
        for name in _GROUPS:
            with suppress(ModuleNotFoundError):  # `roost-board` lacks the server's dependencies.
                groups[name] = current.get_command(context, name)
        suggestions = [
            f"`roost {group} {name}`"
            for group, command in groups.items()
            if isinstance(command, click.Group)
            for name in _find_equivalent(command, context, word)
        ]
    return f"Use {' or '.join(suggestions)}." if suggestions else None


def _find_equivalent(group: click.Group, context: click.Context, word: str) -> list[str]:
    """Return the subcommand that matches a typed word or its synonym, as a list of at most one."""
    names = group.list_commands(context)
    candidates = (word, *_EQUIVALENTS.get(word, ()), *GUESSED_VERBS.get(word, ()))
    return [name for name in candidates if name in names][:1]
