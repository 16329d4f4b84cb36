"""Cached features and file parts from an earlier release stay usable.

``python -m tests.upgrade.test_caches 1`` records them. The phone's `download.test.js` reads the
same recordings.
"""

import base64
import json
import sys
import tempfile
from dataclasses import replace
from pathlib import Path

import pytest
from roost.chassis.transfer.stable_parts import assemble, hash_ranges
from roost.ios_bridge.adapters.file_parts import cache_file
from roost.ios_bridge.adapters.file_stores import FileCache
from roost.protocol.phone.messages import PhoneFile
from roost.wire.blob import StablePart

from tests.client_wasm.runner import run
from tests.client_wasm.test_frozen_backbone import JOB

FOLDER = Path(__file__).parent / "caches"
CONTENT = b"0123456789"


def record(folder):
    """Return the guest's cache, and a file in parts as the bridge and the devices store it."""
    run(replace(JOB, cache=folder))
    cache, path, ranges = FileCache(folder / "files", 1000), folder / "model", ((6, 3), (1, 2))
    path.write_bytes(CONTENT)
    stable = StablePart(sha256=hash_ranges(path, ranges), ranges=ranges)
    file = cache_file(cache, "model", path, stable)
    return {
        "features": base64.b64encode((folder / "features").read_bytes()).decode(),
        "file": file.model_dump(mode="json"),
        "stable": cache.find(stable.sha256).read_text(),
        "rest": cache.find(file.parts.rest).read_text(),
    }


@pytest.fixture(params=sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def recorded(request):
    return json.loads(request.param.read_text())


def test_recorded_features_change_no_result(recorded, tmp_path):
    (tmp_path / "features").write_bytes(base64.b64decode(recorded["features"]))
    assert run(replace(JOB, cache=tmp_path)).update == run(JOB).update


def test_recorded_stable_part_is_assembled(recorded, tmp_path):
    file = PhoneFile.model_validate_json(json.dumps(recorded["file"]))
    (tmp_path / "part").write_text(recorded["stable"])
    with (tmp_path / "part").open("rb") as cached:
        pieces = assemble(file.parts.stable, cached, file.size, lambda a, b: [CONTENT[a:b]], 0)
        assert b"".join(pieces) == CONTENT


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as scratch:
        text = json.dumps(record(Path(scratch)), indent=1)
    (FOLDER / f"{sys.argv[1]}.json").write_text(text + "\n")
