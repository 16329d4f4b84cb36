"""Programs that a device's owner allows, for tests."""

import json
import os
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
from roost.proplet.runtimes.interface import RunRequest
from roost.proplet.runtimes.program.allowlist import ProgramFiles
from roost.proplet.runtimes.program.config import ProgramEntry
from roost.proplet.runtimes.program.runtime import Program, ProgramRuntime
from roost.proplet.runtimes.program.sandbox import find_bubblewrap
from roost.proplet.runtimes.program.warm_pool import WarmPool
from roost.protocol.task.request import Limits

PYTHON = [sys.executable, "-I", "-S", "-c"]
PREFIXES = sorted({sys.prefix, sys.base_prefix, str(Path(sys.executable).resolve().parents[1])})

sandboxed = pytest.mark.skipif(find_bubblewrap() is None, reason="bubblewrap does not work here")


def user_for_entry() -> dict[str, str]:
    """Return the user that an entry needs: without a sandbox, only root enters root's folders."""
    return {"user": "root"} if os.geteuid() == 0 and find_bubblewrap() is None else {}


def entry(folder: Path, command: list[str], **more: Any) -> ProgramEntry:
    """Return an allowlist entry that runs in a folder of that name."""
    (folder / "work").mkdir(exist_ok=True)
    said = {"command": command, "folder": str(folder / "work"), "read": PREFIXES}
    return ProgramEntry.model_validate_json(json.dumps({**said, **user_for_entry(), **more}))


def allow(folder: Path, **entries: ProgramEntry) -> Path:
    """Write the owner's file, in JSON's strings and lists, which are TOML's, too."""
    lines = []
    for name, each in entries.items():
        lines.append(f"[program.{name}]")
        for field, value in each.model_dump(mode="json", exclude_defaults=True).items():
            if isinstance(value, Mapping):
                lines += [f"{field}.{key} = {json.dumps(text)}" for key, text in value.items()]
            else:
                lines.append(f"{field} = {json.dumps(value)}")
    file = folder / "programs.toml"
    file.write_text("\n".join(lines))
    return file


def runtime(folder: Path, *, most: int = 2) -> ProgramRuntime:
    """Return the runtime of what is allowed in a folder."""
    return ProgramRuntime(
        ProgramFiles([folder / "own.toml", folder / "programs.toml"]),
        folder=folder / "state/programs",
        hidden=(folder / "state",),
        bytecode=folder / "bytecode",
        warm_pool=WarmPool(most),
    )


def allowed_program(folder: Path, command: list[str], **more: Any) -> Program:
    """Allow a command as ``x`` and return it."""
    allow(folder, x=entry(folder, command, **more))
    return runtime(folder).find("program:x", 1.0)


def run_request(folder: Path, *, wall_s: float = 60.0, **more: Any) -> RunRequest:
    """Return an attempt with an input ``x`` that holds ``content``."""
    inputs = folder / "in"
    inputs.mkdir(exist_ok=True)
    (inputs / "x").write_text("content")
    fields = {"task_id": "t:1", "attempt": 2, "args": (), "env": {}, "mounts": {}, **more}
    limits = Limits(**fields.pop("limits", {}))
    return RunRequest(
        inputs=inputs, out=folder / "out", stdout=folder / "stdout", limits=limits, wall_s=wall_s,
        **fields,
    )  # fmt: skip
