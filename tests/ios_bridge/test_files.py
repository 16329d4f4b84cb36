"""Files on the bridge's disk: by digest for phones, by attempt from phones."""

import hashlib
import os
from pathlib import Path

import pytest
from roost.ios_bridge.adapters.file_stores import FileCache, UploadStore

WHO = ("phone", "r1:phone", 2)


def put(cache: FileCache, content: bytes) -> str:
    """Put bytes into a cache and return their digest."""
    with cache.temporary() as path:
        path.write_bytes(content)
        sha256, size = cache.add(path)
    assert (sha256, size) == (hashlib.sha256(content).hexdigest(), len(content))
    return sha256


def test_a_file_is_found_by_its_digest(tmp_path: Path) -> None:
    """PHONE-041."""
    cache = FileCache(tmp_path / "files", 1000)
    assert cache.find("0" * 64) is None
    sha256 = put(cache, b"abc")
    found = cache.find(sha256)
    assert found is not None
    assert found.read_bytes() == b"abc"
    assert [path.name for path in cache.folder.iterdir()] == [sha256]


def test_cache_evicts_least_recently_used_files(tmp_path: Path) -> None:
    """The newest file is kept even if it exceeds the limit (PHONE-041)."""
    cache = FileCache(tmp_path / "files", 10)
    old, used = put(cache, b"a" * 4), put(cache, b"b" * 4)
    os.utime(cache.folder / old, (1, 1))
    os.utime(cache.folder / used, (0, 0))
    cache.find(used)
    new = put(cache, b"c" * 4)
    assert {path.name for path in cache.folder.iterdir()} == {used, new}
    huge = put(cache, b"d" * 40)
    assert {path.name for path in cache.folder.iterdir()} == {huge}


def test_sweep_removes_partial_files(tmp_path: Path) -> None:
    cache, handed_in = FileCache(tmp_path / "files", 10), UploadStore(tmp_path / "outputs")
    cache.sweep()
    handed_in.sweep()
    (tmp_path / "files" / "fetch-x").mkdir(parents=True)
    handed_in.folder.mkdir()
    (handed_in.folder / "fetch-y").write_bytes(b"half")
    cache.sweep()
    handed_in.sweep()
    assert list(cache.folder.iterdir()) == []
    assert list(handed_in.folder.iterdir()) == []


def test_uploads_are_stored_atomically(tmp_path: Path) -> None:
    """PHONE-042."""
    handed_in = UploadStore(tmp_path / "outputs")
    with handed_in.temporary_upload_path() as path:
        path.write_bytes(b"half")
    assert list(handed_in.folder.iterdir()) == []
    for content in (b"one", b"two"):
        with handed_in.temporary_upload_path() as path:
            path.write_bytes(content)
            handed_in.put(path, *WHO, "result")
    assert (handed_in.attempt(*WHO) / "result").read_bytes() == b"two"
    assert handed_in.attempts("phone", "r1:phone") == [2]
    assert handed_in.attempts("phone", "other") == []


def test_blob_lists_are_listed_and_attempt_removal_leaves_no_folders(tmp_path: Path) -> None:
    handed_in = UploadStore(tmp_path / "outputs")
    assert list(handed_in.blob_lists()) == []
    with handed_in.temporary_upload_path() as path:
        path.write_bytes(b"content")
        handed_in.put(path, *WHO, "result")
    handed_in.blob_list(*WHO).write_bytes(b"")
    assert list(handed_in.blob_lists()) == [handed_in.blob_list(*WHO)]
    handed_in.remove(*WHO)
    assert list(handed_in.folder.iterdir()) == []


def test_upload_survives_concurrent_removal_of_its_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: the empty folder was removed just before the output was moved in."""
    handed_in, replace = UploadStore(tmp_path / "outputs"), Path.replace
    removed: list[Path] = []

    def late(path: Path, target: Path) -> Path:
        if not removed:
            removed.append(target.parent)
            handed_in.remove(*WHO)
        return replace(path, target)

    monkeypatch.setattr(Path, "replace", late)
    with handed_in.temporary_upload_path() as path:
        path.write_bytes(b"content")
        handed_in.put(path, *WHO, "result")
    assert removed == [handed_in.attempt(*WHO)]
    assert (removed[0] / "result").read_bytes() == b"content"
    handed_in.remove("phone", "another", 1)
    assert handed_in.attempts(*WHO[:2]) == [2]
