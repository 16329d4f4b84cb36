"""Set Roost's version: ``python scripts/set_version.py 1.2.3``.

The Python distributions read it from `roost.chassis.version`. The other files hold a copy.
"""

import argparse
import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
NUMBER = r"\d+\.\d+\.\d+"
LOCATIONS = {
    "libs/chassis/src/roost/chassis/version.py": r'\nVERSION = "',
    "deploy/helm/Chart.yaml": r"\n(?:version|appVersion): ",
    "web/package.json": r'"roost-pages",\s+"version": "',
    "web/package-lock.json": r'"roost-pages",\s+"version": "',
    "web/client/package.json": r'"roost-web-client",\s+"version": "',
    "ios-bridge/swift/Sources/RoostPhone/Command.swift": r'app: "roost-phone ',
    "docs/guides/operations/kubernetes.md": r"registry\.example/roost:",
    "README.md": r"This is version ",
}
"""For each file, a pattern for the text that precedes the version."""
WINDOW = "libs/protocol/src/roost/wire/releases.py"
"""The file with the two supported series. A new series displaces the older one."""


def set_version(root: Path, version: str) -> None:
    """Write `version` to every location below `root`."""
    for name, prefix in LOCATIONS.items():
        file = root / name
        text = re.sub(f"({prefix}){NUMBER}", rf"\g<1>{version}", file.read_text(encoding="utf-8"))
        file.write_text(text, encoding="utf-8", newline="\n")
    series, file = version.rpartition(".")[0], root / WINDOW
    window = rf'(SUPPORTED_RELEASES: Final = )\("[\d.]+", ("(?!{re.escape(series)}")[\d.]+")\)'
    text = re.sub(window, rf'\1(\2, "{series}")', file.read_text(encoding="utf-8"))
    file.write_text(text, encoding="utf-8", newline="\n")


def main() -> None:
    """Set the version that the command line specifies."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("version")
    version = parser.parse_args().version
    if not re.fullmatch(NUMBER, version):
        parser.error(f"the version must have the form 1.2.3, got {version!r}")
    set_version(ROOT, version)
    parser.exit(
        message="Now add a section to CHANGELOG.md, run `python -m specs.generate`, and run "
        "`npm run build` in web/.\n"
    )


if __name__ == "__main__":
    main()
