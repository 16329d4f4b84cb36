"""Setting up from a bare Python: messages, targets, cleaning up."""

from __future__ import annotations

import importlib.util
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from types import ModuleType, SimpleNamespace

import pytest
from roost.site.state_dir import StateDir

ROOT = Path(__file__).parents[2]


@pytest.fixture
def bootstrap(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    """The script as a module, in a folder of its own."""
    shutil.copy(ROOT / "bootstrap.py", tmp_path)
    spec = importlib.util.spec_from_file_location("bootstrap", tmp_path / "bootstrap.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    spec.loader.exec_module(module)
    return module


def test_makefile_and_bootstrap_have_the_same_targets(bootstrap: ModuleType) -> None:
    text = (ROOT / "Makefile").read_text()
    found = re.search(r"^(demo [a-z -]+):\n", text, re.MULTILINE)
    assert found is not None
    assert set(found[1].split()) == set(bootstrap.TARGETS)
    assert all(name in bootstrap.__doc__ for name in bootstrap.TARGETS)


@pytest.mark.parametrize(("words", "code"), [(["help"], 0), ([], 0), (["nope"], 2)])
def test_usage_is_printed_for_help_and_missing_or_unknown_targets(
    words: list[str], code: int
) -> None:
    argv = [sys.executable, "-B", str(ROOT / "bootstrap.py"), *words]
    said = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert said.returncode == code
    assert "train a digit classifier on five proplets" in said.stdout


def test_windows_exits_with_wsl_and_pip_instructions(
    bootstrap: ModuleType, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bootstrap, "os", SimpleNamespace(name="nt"))
    with pytest.raises(SystemExit, match=r"WSL.*`pip install \.`"):
        bootstrap.main()


def test_targets_run_with_bytecode_caching_enabled(
    bootstrap: ModuleType, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Container images disable caching, which doubles the startup time of a process."""
    seen: list[tuple[list[str], str | None]] = []
    name = "PYTHONDONTWRITEBYTECODE"
    monkeypatch.setenv(name, "1")
    note = lambda args: seen.append((args, os.environ.get(name)))  # noqa: E731
    monkeypatch.setitem(bootstrap.TARGETS, "test", note)
    monkeypatch.setattr(sys, "argv", ["bootstrap.py", "test", "-k", "x"])
    bootstrap.main()
    assert seen == [(["-k", "x"], None)]


def test_missing_ensurepip_names_the_apt_package_and_removes_the_partial_venv(
    bootstrap: ModuleType, monkeypatch: pytest.MonkeyPatch
) -> None:
    said = (
        b"The virtual environment was not created successfully because ensurepip is not available"
    )

    def run(*_: object, **__: object) -> subprocess.CompletedProcess[bytes]:
        bootstrap.VENV.mkdir()
        return subprocess.CompletedProcess([], 1, said)

    monkeypatch.setattr(bootstrap.subprocess, "run", run)
    package = f"python{sys.version_info[0]}.{sys.version_info[1]}-venv"
    with pytest.raises(SystemExit, match=rf"apt-get install {re.escape(package)}"):
        bootstrap.make_venv()
    assert not bootstrap.VENV.exists()


def test_other_venv_failure_shows_the_original_error(
    bootstrap: ModuleType, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: every pip failure was blamed on a missing package."""
    said = b"Error: Command '['python3', '-m', 'ensurepip']' returned non-zero exit status 1."
    ended = subprocess.CompletedProcess([], 1, said)
    monkeypatch.setattr(bootstrap.subprocess, "run", lambda *_, **__: ended)
    with pytest.raises(SystemExit, match=r"venv failed:\nError: Command .*ensurepip"):
        bootstrap.make_venv()


def test_old_python_without_uv_exits_with_the_required_version(
    bootstrap: ModuleType, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bootstrap.shutil, "which", lambda _name: None)
    monkeypatch.setattr(bootstrap.sys, "version_info", (3, 9, 2))
    with pytest.raises(SystemExit, match=r"needs Python 3\.11 or newer and this is 3\.9"):
        bootstrap.find_uv()


@pytest.mark.parametrize("machine", ["armv7l", "armv6l"])
@pytest.mark.parametrize("target", ["join", "up", "demo", "test"])
def test_architecture_without_wasmtime_is_rejected_before_installing(
    bootstrap: ModuleType, monkeypatch: pytest.MonkeyPatch, machine: str, target: str
) -> None:
    monkeypatch.setattr(bootstrap.platform, "machine", lambda: machine)
    for work in ("find_uv", "run", "exec_roost"):
        monkeypatch.setattr(bootstrap, work, lambda *_: pytest.fail("nothing may be installed"))
    with pytest.raises(SystemExit, match=rf"no Wasmtime for {machine}: .* 64-bit"):
        getattr(bootstrap, target)(["roost-join://h:1/x"])


def test_32_bit_userland_on_a_64_bit_kernel_is_rejected(
    bootstrap: ModuleType, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On a Pi 4 or 5, 32-bit Raspberry Pi OS reports aarch64."""
    monkeypatch.setattr(bootstrap.platform, "machine", lambda: "aarch64")
    monkeypatch.setattr(bootstrap.sys, "maxsize", 2**31 - 1)
    with pytest.raises(SystemExit, match=r"no Wasmtime for a 32-bit system.* 64-bit"):
        bootstrap.sync()


def test_musl_system_is_rejected_unless_cargo_is_installed(
    bootstrap: ModuleType, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Cargo can build the dependencies that have no musl wheels."""
    found = {"cargo": None}
    monkeypatch.setattr(
        bootstrap.sysconfig, "get_config_var", lambda _n: "cpython-311-x86_64-linux-musl"
    )
    monkeypatch.setattr(bootstrap.shutil, "which", found.get)
    with pytest.raises(SystemExit, match=r"musl, as Alpine does.* glibc"):
        bootstrap.sync()
    found["cargo"] = "/usr/bin/cargo"
    bootstrap.check_platform()


@pytest.mark.parametrize(
    ("said", "recent"),
    [("uv 0.13.9 (x86_64)", True), ("uv 0.9.8", True), ("uv 0.9.7", False), ("nonsense", False)],
)
def test_only_a_recent_uv_is_accepted(
    bootstrap: ModuleType, tmp_path: Path, said: str, recent: bool
) -> None:
    """Older versions cannot read the workspace, so pip installs uv into .venv."""
    uv = tmp_path / "uv"
    uv.write_text(f"#!/bin/sh\necho '{said}'\n")
    uv.chmod(0o755)
    assert bootstrap.is_recent_uv(uv) is recent
    assert not bootstrap.is_recent_uv(tmp_path / "none")


def test_the_first_setup_ignores_the_python_version_file(bootstrap, monkeypatch):
    """Otherwise, a uv on PATH would download the Python that developers use."""
    commands = []
    monkeypatch.setattr(bootstrap, "find_uv", lambda: "uv")
    monkeypatch.setattr(bootstrap, "run", lambda *argv: commands.append(argv))
    monkeypatch.setenv("UV_PROJECT_ENVIRONMENT", "")  # `sync` sets it.
    bootstrap.sync()
    chosen = [argv[argv.index("--python") + 1] for argv in commands]
    assert chosen == [sys.executable, bootstrap.BIN / "python"]


def test_clean_removes_only_generated_files(bootstrap: ModuleType, tmp_path: Path) -> None:
    written = [
        ".venv/bin/python",
        ".roost/roost.json",
        "cli/src/__pycache__/x.pyc",
        ".mypy_cache/a",
        "tests/.pytest_cache/b",
        ".hypothesis/c",
        ".coverage",
    ]
    kept = [".git/__pycache__/x", "cli/build/keep", "manager/src/a.py", "uv.lock", ".gitignore"]
    for name in written + kept:
        file = tmp_path / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text("")
    bootstrap.clean([])
    left = {str(f.relative_to(tmp_path)) for f in tmp_path.rglob("*") if f.is_file()}
    assert left == {*kept, "bootstrap.py"}


def test_clean_is_refused_while_roost_is_running(bootstrap: ModuleType, tmp_path: Path) -> None:
    """The processes would keep running without their files and hold the port."""
    state = StateDir.at(tmp_path / ".roost")
    with state.locked(), pytest.raises(SystemExit, match=rf"pid {os.getpid()}\).*Ctrl-C"):
        bootstrap.clean([])
    assert state.root.exists()
    bootstrap.clean([])
    assert not state.root.exists()


def test_generated_files_are_ignored_by_git(bootstrap: ModuleType) -> None:
    names = bootstrap.WRITTEN_HERE | bootstrap.WRITTEN_ANYWHERE
    paths = [f"{name}/x" for name in sorted(names)]
    argv = ["git", "check-ignore", *paths]
    found = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=False)
    assert sorted(found.stdout.split()) == sorted(paths)


@pytest.mark.parametrize(
    ("build", "is_reachable", "expected"),
    [(None, True, ["cpu"]), (None, False, ["cpu", "torch"]), ("pypi", True, ["torch"])],
)
def test_pytorch_comes_from_the_cpu_index_if_possible(
    bootstrap, monkeypatch, build, is_reachable, expected
):
    commands = []

    def call(argv, **_options):
        commands.append(argv)
        return int("--torch-backend" in argv and not is_reachable)

    monkeypatch.setattr(
        bootstrap, "os", SimpleNamespace(environ={"TORCH_BUILD": build} if build else {})
    )
    monkeypatch.setattr(bootstrap, "subprocess", SimpleNamespace(call=call))
    monkeypatch.setattr(bootstrap, "find_uv", lambda: "uv")
    bootstrap.install_torch("python", "torch")
    assert [argv[-1] for argv in commands if "install" in argv] == expected
