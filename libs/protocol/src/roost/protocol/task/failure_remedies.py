"""Descriptions of task failures, and the remedies for common ones."""

from roost.protocol.task.report import FailureReason

_MOUNT_REMEDY = (
    "Is its data disk mounted on the device (`lsblk`)? A dataset is a folder of that name in the "
    "proplet's data folder; `roost data import` creates one from a table"
)
# Remedies, by a phrase in the failure reason. Other failures are up to the program's author.
_REMEDIES = {
    FailureReason.MOUNT_UNKNOWN.value: _MOUNT_REMEDY,
    "cannot open /data/": _MOUNT_REMEDY,
    FailureReason.MEMORY_LIMIT.value: "Raise the limit with `roost program allow --memory-mb` on "
    "the device and the task's `--memory-mb`. If it used to need less, it may have a leak that "
    "will hit any limit: undo the last change to the program or its settings",
    "No space left on device": "Run `sudo roost doctor` on the device to find the full disk",
    "still on their way to the device": "Run `roost doctor` on that device to check its link",
    FailureReason.INPUT_UNAVAILABLE.value: "If other devices receive it, this device's link is too "
    "slow or drops large packets. If `ping -M do -s 1400 SERVER` fails there, lower the MTU with "
    "`sudo ip link set DEVICE mtu 1280`",
    "exit code 126": "Make the file executable with `chmod +x` on the device",
    FailureReason.TIME_LIMIT.value: "Raise the limit with `--wall-s`, on both the task and "
    "`roost program allow`",
    "No such file": "Restore that file on the device, or point the program to the new one. Run "
    "`roost doctor` there for details",
    "No module named": "Install that module on the device, for the Python that runs the program",
    "Address already in use": "Another process on the device holds the port; find it with "
    "`ss -ltnp`",
    "Connection refused": "The program cannot reach a server; check that the server is "
    "running and that its address has not changed",
    " has no column ": "Restore the column's old name, then run `roost data import FILE --replace` "
    "on that device",
}


def describe_failure(reason: str | None, message: str | None, stderr: str | None = None) -> str:
    """Join a task's failure reason, its message and its last line of stderr, if that is new."""
    printed = (stderr or "").strip().splitlines()[-1:]
    new = (line for line in printed if line not in (message or ""))
    return ": ".join(filter(None, (reason, message, *new)))


def suggest_remedy(reason: str, otherwise: str) -> str:
    """Suggest a remedy for a task failure message.

    Return `otherwise` if the message already includes a remedy or is not recognized.
    """
    if "`roost " in reason:
        return otherwise
    return next((remedy for phrase, remedy in _REMEDIES.items() if phrase in reason), otherwise)
