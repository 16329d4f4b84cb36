"""The package carries the guest that its C files build."""

from __future__ import annotations

import hashlib
import shutil
from pathlib import Path
from runpy import run_path

import pytest
from roost import client_wasm

ROOT = Path(__file__).resolve().parents[2]


def test_guest_is_a_wasm_module_matching_its_recorded_digest() -> None:
    content = client_wasm.guest_path().read_bytes()
    assert content[:8] == b"\0asm\x01\0\0\0"
    assert client_wasm.guest_digest() == hashlib.sha256(content).hexdigest()
    content = client_wasm.stats_guest_path().read_bytes()
    assert client_wasm.stats_guest_digest() == hashlib.sha256(content).hexdigest()


def test_corrupt_guest_raises_guest_damaged_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    copy = tmp_path / "fl-client.wasm"
    copy.write_bytes(client_wasm.guest_path().read_bytes() + b"\0")
    shutil.copy(client_wasm.guest_path().with_name("fl-client.wasm.sha256"), tmp_path)
    monkeypatch.setattr(client_wasm, "guest_path", lambda: copy)
    with pytest.raises(client_wasm.GuestDamagedError, match="reinstall Roost from its repository"):
        client_wasm.guest_digest()


@pytest.mark.parametrize("name", ["GUEST", "STATS_GUEST"])
def test_the_guest_was_built_from_its_source(name: str) -> None:
    """This compares source digests; `make guest ARGS=--check` rebuilds and compares."""
    guest = run_path(str(ROOT / "client-wasm/build.py"))[name]
    recorded = guest.record.read_text().splitlines()
    assert recorded[1] == f"{guest.source_digest()}  its source", "run `make guest`"
