"""Build the example guests from C, reproducibly.

    uv run --group guest python examples/build.py
    ... build.py --check               # fail if a committed guest differs from its source

The compiler is the `ziglang` version pinned in the `guest` dependency group. The guests and their
digests (SHA256SUMS) are committed, so using them needs no compiler.
"""

import argparse
import hashlib
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from scripts.guest_build import BuildError, compile_c, pinned_compiler

HERE = Path(__file__).resolve().parent
GUESTS = ("sensor-summary", "word-count")
SUMS = HERE / "SHA256SUMS"
FLAGS = (
    "-target", "wasm32-wasi", "-std=c23", "-Oz", "-s", "-Wall", "-Wextra", "-Werror",
    "-ffp-contract=off", "-fno-sanitize=all",
)  # fmt: skip


def source_digest(name: str) -> str:
    """Return a SHA-256 of a guest's build inputs: source, flags and compiler version."""
    settings = repr((FLAGS, pinned_compiler())).encode()
    return hashlib.sha256(settings + (HERE / name / f"{name}.c").read_bytes()).hexdigest()


def checked_in(name: str) -> Path:
    """Return the path of the committed guest."""
    return HERE / name / f"{name}.wasm"


def main() -> int:
    """Build or check all guests; return the exit code."""
    parser = argparse.ArgumentParser(description="Build the example guests.")
    parser.add_argument("--check", action="store_true", help="compare instead of replacing")
    check = parser.parse_args().check
    try:
        with tempfile.TemporaryDirectory() as folder:
            built = {}
            for name in GUESTS:
                output = Path(folder) / f"{name}.wasm"
                compile_c(HERE / name, (*FLAGS, f"{name}.c"), output)
                built[name] = output.read_bytes()
    except BuildError as error:
        sys.stderr.write(f"{error}\n")
        return 1
    sums = "".join(
        f"{hashlib.sha256(data).hexdigest()}  {name}/{name}.wasm  of {source_digest(name)}\n"
        for name, data in built.items()
    )
    if not check:
        for name, data in built.items():
            checked_in(name).write_bytes(data)
        SUMS.write_text(sums)
        sys.stdout.write(sums)
        return 0
    stale = [name for name, data in built.items() if checked_in(name).read_bytes() != data]
    if stale or SUMS.read_text() != sums:
        sys.stderr.write(f"out of date: {', '.join(stale) or SUMS.name}; run `make guest`\n")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
