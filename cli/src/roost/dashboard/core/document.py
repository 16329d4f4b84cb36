"""The OpenAPI document, with what holds for all routes and no single one can say."""

from typing import Any, Final

from roost.dashboard.core import orders
from roost.dashboard.core.described import JSON, PROBLEM

_PREFER: Final = {
    "name": "Prefer",
    "in": "header",
    "description": "`handling=strict`: refuse with 422 what would be listed as `ignored`",
    "schema": {"type": "string"},
}
_IGNORED: Final = {
    "type": "array",
    "items": {"type": "string"},
    "description": "fields and parameters of the request that are not known, if there are some",
}
_EMPTY: Final[dict[str, Any]] = {"content": {JSON: {"schema": {"properties": {}}}}}
_TOKEN: Final = {
    "type": "http",
    "scheme": "bearer",
    "description": "needed unless the dashboard listens on a loopback address",
}


def as_it_is(document: dict[str, Any]) -> dict[str, Any]:
    """Complete the document that FastAPI made, and return it."""
    parts = document["components"]["schemas"]
    parts.update(orders.schemas())
    for method, operation in (each for path in document["paths"].values() for each in path.items()):
        if method == "post":  # for its Content-Type, even if it says nothing
            operation["requestBody"] = {**operation.get("requestBody", _EMPTY), "required": True}
        operation.setdefault("parameters", []).append(_PREFER)
        answers = operation["responses"]
        for answer in answers.values():
            if name := answer.get("content", {}).get(JSON, {}).get("schema", {}).get("$ref"):
                parts[name.rpartition("/")[2]]["properties"]["ignored"] = _IGNORED
        answers["default"] = {
            "description": "Why it was not done",
            "content": {PROBLEM: {"schema": {"$ref": "#/components/schemas/Problem"}}},
        }
    document["components"]["securitySchemes"] = {"token": _TOKEN}
    document["security"] = [{}, {"token": []}]
    return document
