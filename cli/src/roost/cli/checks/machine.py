"""This machine: what is installed, and how much there is of everything."""

import os
import platform
import resource
import shutil
import sys
from collections.abc import Iterator
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path

from roost.chassis.version import is_board_package
from roost.cli import success
from roost.cli.broker.embedded import embedded_version
from roost.cli.checks.finding import PROBLEM, WARNING, Finding, fault, ok
from roost.cli.open_files import ENOUGH
from roost.cli.options import Call
from roost.client_wasm import GuestDamagedError, guest_digest
from roost.site.mosquitto import find_mosquitto, mosquitto_version

OLDEST_PYTHON = (3, 11)
WHEELS = ("paho-mqtt", "numpy", "safetensors", "pydantic", "wasmtime")
#: Not installed with `roost-board`.
_SERVER_WHEELS = ("numpy", "safetensors")
_FILES_NEEDED = 1024
_DISK_NEEDED_MB = 500
_MEMORY_NEEDED_MB = 1024
_MB = 1024 * 1024
#: Less than such a part of the memory is too little.
_PART = 25


def installed() -> Iterator[Finding]:
    """Python, the platform, the wheels."""
    python = platform.python_version()
    if sys.version_info < OLDEST_PYTHON:
        cure = "install Python {}.{} or newer".format(*OLDEST_PYTHON)
        yield Finding("python", PROBLEM, f"{python} at {sys.executable} is too old: {cure}")
    else:
        yield ok("python", success.PYTHON, version=python, program=sys.executable)
    system = f"{platform.system()} {platform.machine()}"
    if sys.platform == "linux":
        yield ok("platform", success.PLATFORM, system=system)
    else:
        found = f"{system}: proplets run on Linux; the other services run here"
        yield Finding("platform", WARNING, found)
    unneeded = _SERVER_WHEELS if is_board_package() else ()
    for wheel in (name for name in WHEELS if name not in unneeded):
        try:
            yield ok(f"wheel {wheel}", success.WHEEL, version=version(wheel))
        except PackageNotFoundError:
            cure = f"not installed: `pip install {wheel}`"
            yield Finding(f"wheel {wheel}", PROBLEM, cure)
    try:
        yield ok("guest", success.GUEST, digest=guest_digest())
    except GuestDamagedError as problem:
        yield Finding("guest", PROBLEM, str(problem))


def brokers() -> Iterator[Finding]:
    """The brokers and clients of this machine."""
    program = find_mosquitto()
    embedded = embedded_version()
    without = (
        "`roost up` takes the embedded broker" if embedded else "`roost up` needs --broker URL"
    )
    if program is not None:
        release = mosquitto_version(program)
        yield ok("mosquitto", success.MOSQUITTO, version=release, program=program)
    else:
        cure = f"not installed (`apt-get install mosquitto`): {without}"
        yield Finding("mosquitto", WARNING, cure)
    if embedded is not None:
        yield ok("embedded broker", success.EMBEDDED_BROKER, version=embedded)
    client = shutil.which("mosquitto_pub")
    if client is not None:
        yield ok("mosquitto_pub", success.MOSQUITTO_PUB, program=client)
    else:
        cure = "not installed (`apt-get install mosquitto-clients`); `roost` does without"
        yield Finding("mosquitto_pub", WARNING, cure)


def memory_left(told: Path = Path("/proc/meminfo")) -> Iterator[Finding]:
    """Whether something takes nearly all memory; the kernel ends processes then."""
    try:
        lines = (line.split() for line in told.read_text().splitlines())
    except OSError:
        return
    sizes = {words[0]: int(words[1]) // 1024 for words in lines}
    left, size = sizes.get("MemAvailable:"), sizes.get("MemTotal:", 0)
    if left is not None and left * _PART < size:
        cure = "`ps -eo pid,rss,args --sort=-rss | head` shows what takes it: end that"
        yield fault("memory", "is nearly used up", cure, why=f"{left} of {size} MB are left")


def limits(call: Call) -> Iterator[Finding]:
    """Open files, disk, memory, the broker's port."""
    if sys.platform == "win32":
        raise NotImplementedError
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < _FILES_NEEDED:
        found = f"{hard} at most, and the broker needs one for each client: raise `ulimit -Hn`"
        yield Finding("open files", WARNING, found)
    else:
        yield ok("open files", success.OPEN_FILES, here=soft, up=min(hard, ENOUGH))
    place = next(p for p in (call.state.root, *call.state.root.parents) if p.exists())
    free = shutil.disk_usage(place).free // _MB
    if free < _DISK_NEEDED_MB:
        found = f"only {free} MB free at {place}: make room, or choose another folder with --state"
        yield Finding("disk", PROBLEM, found)
    else:
        yield ok("disk", success.DISK, free=free, place=place)
    if not os.access(place, os.W_OK):
        yield Finding("state folder", PROBLEM, f"{place} cannot be written: choose --state")
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") // _MB
    if memory < _MEMORY_NEEDED_MB:
        yield Finding("memory", WARNING, f"only {memory} MB: run fewer proplets here")
    else:
        yield ok("memory", success.MEMORY, memory=memory, cpus=os.cpu_count())
