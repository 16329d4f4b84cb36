"""Where the engine lies, which the proplet itself never loads, and whether it can run here."""

import os
import platform
import re
import sys
from contextlib import suppress
from functools import cache
from importlib.metadata import version
from importlib.util import cache_from_source, find_spec
from pathlib import Path
from typing import Final

#: What wasmtime's library needs, whatever the name of its wheel says.
_GLIBC: Final = (2, 28)
_LIBRARIES: Final = {
    "Linux": ("linux", "_libwasmtime.so"),
    "Darwin": ("darwin", "_libwasmtime.dylib"),
    "Windows": ("win32", "_wasmtime.dll"),
}
_MACHINES: Final = {"amd64": "x86_64", "arm64": "aarch64"}


def packages() -> list[str]:
    """Return where this package and wasmtime lie."""
    here = str(Path(__file__).resolve().parents[3])
    return list(dict.fromkeys((here, str(_wasmtime().parent))))


def bytecode_flags(folder: Path) -> list[str]:
    """Return the options of a worker's Python, with which it keeps what it compiles.

    Beside the sources if it may write there. In a folder of its own it compiles all anew, the
    standard library too, which on a new device takes longer than compiling a guest.
    """
    comes_compiled = Path(cache_from_source(platform.__file__)).exists()
    sources = [Path(__file__).parents[1] / "worker"]
    with suppress(RuntimeError):  # programs run without it
        sources.append(_wasmtime())
    if comes_compiled and all(os.access(each, os.W_OK) for each in sources):
        return []
    return ["-X", f"pycache_prefix={folder}"]


@cache
def _wasmtime() -> Path:
    """Return the folder of the package wasmtime, without importing it."""
    spec = find_spec("wasmtime")
    if spec is None or spec.origin is None:
        raise RuntimeError("the package wasmtime is not installed: install roost-proplet again")
    return Path(spec.origin).parent


@cache
def engine_version() -> str:
    """Return the version of the package wasmtime, which is that of the engine in it."""
    return version("wasmtime")


@cache
def engine_library() -> str:
    """Return the path of wasmtime's shared library for this machine.

    Raises:
        RuntimeError: wasmtime has none for it.
    """
    machine = platform.machine().lower()
    system, file = _LIBRARIES.get(platform.system(), _LIBRARIES["Linux"])
    path = _wasmtime() / f"{system}-{_MACHINES.get(machine, machine)}" / file
    if not path.exists():
        raise RuntimeError(f"wasmtime does not run on this machine ({machine}): {path} is missing")
    return str(path)


def why_no_guests() -> str | None:
    """Say why guests cannot run on this system; None: they can."""
    alone = "so it runs programs alone"
    try:
        engine_library()
    except RuntimeError as error:  # such as 32-bit systems, which boards with 64 bits often have
        return f"{error}, {alone}"
    if sys.platform != "linux":
        return None
    said = os.confstr("CS_GNU_LIBC_VERSION") or ""
    found = re.search(r"(\d+)\.(\d+)", said)
    if found is None or tuple(map(int, found.groups())) >= _GLIBC:
        return None
    needed = ".".join(map(str, _GLIBC))
    return f"guests need glibc {needed} or newer, and this system has {said}, {alone}"
