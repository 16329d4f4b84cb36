"""Systems that the engine was not built for, such as Ubuntu 18.04 and those of 32 bits."""

import os
import platform

import pytest
from roost.proplet.__main__ import build_presence, disable_unsupported_guests
from roost.proplet.guest import wasmtime_discovery
from roost.proplet.guest.anonymous_file import open_anonymous_file
from roost.proplet.settings import PropletSettings
from roost.protocol.task.runtimes import PROGRAM, WASM

HERE = platform.machine()


@pytest.mark.parametrize(
    ("machine", "libc", "runs", "lacks"),
    [
        (HERE, "glibc 2.27", PROGRAM, WASM), (HERE, "glibc 2.28", WASM, None),
        (HERE, "glibc 3.0", WASM, None), ("armv7l", "glibc 2.36", PROGRAM, WASM),
    ],
)  # fmt: skip
def test_presence_lists_only_runtimes_that_the_platform_supports(
    monkeypatch: pytest.MonkeyPatch, machine: str, libc: str, runs: str, lacks: str | None
) -> None:
    """Regression: the proplet accepted guests, and every worker exited immediately."""
    if machine != HERE:
        monkeypatch.setattr("platform.machine", lambda: machine)
    monkeypatch.setattr(
        wasmtime_discovery, "engine_library", wasmtime_discovery.engine_library.__wrapped__
    )
    monkeypatch.setattr("os.confstr", lambda _name: libc)
    runtimes = build_presence(
        disable_unsupported_guests(PropletSettings(proplet_id="attic")), "boot"
    ).runtimes
    assert runs in runtimes
    assert lacks not in runtimes


def test_a_job_file_has_no_name_on_a_python_without_memfd_create(monkeypatch):
    monkeypatch.delattr(os, "memfd_create", raising=False)
    with os.fdopen(open_anonymous_file(), "r+b", buffering=0) as file:
        file.write(b"job")
        assert os.pread(file.fileno(), 9, 0) == b"job"
        assert os.fstat(file.fileno()).st_nlink == 0
        assert not os.get_inheritable(file.fileno())
