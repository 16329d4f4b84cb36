"""Runs uv, for tests that install Roost into a separate environment."""

import os
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest

from tests.support.shared_builds import build_once
from tests.support.waiting import DEADLINE_S

ROOT = Path(__file__).parents[2]


def find_uv() -> str:
    """Return uv: next to the running interpreter, or on PATH."""
    beside = os.pathsep.join([str(Path(sys.executable).parent), os.environ.get("PATH", "")])
    found = shutil.which("uv", path=beside)
    if found is None:
        pytest.skip("SKIPPED LOUDLY: uv is neither next to python nor on PATH")
    return found


def uv(arguments: Sequence[object], settings: Mapping[str, str] | None = None) -> None:
    """Run uv in the clone, from its cache alone if that suffices."""
    variables = {
        name: value for name, value in os.environ.items() if name not in ("VIRTUAL_ENV", "UV")
    } | dict(settings or {})
    words = [str(each) for each in arguments]
    told = ""
    for offline in (("--offline",), ()):
        ended = subprocess.run(
            [find_uv(), *words, *offline], cwd=ROOT, env=variables, timeout=4 * DEADLINE_S,
            capture_output=True, text=True, check=False,
        )  # fmt: skip
        if ended.returncode == 0:
            return
        told += ended.stderr
    raise AssertionError(told)


def built_wheel() -> Path:
    """Return Roost's wheel, which is built from the repository's root once per run."""
    folder = build_once("wheel", lambda out: uv(["build", "--wheel", "--out-dir", out, ROOT]))
    [wheel] = folder.glob("roost-*.whl")
    return wheel
