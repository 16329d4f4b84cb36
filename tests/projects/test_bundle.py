"""A device refuses invalid archives (PROJ-003) and manifests (PROJ-004)."""

import hashlib
import json
import stat
import zipfile
from pathlib import Path
from typing import Any

import pytest
from roost.projects.bundle import Bundle, read_bundle
from roost.projects.errors import ProjectError
from roost.protocol.task.projects import MAX_BUNDLE_BYTES, MAX_BUNDLE_FILES

PIN = {"name": "alpha", "version": "1", "hashes": ["0" * 64]}


def read(folder: Path, members: dict[Any, Any], method: int = 0, **fields: object) -> Bundle:
    manifest, file = json.dumps({"name": "a", "entry": "main.py", **fields}), folder / "bundle"
    with zipfile.ZipFile(file, "w", method) as archive:
        for name, content in {"manifest.json": manifest, "files/main.py": "", **members}.items():
            archive.writestr(name, content)
    return read_bundle(file, hashlib.sha256(file.read_bytes()).hexdigest())


@pytest.mark.parametrize(
    "name",
    ["../x", "/x", "a/../../x", "..\\x", "C:x", "a//b", "./a", "a\nb", "a\u202eb", "MAIN.py",
     "main.py/x", "__pycache__/x", "x.PYC", "x.so", "roost/train.py", "src/roost.py", "nul.py"],
)  # fmt: skip
def test_unsafe_path_is_refused(tmp_path: Path, name: str) -> None:
    with pytest.raises(ProjectError):
        read(tmp_path, {f"files/{name}": ""})


@pytest.mark.parametrize("source", ["# coding: utf-7\n", "#\r# coding: unicode_escape\r", "PK\0"])
def test_source_that_python_reads_differently_is_refused(tmp_path: Path, source: str) -> None:
    with pytest.raises(ProjectError, match="not UTF-8 text"):
        read(tmp_path, {"files/main.py": source})


def test_link_is_refused(tmp_path: Path) -> None:
    link = zipfile.ZipInfo("files/link")
    link.external_attr = stat.S_IFLNK << 16
    with pytest.raises(ProjectError, match="not a regular"):
        read(tmp_path, {link: ".."})


def test_oversized_archive_is_refused(tmp_path: Path) -> None:
    for method in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
        with pytest.raises(ProjectError, match="16 MiB"):
            read(tmp_path, {"files/big": bytes(MAX_BUNDLE_BYTES)}, method)
    with pytest.raises(ProjectError, match="got 2001 files"):
        read(tmp_path, {f"files/{n}": "" for n in range(MAX_BUNDLE_FILES)})


@pytest.mark.parametrize(
    "fields",
    [
        {"entry": "../main.py"},
        {"index": "file:///x"},
        {"requirements": ["a @ file:///a"]},
        {"pins": [PIN | {"name": "Roost.Train"}]},
        {"pins": [PIN | {"name": "-e"}]},
        {"pins": [PIN | {"version": "1 --no-binary a"}]},
        {"pins": [PIN | {"marker": "os_name == 'a'\n-i x"}]},
        {"pins": [PIN | {"hashes": []}]},
    ],
)
def test_unsafe_manifest_is_refused(tmp_path: Path, fields: dict[str, Any]) -> None:
    assert read(tmp_path, {}, pins=[PIN]).files == {"main.py": b""}
    with pytest.raises(ProjectError):
        read(tmp_path, {}, **fields)


def test_changed_archive_is_refused(tmp_path: Path) -> None:
    read(tmp_path, {})
    with pytest.raises(ProjectError, match="does not match its digest"):
        read_bundle(tmp_path / "bundle", "0" * 64)
