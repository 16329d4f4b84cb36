"""Builds of the graph engine, shared by the tests in this directory."""

import shutil

import pytest

from scripts.graph_driver import WasmDriver, build_sanitized


@pytest.fixture(scope="session")
def engine():
    pytest.importorskip("ziglang", reason="SKIPPED LOUDLY: `make guest` installs the compiler")
    return WasmDriver()


@pytest.fixture(scope="session")
def sanitized(tmp_path_factory):
    if shutil.which("gcc") is None:
        pytest.skip("SKIPPED LOUDLY: the sanitizers need gcc")
    program = tmp_path_factory.mktemp("sanitized") / "driver"
    build_sanitized(program)
    return program
