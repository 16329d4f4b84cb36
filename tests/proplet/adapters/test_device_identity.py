"""A proplet reports its hardware model and operating system (TASK-157)."""

import platform
import subprocess
import sys
from pathlib import Path

import pytest
from roost.proplet.adapters.device_identity import detect_model, detect_os

from tests.support.platforms import linux_only

TREE = "sys/firmware/devicetree/base/model"
VENDOR, PRODUCT = "sys/class/dmi/id/sys_vendor", "sys/class/dmi/id/product_name"


def write_files(root: Path, files: dict[str, str]) -> Path:
    """Create the files under `root` and return it."""
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return root


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({TREE: "Raspberry Pi 5 Model B Rev 1.0\0"}, "Raspberry Pi 5 Model B Rev 1.0"),
        ({VENDOR: "Dell Inc.\n", PRODUCT: "XPS 13\n"}, "Dell Inc. XPS 13"),
        ({VENDOR: "HP\n", PRODUCT: "HP EliteBook\n"}, "HP EliteBook"),
        ({VENDOR: "Default string\n", PRODUCT: "N100\n"}, "N100"),
        ({VENDOR: "ASUS\n", PRODUCT: "System Product Name\n"}, None),
        ({TREE: "x" * 500}, "x" * 128),
        ({}, None),
    ],
)
@linux_only
def test_linux_model_comes_from_device_tree_or_dmi_without_placeholders(
    files: dict[str, str], expected: str | None, tmp_path: Path
) -> None:
    assert detect_model(write_files(tmp_path, files)) == expected


@linux_only
def test_linux_os_name_comes_from_os_release_or_the_kernel_version(tmp_path: Path) -> None:
    assert detect_os(tmp_path) == f"Linux {platform.release()}"
    write_files(tmp_path, {"usr/lib/os-release": 'ID=debian\nPRETTY_NAME="Debian 13 (trixie)"\n'})
    assert detect_os(tmp_path) == "Debian 13 (trixie)"


@linux_only
def test_macos_and_windows_report_their_versions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(platform, "mac_ver", lambda: ("15.5", ("", "", ""), "arm64"))
    monkeypatch.setattr(platform, "win32_ver", lambda: ("11", "10.0.26100", "SP0", ""))
    monkeypatch.setattr(subprocess, "check_output", lambda *_, **__: "Mac14,2\n")
    monkeypatch.setattr(sys, "platform", "darwin")
    assert (detect_model(), detect_os()) == ("Mac14,2", "macOS 15.5")
    monkeypatch.setattr(sys, "platform", "win32")
    assert detect_os() == "Windows 11 (10.0.26100)"
