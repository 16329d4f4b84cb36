"""Windows file and terminal behavior, most of which the platform emulation cannot reproduce."""

import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
import structlog
from roost.chassis import files, logs
from roost.proplet.guest import untrusted_dirs

from tests.support.platforms import linux_only

WINDOWS = SimpleNamespace(platform="win32")
#: The digest of `how` ends with Ctrl-Z, as one in 256 does.
DONE_ONCE = """
import hashlib, itertools, pathlib, sys
from roost.proplet.adapters.secure_sum.replay_guard import ReplayGuard

numbers = map(b"%d".__mod__, itertools.count())
for how in numbers:
    if hashlib.sha256(how).digest()[-1] == 0x1A:
        break
once = ReplayGuard(pathlib.Path(sys.argv[1]))
assert once.claim("first", how) and once.claim("second", how)
assert once.file.stat().st_size == 128, once.file.stat().st_size
assert once.claim("first", how) and not once.claim("first", b"otherwise")
"""
ALLOWED = """
import pathlib, sys
from roost.proplet.runtimes.program.allowlist import ProgramFiles

allowed = ProgramFiles([pathlib.Path(sys.argv[1])]).current()
assert "count" in allowed.entries, allowed
"""


def _on_windows(code: str, file: Path) -> None:
    played = [sys.executable, "-m", "tests.support.platform_emulation", "win32", "-c", code, file]
    subprocess.run(played, cwd=Path(__file__).parents[2], check=True)


@linux_only
def test_a_file_keeps_its_last_byte(tmp_path: Path) -> None:
    """Losing the byte would corrupt outputs and the record of used keys."""
    _on_windows(DONE_ONCE, tmp_path / "once")


@linux_only
def test_programs_file_mode_is_not_checked(tmp_path: Path) -> None:
    """Windows reports every file as world-writable."""
    file = tmp_path / "programs.toml"
    file.write_text("[program.count]\ncommand = ['/bin/true']\nfolder = '/'\n")
    _on_windows(ALLOWED, file)


def test_removing_a_junction_keeps_its_target(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A junction looks like a folder but points to the owner's data."""
    junction, data = tmp_path / "run/data/ward", tmp_path / "ward"
    junction.mkdir(parents=True)
    (junction / "patients.csv").touch()

    def lstat(path: str) -> SimpleNamespace:
        return SimpleNamespace(st_reparse_tag=0xA0000003 if Path(path).name == "ward" else 0)

    def unlink(path: str) -> None:
        assert Path(path).name == "ward", "the owner's data was deleted"
        Path(path).rename(data)

    theirs = SimpleNamespace(**{**vars(os), "lstat": lstat, "unlink": unlink})
    monkeypatch.setattr(untrusted_dirs, "os", theirs)
    monkeypatch.setattr(untrusted_dirs, "sys", WINDOWS)
    untrusted_dirs.remove_tree(tmp_path / "run")
    assert sorted(tmp_path.rglob("*")) == [data, data / "patients.csv"]


def test_safe_filename_is_unique_valid_and_idempotent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(files, "sys", WINDOWS)
    ids = ["a", "A", "a.", "r-1:pc", "R-1:pc", "aux", "NUL", "com1.x", ":".join(["x" * 64] * 4)]
    names = [files.safe_filename(each) for each in ids]
    assert len({name.lower().rstrip(".") for name in names}) == len(ids)
    assert [name for name in names if not name.startswith("_")] == ["a", "r-1+pc"]
    assert [files.safe_filename(name) for name in names] == names


def test_terminal_logging_does_not_require_colorama(monkeypatch: pytest.MonkeyPatch) -> None:
    """On Windows, structlog raises if colors are enabled without colorama."""
    terminal = SimpleNamespace(isatty=lambda: True, write=sys.stderr.write, flush=lambda: None)
    monkeypatch.setattr(logs, "sys", SimpleNamespace(platform="win32", stderr=terminal))
    asked: list[bool] = []
    monkeypatch.setattr(structlog.dev, "ConsoleRenderer", lambda **how: asked.append(how["colors"]))
    monkeypatch.setattr(structlog, "configure", lambda **_how: None)
    monkeypatch.setattr(logs, "set_level", lambda _level: None)
    logs.configure("test", "info", "console")
    assert asked == [False]
