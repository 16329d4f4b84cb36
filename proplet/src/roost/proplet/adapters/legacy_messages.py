"""The wording with which earlier releases recorded why a service exited.

An upgrade's trial compares a service's exit reason with the one that the previous release stored.
If the two differed only in wording, a service that was already failing would cause a rollback. So
whenever you reword a message with which a running service can end, add a row here.

Setup failures and internal errors quote messages from many packages, too many to translate. If a
release with the old wording recorded one of them, only its failure reason is compared.

The phrases on the left are those of released devices. Never reword them.
"""

# Stored: 0.3.0, for `drop_repeated_code`; 0.2.0 for the reworded phrases.

import re
from typing import Final

from roost.proplet.core.service_restarts import drop_repeated_code
from roost.protocol.task.report import FailureReason
from roost.protocol.task.services.health import strip_restart_prefix

_RESTART_PREFIX: Final = "started again "
_UNTRANSLATED: Final = frozenset(
    {
        FailureReason.IMAGE_UNAVAILABLE,
        FailureReason.IMAGE_REFUSED,
        FailureReason.INPUT_UNAVAILABLE,
        FailureReason.MOUNT_UNKNOWN,
        FailureReason.DATA_REFUSED,
        FailureReason.INTERNAL,
    }
)
_ALLOW: Final = "`roost program allow`"
_REWORDED: Final = (
    (
        r"it still ran after (\S+) s: allow it more time or less work",
        r"timed out after \1 s; raise the time limit or reduce the work",
    ),
    (
        r"it still ran after (\S+) s, its owner's limit: allow it more, or less to do",
        r"timed out after \1 s (the device owner's limit); raise it with `--wall-s`",
    ),
    (
        r"it still ran after (\S+) s, the task's: allow it more, or less to do",
        r"timed out after \1 s (the task's limit); raise it with `--wall-s`",
    ),
    (r"it asked for (\S+) MiB of memory", r"the task requested \1 MiB of memory"),
    ("it wrote more than ", "the task wrote more than "),
    ("the process that kept it was killed", "its supervisor process was killed"),
    ("its folder for outputs is full", "its output directory is full"),
    (
        "it replaced its folder for outputs: write files into it",
        "the program replaced its output directory; write files into it instead",
    ),
    (
        "the device had no memory left, and the kernel ended it",
        "the device ran out of memory, and the kernel killed the program",
    ),
    (
        "its first line ends with a carriage return, as Windows writes it: (.*) mends it",
        r"the script has Windows line endings; fix them with \1",
    ),
    (
        "its first line asks for (.*), which this device has not got: install it",
        r"the script's shebang line names \1, which is missing; install it",
    ),
    ("lets that file be run", "makes the file executable"),
    (
        f"it reaches the network only if {_ALLOW} has --network",
        f"to give it network access, run {_ALLOW} with --network",
    ),
    (
        f"if it is there: a program sees its folder, and what {_ALLOW} names with --read",
        (
            f"if the file exists, it may be outside the sandbox; to expose it, run {_ALLOW} "
            "with --read"
        ),
    ),
    (
        f"it runs as a user of its own unless {_ALLOW} names one with --user",
        f"it runs as a dedicated user; to change that, run {_ALLOW} with --user",
    ),
    (
        "its owner allows that device, and it is not there:",
        "that device is allowed but does not exist;",
    ),
    (
        f"it uses only devices that {_ALLOW} names with --device",
        f"to let it use a device, run {_ALLOW} with --device",
    ),
    (
        (
            f"it may change files only if {_ALLOW} names their owner with --user, "
            "and them with --write"
        ),
        (
            f"to let it modify files, run {_ALLOW} with --user for their owner "
            "and --write for their paths"
        ),
    ),
    (
        f"it may change only what {_ALLOW} names with --write",
        f"to let it modify files, run {_ALLOW} with --write",
    ),
    (
        "what the task finds leaves this device only inside a sum: try the program by hand there",
        (
            "the task's results may leave this device only in a secure sum; "
            "the device's owner can see them with `roost data sent`"
        ),
    ),
    (
        "it ended well, but printed no number",
        "the program exited successfully but printed no number",
    ),
    (
        "the memory that the guest starts with is above its limit",
        "the guest's initial memory exceeds its limit",
    ),
    ("its _start is no function", "its _start export is not a function"),
)


def untranslated_reason(message: str) -> str | None:
    """Return the failure reason in a service's old-style message, if its text has no translation.

    Args:
        message: The stored message, including the part about the restart.

    Returns:
        A `FailureReason` value, or None if the whole text can be compared.
    """
    reason = strip_restart_prefix(message).partition(":")[0]
    return reason if message.startswith(_RESTART_PREFIX) and reason in _UNTRANSLATED else None


def in_current_wording(reason: str) -> str:
    """Return a stored exit reason in the wording of this release."""
    for pattern, replacement in _REWORDED:
        reason = re.sub(pattern, replacement, reason)
    return drop_repeated_code(reason)
