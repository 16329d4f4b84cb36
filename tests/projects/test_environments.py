"""Installing a project's dependencies with uv, from a loopback index."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.projects.conftest import Device
from tests.support.cli import Roost
from tests.support.package_index import PackageIndex, serve_index, write_files

pytestmark = pytest.mark.system


def evaluate(device: Device, digest: str, code: str) -> str:
    python = device.store.entries()[digest].command[0]
    return subprocess.check_output([python, "-c", code], text=True).strip()


def test_pins_are_installed_once_for_this_platform(
    roost: Roost, device: Device, index: PackageIndex
) -> None:
    """PROJ-020, PROJ-022."""
    marker = device.root / "executed"
    requires = [
        "beta",
        "windows; sys_platform == 'win32'",
        "future; python_version >= '3.99'",
        "roost",
    ]
    index.add("alpha", requires=requires, files={"a.pth": f"import os; open({str(marker)!r}, 'w')"})
    index.add("beta")
    index.add("future")
    index.add("windows", tag="py3-none-win_amd64")
    settings = f"[tool.uv.pip]\nextra-index-url = ['{index.url}/other']"
    write_files(device.root, {"pyproject.toml": settings})  # also around the proplet's folders
    first = device.send({"requirements.txt": "alpha", "pyproject.toml": settings})
    review = roost("program", "review").out
    assert "author pinned windows==1.0" in review
    assert "author pinned future==1.0" in review
    assert re.findall(r"installs (\w+)", review) == ["alpha", "beta"]
    index.add("beta", "2.0")
    index.requests.clear()
    assert "ready on clinic" in roost("program", "approve").out
    assert {path.split("/")[1] for path in index.requests} == {"alpha", "beta"}
    assert not marker.exists()
    assert evaluate(device, first, "import beta; print(beta.VERSION)") == "1.0"
    index.requests.clear()
    second = device.send({"main.py": ""})
    assert roost("program", "approve", second).code == 0
    assert index.requests == []
    assert len({entry.folder for entry in device.store.entries().values()}) == 1


def test_failure_names_the_package_and_retains_the_last_version(
    roost: Roost, device: Device, index: PackageIndex
) -> None:
    """PROJ-023."""
    index.add("alpha")
    index.add("beta")
    roost("program", "approve", first := device.send({"requirements.txt": "alpha"}))
    second = device.send({"requirements.txt": "alpha\nbeta"})
    index.add("beta", files={"replaced.py": ""})
    failed = roost("program", "approve", second)
    assert failed.code == 1
    assert all(text in failed.err for text in ("on clinic", "beta==1.0", "Hash mismatch"))
    assert list(device.store.entries()) == [first]
    assert evaluate(device, first, "import alpha; print(alpha.VERSION)") == "1.0"
    index.add("beta")
    assert device.state(device.send({})) == "failed"  # Its owner has not seen a plan yet.
    assert "installs beta==1.0" in roost("program", "approve", second).err
    assert device.state(second) == "ready"


def test_existing_environment_gains_only_what_it_lacks(
    roost: Roost, device: Device, index: PackageIndex
) -> None:
    """PROJ-021."""
    existing = device.root / "my env"
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", existing], check=True)
    packages = write_files(
        next(existing.glob("lib/*/site-packages")),
        {"big.py": "VERSION = 'own'", "big-2.dist-info/METADATA": "Name: big\nVersion: 2+cpu"},
    )
    index.add("big", "3.0", requires=["cuda"])
    index.add("alpha", requires=["beta; extra == 'more'", "big"])
    index.add("beta")
    index.add("cuda")
    digest = device.send({"requirements.txt": "big>=2\nalpha[more]"})
    index.requests.clear()
    assert "lacks alpha;" in roost("program", "approve", digest, "--python", existing).err
    assert index.requests == []
    assert roost("program", "approve", digest, "--add-missing").code == 0
    assert roost("program", "approve", edited := device.send({"main.py": ""})).code == 0
    assert {path.split("/")[1] for path in index.requests} == {"alpha", "beta"}
    assert evaluate(device, edited, "import alpha, beta, big; print(big.VERSION)") == "own"
    assert not (packages / "alpha.py").exists()
    newer = device.send({"requirements.txt": "big>=3"})
    assert "big>=3 (it has 2+cpu)" in roost("program", "approve", newer, "--python", existing).err


def test_environments_stay_within_their_limit(
    roost: Roost, device: Device, index: PackageIndex
) -> None:
    device.installer.max_mb = 1
    for name in ("alpha", "beta"):
        index.add(name, files={"table.txt": name[0] * 700_000})
    roost("program", "approve", first := device.send({"requirements.txt": "alpha"}))
    old = Path(device.store.entries()[first].folder)
    second = device.send({"requirements.txt": "beta"})
    assert "ROOST_ENVIRONMENTS_MB" in roost("program", "approve", second).err
    assert list(old.parent.glob("env-*")) == [old]
    roost("program", "remove", first)
    assert roost("program", "approve", second).code == 0
    assert not old.exists()


def test_installer_uses_the_owners_index_and_proxy(
    roost: Roost, device: Device, index: PackageIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    index.add("alpha")
    digest = device.send({"requirements.txt": "alpha"})
    with serve_index(device.root / "empty") as mirror:
        for name in ("no_proxy", "http_proxy"):
            monkeypatch.delenv(name, raising=False)
        monkeypatch.setenv("HTTP_PROXY", index.url)
        monkeypatch.setenv("NO_PROXY", "127.0.0.1")
        assert "alpha" in roost("program", "approve", digest, "--index", mirror.url).err
        assert "/alpha/" in mirror.requests
        monkeypatch.delenv("NO_PROXY")
        assert roost("program", "approve", digest).code == 0
        assert f"{mirror.url}/alpha/" in index.requests


def test_unsupported_python_is_reported(roost: Roost, device: Device) -> None:
    digest = device.send({"pyproject.toml": "project.requires-python = '>=3.29'"})
    assert "needs Python >=3.29" in roost("program", "approve", digest).err
