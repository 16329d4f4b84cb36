"""Checks for this machine's installed software and resources."""

import os
import platform
import resource
import shutil
import sys
from collections.abc import Iterator
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path

from roost.chassis.compose import is_in_compose_container
from roost.chassis.machine_limits import TARGET_OPEN_FILES
from roost.chassis.version import is_board_package
from roost.client_wasm import GuestDamagedError, guest_digest
from roost.doctor import success_messages
from roost.doctor.finding import PROBLEM, WARNING, Finding, fault_finding, passed_finding
from roost.proplet.machine_probe import SELINUX_ADVICE, probe_machine
from roost.site.broker_config.mosquitto import find_mosquitto, mosquitto_version
from roost.site.context import SiteContext
from roost.site.supervision import is_in_kubernetes_pod

MIN_PYTHON = (3, 11)
WHEELS = ("paho-mqtt", "numpy", "safetensors", "pydantic", "wasmtime")
# Not installed with `roost-board`.
_SERVER_WHEELS = ("numpy", "safetensors")
_FILES_NEEDED = 1024
_DISK_NEEDED_MB = 500
_MEMORY_NEEDED_MB = 1024
_MB = 1024 * 1024
# Memory is low if less than 1/25 of it is available.
_LOW_MEMORY_DIVISOR = 25


def check_installation() -> Iterator[Finding]:
    """Check the Python version, the platform, the dependencies and the default guest."""
    python = platform.python_version()
    if sys.version_info < MIN_PYTHON:
        remedy = "install Python {}.{} or newer".format(*MIN_PYTHON)
        yield Finding("python", PROBLEM, f"{python} at {sys.executable} is too old: {remedy}")
    else:
        yield passed_finding(
            "python", success_messages.PYTHON, version=python, program=sys.executable
        )
    system = f"{platform.system()} {platform.machine()}"
    if sys.platform == "linux":
        yield passed_finding("platform", success_messages.PLATFORM, system=system)
    else:
        message = f"{system}: proplets run on Linux; the other services run here"
        yield Finding("platform", WARNING, message)
    unneeded = _SERVER_WHEELS if is_board_package() else ()
    for wheel in (name for name in WHEELS if name not in unneeded):
        try:
            yield passed_finding(f"wheel {wheel}", success_messages.WHEEL, version=version(wheel))
        except PackageNotFoundError:
            remedy = f"not installed; run `pip install {wheel}`"
            yield Finding(f"wheel {wheel}", PROBLEM, remedy)
    try:
        yield passed_finding("guest", success_messages.GUEST, digest=guest_digest())
    except GuestDamagedError as error:
        yield Finding("guest", PROBLEM, str(error))


def check_machine(state: Path) -> Iterator[Finding]:
    """Report the sandbox, overlays, file modes and SELinux that this user has in a state folder."""
    if is_in_compose_container():
        return
    machine = probe_machine(state)
    if not machine.limitations:
        selinux = machine.selinux or "disabled"
        yield passed_finding("machine", success_messages.MACHINE_FEATURES, selinux=selinux)
    for text in machine.limitations.values():
        yield Finding("machine", WARNING, text)
    if machine.selinux == "enforcing":
        yield Finding("SELinux", WARNING, SELINUX_ADVICE)


def check_mqtt_tools() -> Iterator[Finding]:
    """Report which MQTT brokers and clients are installed."""
    if is_in_compose_container() or is_in_kubernetes_pod():
        return
    program = find_mosquitto()
    if program is not None:
        release = mosquitto_version(program)
        yield passed_finding(
            "mosquitto", success_messages.MOSQUITTO, version=release, program=program
        )
    else:
        remedy = "not installed (`apt-get install mosquitto`): `roost up` uses the embedded broker"
        yield Finding("mosquitto", WARNING, remedy)
    client = shutil.which("mosquitto_pub")
    if client is not None:
        yield passed_finding("mosquitto_pub", success_messages.MOSQUITTO_PUB, program=client)
    else:
        remedy = "not installed (`apt-get install mosquitto-clients`); `roost` does not need it"
        yield Finding("mosquitto_pub", WARNING, remedy)


def check_free_memory(meminfo: Path = Path("/proc/meminfo")) -> Iterator[Finding]:
    """Report nearly exhausted memory, which makes the kernel kill processes."""
    try:
        lines = (line.split() for line in meminfo.read_text().splitlines())
    except OSError:
        return
    sizes = {fields[0]: int(fields[1]) // 1024 for fields in lines}
    available, total = sizes.get("MemAvailable:"), sizes.get("MemTotal:", 0)
    if available is not None and available * _LOW_MEMORY_DIVISOR < total:
        remedy = "Find the process with `ps -eo pid,rss,args --sort=-rss | head` and stop it"
        yield fault_finding(
            "memory", "is nearly exhausted", remedy, why=f"{available} of {total} MB are left"
        )


def check_resource_limits(call: SiteContext) -> Iterator[Finding]:
    """Check the open file limit, disk space, the state folder's permissions and memory."""
    if sys.platform == "win32":
        raise NotImplementedError
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < _FILES_NEEDED:
        message = f"limited to {hard}, and the broker needs one per client; raise `ulimit -Hn`"
        yield Finding("open files", WARNING, message)
    else:
        yield passed_finding(
            "open files", success_messages.OPEN_FILES, here=soft, up=min(hard, TARGET_OPEN_FILES)
        )
    folder = next(p for p in (call.state.root, *call.state.root.parents) if p.exists())
    free = shutil.disk_usage(folder).free // _MB
    if free < _DISK_NEEDED_MB:
        message = f"only {free} MB free at {folder}; free up space, or use another --state"
        yield Finding("disk", PROBLEM, message)
    else:
        yield passed_finding("disk", success_messages.DISK, free=free, place=folder)
    if not os.access(folder, os.W_OK) and not is_in_compose_container():
        yield Finding("state folder", PROBLEM, f"{folder} is not writable; use another --state")
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") // _MB
    if memory < _MEMORY_NEEDED_MB:
        yield Finding("memory", WARNING, f"only {memory} MB: run fewer proplets here")
    else:
        yield passed_finding("memory", success_messages.MEMORY, memory=memory, cpus=os.cpu_count())
