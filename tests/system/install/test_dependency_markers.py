"""Requirements exclude the releases that have no wheel for a platform, or no security support.

pip prefers a newer source release to an older wheel, so a resolution with `--only-binary` does
not detect a release without wheels.
"""

import subprocess
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from tests.support.uv import ROOT

PROJECTS = [
    ROOT / "pyproject.toml",
    *ROOT.glob("*/pyproject.toml"),
    *ROOT.glob("libs/*/pyproject.toml"),
]
PROJECTS.append(ROOT / "deploy/board/pyproject.toml")


def allowed_by(package: str, version: str, target: str) -> set[bool]:
    """Return whether each project that needs `package` on `target` accepts `version`."""
    system, machine, python = target.split()
    environment = {"sys_platform": system, "platform_machine": machine, "python_version": python}
    verdicts = set()
    for project in PROJECTS:
        lines = tomllib.loads(project.read_text())["project"].get("dependencies", [])
        specifiers = [
            requirement.specifier
            for requirement in map(Requirement, lines)
            if requirement.name == package
            and (requirement.marker is None or requirement.marker.evaluate(environment))
        ]
        if specifiers:
            verdicts.add(all(version in specifier for specifier in specifiers))
    return verdicts


@pytest.mark.parametrize(
    ("target", "last_wheel", "source_only"),
    [("darwin x86_64 3.12", "48.0.1", "49.0.0"), ("win32 ARM64 3.12", "46.0.3", "46.0.4")],
)
def test_cryptography_is_capped_at_its_last_wheel(
    target: str, last_wheel: str, source_only: str
) -> None:
    """Other platforms keep getting current releases."""
    assert allowed_by("cryptography", last_wheel, target) == {True}
    assert allowed_by("cryptography", source_only, target) == {False}
    assert allowed_by("cryptography", "50.0.2", "darwin arm64 3.12") == {True}


@pytest.mark.parametrize("target", ["linux aarch64 3.11", "win32 AMD64 3.14"])
def test_wasmtime_without_security_support_is_excluded(target: str) -> None:
    """Each major release is supported for two months."""
    assert allowed_by("wasmtime", "50.0.1", target) == {False}


@pytest.mark.parametrize("file", ["deploy/with-settings", "deploy/with-reload"])
def test_checkout_with_autocrlf_keeps_line_feeds(file: str, tmp_path: Path) -> None:
    """Git for Windows would otherwise put a carriage return into each `#!` line."""
    if not (ROOT / ".git").exists():
        pytest.skip("SKIPPED LOUDLY: this is not a Git clone")
    checkout = ["git", "-c", "core.autocrlf=true", "checkout-index", f"--prefix={tmp_path}/", file]
    subprocess.run(checkout, cwd=ROOT, check=True)
    assert b"\r" not in (tmp_path / file).read_bytes()
