"""Build the training guest and the statistics guest from C, reproducibly.

    uv run --group guest python client-wasm/build.py
    ... build.py --check               # fail if a committed guest differs from its source
    ... build.py --output fl.wasm      # write the training guest to another path
    ... build.py --native fl-client    # build it for this machine's baseline CPU

The guests and their digests are committed, so using them needs no compiler.
"""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from scripts.guest_build import ROOT, Guest, main

HERE = ROOT / "client-wasm"
GUEST = Guest(HERE / "guest", HERE / "src" / "roost" / "client_wasm" / "fl-client.wasm")
_SHARED = (
    "base/buffer", "base/common", "base/random", "base/sha256", "data/dataset", "data/holdout",
    "data/people", "formats/json", "formats/npy", "formats/safetensors", "formats/text",
    "mlp/kernels", "mlp/network", "model/model", "model/model_json", "model/model_reader",
    "model/model_safetensors", "privacy/csprng", "privacy/fixed_point", "privacy/purposes",
    "tables/column_matching", "tables/series", "tables/table", "tables/table_schema",
    "tables/table_summary", "tables/text_match", "trees/ensemble", "update/update",
)  # fmt: skip
STATS_GUEST = Guest(
    HERE / "stats",
    GUEST.module.with_name("stats.wasm"),
    shared=tuple(GUEST.source / f"{name}.c" for name in _SHARED),
)

if __name__ == "__main__":
    sys.exit(main(GUEST, GUEST.without_simd(), STATS_GUEST))
