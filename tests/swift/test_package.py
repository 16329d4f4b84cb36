"""The Swift package as an app gets it, and what its C may reach."""

import re
import subprocess
from pathlib import Path

from scripts import swift_build
from scripts.swift_build import ROOT, with_swift

from .symbols import NOISE_ONLY, foreign_symbols
from .world import WITH_SWIFT

pytestmark = WITH_SWIFT
PACKAGE = ROOT / "ios-bridge" / "swift"
MANIFEST = """// swift-tools-version: 6.0
import PackageDescription

let package = Package(name: "App", platforms: [.macOS(.v13)],
{})
"""


def test_app_with_the_guide_code_builds_against_the_repository_url(tmp_path: Path) -> None:
    """The build uses the committed files in Swift 6 mode."""
    page = (ROOT / "docs/guides/devices/swift.md").read_text()
    lines, *blocks = re.findall(r"```swift\n(.*?)```", page, re.DOTALL)
    address, sources = tmp_path / "roost", tmp_path / "app" / "Sources" / "App"
    # Swift's chroot cannot see objects that this checkout borrows from another repository.
    subprocess.run(["git", "clone", "--quiet", "--dissociate", ROOT, address], check=True)
    subprocess.run(["git", "checkout", "--quiet", "-B", "main"], cwd=address, check=True)
    sources.mkdir(parents=True)
    manifest = MANIFEST.format(lines.replace("URL", address.as_uri()))
    (tmp_path / "app" / "Package.swift").write_text(manifest)
    for number, text in enumerate(blocks):
        (sources / f"Part{number}.swift").write_text(text)
    assert len(blocks) == 3
    build = with_swift("swift", "build", "--jobs", 2, "--package-path", tmp_path / "app")
    subprocess.run(build, check=True)


def test_example_app_has_no_syntax_errors() -> None:
    """Without Apple's frameworks, the views cannot be type-checked."""
    subprocess.run(with_swift("swiftc", "-parse", *PACKAGE.glob("Example/*.swift")), check=True)


def test_c_objects_have_no_unexpected_global_symbols() -> None:
    """Names must not clash with the app's; exit, allocation and files go through CRoost."""
    built = swift_build.COMMAND.parent
    objects = [*built.glob("CRoostTraining.build/generated/*.o"), built / "CRoost.build/masks.c.o"]
    listed = subprocess.check_output(swift_build.with_swift("nm", "-gj", *objects), text=True)
    assert foreign_symbols(listed) == NOISE_ONLY
