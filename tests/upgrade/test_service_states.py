"""The recorded state of services, and HTTP grants, stay in effect.

``python -m tests.upgrade.test_service_states 1`` records both.
"""

import json
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from roost.proplet.guest import ModuleCache
from roost.site.device.http_grants import list_http_grants, set_http_grant

from tests.proplet import guests
from tests.proplet.adapters.test_service_state import _Device

FOLDER = Path(__file__).parent / "service_states"
DIGEST = "sha256:" + "ab" * 32


def record(root):
    _Device(root, ModuleCache(root / "modules")).run("s", guests.counts_in_keep(5))
    set_http_grant(root / "state/programs.toml", DIGEST, is_granted=True)
    files = sorted(path for path in root.glob("state/**/[!.]*") if path.is_file())
    return {str(path.relative_to(root)): path.read_text() for path in files}


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def test_next_version_continues_the_recorded_state(path, tmp_path):
    for name, text in json.loads(path.read_text()).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    device = _Device(tmp_path, ModuleCache(tmp_path / "modules"))
    device.run("s", guests.counts_in_keep(5) + b"\0\2\1a")
    assert device.files("x") == ["xx"]
    assert list_http_grants(tmp_path / "state/programs.toml") == [DIGEST]


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    with TemporaryDirectory() as folder:
        text = json.dumps(record(Path(folder)), indent=1)
    (FOLDER / f"{sys.argv[1]}.json").write_text(text + "\n")
