"""The command line of an owner's wrapper, with the options that a container needs (PROJ-081)."""

from collections.abc import Iterable, Sequence
from pathlib import Path, PurePath
from typing import Final

from roost.proplet.errors import ImageRefusedError

_ENGINES: Final = ("podman", "docker")
_APPTAINER: Final = ("apptainer", "singularity")


def starts_engine(wrapper: Sequence[str]) -> bool:
    """Return whether a wrapper runs Podman or Docker on this host, so that it has no queue."""
    return PurePath(wrapper[0]).name in _ENGINES


def complete_wrapper(
    wrapper: Sequence[str],
    readable: Iterable[Path],
    writable: Iterable[Path],
    *,
    network: bool,
    shared_mb: int,
) -> list[str]:
    """Return a wrapper that passes folders into its container, if it starts one.

    The added options come first, so that the owner's own take precedence.

    Args:
        wrapper: The owner's command prefix.
        readable: The folders that the job reads.
        writable: The folders that it also writes to.
        network: Whether the project may use the network.
        shared_mb: The size of its shared memory, in MiB.

    Raises:
        ImageRefusedError: If a container cannot mount one of the folders.
    """
    modes = {**dict.fromkeys(readable, "ro"), **dict.fromkeys(writable, "rw")}
    if position := _find_options(wrapper, _ENGINES, ("run",)):

        def is_given(*prefixes: str) -> bool:
            return any(word.startswith(prefixes) for word in wrapper[position:])

        options = [
            "--rm",
            "--interactive",
            "--entrypoint=",
            "--user=0",  # The job switches to the owner of its files.
            "--security-opt=label=disable",  # SELinux would otherwise need the data relabeled.
            *([] if network or is_given("--net") else ["--network=none"]),
            *([] if is_given("--ipc", "--shm-size") else [f"--shm-size={shared_mb}m"]),
            *_mount_options("--volume", modes),
        ]
    elif position := _find_options(wrapper, _APPTAINER, ("exec", "run")):
        options = _mount_options("--bind", modes)
    else:
        return list(wrapper)
    return [*wrapper[:position], *options, *wrapper[position:]]


def _find_options(wrapper: Sequence[str], programs: Sequence[str], verbs: Sequence[str]) -> int:
    """Return the index after a program's subcommand, as in `srun podman run`, or 0 for none."""
    has_program = False
    for index, word in enumerate(wrapper):
        if has_program and word in verbs:
            return index + 1
        has_program = has_program or PurePath(word).name in programs
    return 0


def _mount_options(option: str, modes: dict[Path, str]) -> list[str]:
    if unusable := next((path for path in modes if {":", ","} & set(str(path))), None):
        raise ImageRefusedError(
            f"a container cannot mount {unusable}, whose path has a colon or a comma; the "
            "device's owner must rename it"
        )
    outermost_first = sorted(modes, key=lambda path: len(path.parts))
    return [f"{option}={path}:{path}:{modes[path]}" for path in outermost_first]
