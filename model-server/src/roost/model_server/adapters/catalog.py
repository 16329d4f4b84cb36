"""The copy of the model index for devices, which must not read each other's scores (MODEL-111)."""

import json
from typing import Any, Final

_VERSION_FIELDS: Final = (
    "version", "topic", "digest", "sha256", "size", "form", "parent", "publish_id", "architecture",
    "parameters",
)  # fmt: skip
_PROMOTION_FIELDS: Final = ("sequence", "version", "sha256", "previous", "time")


def build_catalog(index_json: str) -> bytes:
    """Return an index that holds only what is needed to find and download a version."""
    index = json.loads(index_json)
    models = {
        name: {
            "latest": line["latest"],
            "versions": _select(line["versions"], _VERSION_FIELDS),
            "promotions": _select(line.get("promotions") or [], _PROMOTION_FIELDS),
        }
        for name, line in index.get("models", {}).items()
    }
    return json.dumps({"v": 1, "models": models}, separators=(",", ":")).encode()


def _select(entries: list[dict[str, Any]], fields: tuple[str, ...]) -> list[dict[str, Any]]:
    return [{name: entry[name] for name in fields if name in entry} for entry in entries]
