"""Descriptions of the contents of a device's datasets."""

import json
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from roost.datasets.writer import DESCRIPTION_FILE
from roost.site.collection.sync import count_merged_rows
from roost.tables.folder import ANALYSIS, DESCRIPTION


def describe_folder(folder: Path) -> dict[str, object]:
    """Return a dataset's `kind`, a summary of its `contents`, and its other known properties."""
    unusable = suppress(OSError, ValueError, LookupError, TypeError)
    with unusable:
        description = json.loads((folder / DESCRIPTION_FILE).read_bytes())
        return {**description, "contents": describe_dataset(description)}
    for name in (ANALYSIS, DESCRIPTION):
        with unusable:
            rows = count_merged_rows(folder, json.loads((folder / name).read_bytes())["rows"])
            return {"kind": "table", "samples": rows, "contents": f"{rows} rows"}
    return {"kind": "arrays" if (folder / "x.npy").exists() else "files", "contents": ""}


def describe_dataset(description: Mapping[str, Any]) -> str:
    """Summarize a `dataset.json`, as in `120 images of 3 × 32 × 32, 20 held out`."""
    kind, samples = str(description["kind"]).partition(":")[0], description["samples"]
    noun = {"image": "image", "text": "sequence", "series": "window"}[kind] + "s" * (samples != 1)
    parts = [f"{samples} {noun} of {' × '.join(map(str, description['shape']))}"]
    if "tokenizer" in description:
        purpose = "classification" if "classes" in description else "next-token prediction"
        parts = [f"{parts[0]} tokens ({description['tokenizer']}) for {purpose}"]
    if "columns" in description:
        parts = [f"{parts[0]} ({', '.join(description['columns'])})"]
    if "targets" in description:
        parts.append(f"forecasting {', '.join(description['targets'])}")
    if "held_out" in description:
        parts.append(f"{description['held_out']} held out")
    return ", ".join(parts)
