"""Commands that users guess from other tools, such as the verb `ls` and the plural `devices`.

Help and completion show only the documented spellings.
"""

from collections.abc import Sequence
from typing import Final

import click

GUESSED_COMMANDS: Final = {
    "dataset": "data",
    "device add": "device invite",
    "device create": "device invite",
    **dict.fromkeys(
        (
            f"{group} {verb}"
            for group in ("device phone", "phone")
            for verb in ("delete", "remove", "revoke", "rm")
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

# `schedule run` launches the task now, whereas this guess may mean "resume" or "add".
_AMBIGUOUS: Final = {"schedule start"}
_LONGEST_PREFIX: Final = max(len(prefix.split()) for prefix in GUESSED_COMMANDS)


def expand_guesses(root: click.Context, args: Sequence[str]) -> list[str]:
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
        if (documented := GUESSED_COMMANDS.get(" ".join(words[:length]))) is not None:
            return [*documented.split(), *words[length:]]
    return words


def _expand_plural(root: click.Context, words: list[str]) -> list[str]:
    """Replace a plural noun with its singular, adding `list` if no verb follows."""
    plural, *rest = words
    noun = plural.removesuffix("s")
    if noun == plural or plural in GUESSED_COMMANDS or _find_command(root, [plural]) is not None:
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
