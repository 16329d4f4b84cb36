"""The files and settings that an iOS app needs to pair and to pass App Store validation."""

import json
import plistlib
import re
import struct

from scripts import swift_sources
from tests.architecture.task_side import ROOT

PACKAGE = ROOT / "ios-bridge" / "swift"
EXAMPLE = PACKAGE / "Example"
GUIDE = (ROOT / "docs/guides/devices/swift.md").read_text("utf-8")
#: Apple's required-reason APIs, by category.
REQUIRED_REASON_APIS = {
    "FileTimestamp": r"(?:[mM]odification|[cC]reation)Date|\b[fl]?stat(?:at)?\(|getattrlist",
    "SystemBootTime": r"systemUptime|mach_absolute_time",
    "DiskSpace": r"volume\w+Capacity|\.system(?:Free)?Size|\bf?statv?fs\(",
    "ActiveKeyboards": r"activeInputModes",
    "UserDefaults": r"UserDefaults|@AppStorage",
}


def test_guide_lists_the_info_plist_keys_of_the_example() -> None:
    (block,) = re.findall(r"```xml\n(.*?)```", GUIDE, re.DOTALL)
    listed = plistlib.loads(f"<plist><dict>{block}</dict></plist>".encode())
    example = plistlib.loads((EXAMPLE / "Info.plist").read_bytes())
    assert example.pop("NSCameraUsageDescription")
    assert "`NSCameraUsageDescription`" in GUIDE
    assert listed == example


def test_privacy_manifest_declares_exactly_the_apis_in_use() -> None:
    folders = (PACKAGE / "Sources", EXAMPLE, swift_sources.GUEST, ROOT / "libs/tasks/masks")
    files = (path for folder in folders for path in folder.rglob("*"))
    code = "".join(path.read_text("utf-8") for path in files if path.suffix in (".swift", ".c"))
    used = {name for name, pattern in REQUIRED_REASON_APIS.items() if re.search(pattern, code)}
    manifest = plistlib.loads((EXAMPLE / "PrivacyInfo.xcprivacy").read_bytes())
    entries = manifest["NSPrivacyAccessedAPITypes"]
    declared = {entry["NSPrivacyAccessedAPIType"] for entry in entries}
    assert declared == {f"NSPrivacyAccessedAPICategory{name}" for name in used}
    for entry in entries:
        (reason,) = entry["NSPrivacyAccessedAPITypeReasons"]
        assert f"`{reason}`" in GUIDE


def test_icon_is_an_opaque_png_of_1024_pixels() -> None:
    """The App Store rejects an icon with an alpha channel."""
    folder = EXAMPLE / "Assets.xcassets/AppIcon.appiconset"
    (image,) = json.loads((folder / "Contents.json").read_bytes())["images"]
    png = (folder / image["filename"]).read_bytes()
    rgb = 2
    assert struct.unpack(">IIxB", png[16:26]) == (1024, 1024, rgb)


def test_project_bundles_the_icon_and_the_privacy_manifest() -> None:
    project = (EXAMPLE / "RoostExample.xcodeproj/project.pbxproj").read_text("utf-8")
    resources = dict(re.findall(r"(\w{24}) /\* (\S+) in Resources", project))
    assert set(resources.values()) == {"Assets.xcassets", "PrivacyInfo.xcprivacy"}
    ((phase, files),) = re.findall(r"(\w{24}) /\* Resources [^}]*files = \((.*), \)", project)
    assert files.split(", ") == list(resources)
    assert re.search(rf"buildPhases = .*{phase}", project)
    assert project.count("ASSETCATALOG_COMPILER_APPICON_NAME = AppIcon;") == 2  # Debug and Release
