"""Build masks.wasm, the masking kernel for secure sums, reproducibly.

    uv run --group guest python libs/tasks/build.py
    ... build.py --check               # fail if the committed module differs from its source

The module and its digests are committed, so using it needs no compiler.
"""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from scripts.guest_build import ROOT, Guest, main

HERE = ROOT / "libs" / "tasks"
GUEST = Guest(HERE / "masks", HERE / "src" / "roost" / "sums" / "masks.wasm")

if __name__ == "__main__":
    sys.exit(main(GUEST, GUEST.without_simd()))
