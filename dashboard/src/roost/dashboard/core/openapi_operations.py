"""Look up operations in the OpenAPI document, and find the unknown parts of a request."""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from roost.wire.spelling import FieldTree

Schema = Mapping[str, Any]

JSON: Final = "application/json"
PROBLEM_JSON: Final = "application/problem+json"
MAX_BYTES_KEY: Final = "x-most-bytes"
"""The schema extension that gives the maximum size of a file body."""
VALID_VALUES_KEY: Final = "x-words"
"""The schema extension that lists the valid values of a comma-separated parameter."""


@dataclass(frozen=True, slots=True)
class Operation:
    """One HTTP method of one path.

    Attributes:
        query: The schemas of its query parameters, by name.
        content_type: The content type of its body.
        body: The schema of its body.
        components: The component schemas that `$ref` can refer to, by name.
    """

    query: Mapping[str, Schema]
    content_type: str
    body: Schema
    components: Mapping[str, Schema]

    def unknown_fields(self, query: Iterable[tuple[str, str]], body: object) -> list[str]:
        """Return the unknown parameters, values and fields of a request, such as `until.los`."""
        return list(
            dict.fromkeys(
                [*self._unknown_in_query(query), *self._unknown_in_body(self.body, body, "")]
            )
        )

    def body_fields(self) -> FieldTree:
        """Return the known fields of the request body, at every depth."""
        return self._fields(self.body)

    def _fields(self, schema: Schema) -> FieldTree:
        fields: dict[str, FieldTree] = {}
        for form in self._alternatives(schema):
            fields.update(self._fields(form["items"]) if "items" in form else {})
            fields |= {
                name: self._fields(item) for name, item in form.get("properties", {}).items()
            }
        return fields

    def _unknown_in_query(self, query: Iterable[tuple[str, str]]) -> Iterator[str]:
        for name, value in query:
            if name not in self.query:
                yield name
            elif words := self.query[name].get(VALID_VALUES_KEY):
                yield from (
                    f"{name}={word}" for word in value.split(",") if word not in ("", *words)
                )

    def _unknown_in_body(self, schema: Schema, value: object, before: str) -> Iterator[str]:
        for form in self._alternatives(schema):
            if isinstance(value, list) and "items" in form:
                for index, item in enumerate(value):
                    yield from self._unknown_in_body(form["items"], item, f"{before}{index}.")
            elif isinstance(value, dict) and "properties" in form:
                for name, item in value.items():
                    if name in form["properties"]:
                        yield from self._unknown_in_body(
                            form["properties"][name], item, f"{before}{name}."
                        )
                    else:
                        yield before + name

    def _alternatives(self, schema: Schema) -> list[Schema]:
        """Return a schema's alternatives, resolving `$ref` and `anyOf`."""
        if "$ref" in schema:
            return self._alternatives(self.components[schema["$ref"].rpartition("/")[2]])
        return [
            form for option in schema.get("anyOf", ()) for form in self._alternatives(option)
        ] or [schema]


class OperationIndex:
    """The operations of an OpenAPI document."""

    def __init__(self, document: Schema) -> None:
        """Index the document's operations by path and method."""
        parts = document["components"]["schemas"]
        self._paths = [
            (
                re.compile(re.sub(r"\{\w+\}", "[^/]+", path)),
                {method.upper(): _operation(spec, parts) for method, spec in methods.items()},
            )
            for path, methods in document["paths"].items()
        ]

    def operations_at(self, path: str) -> Mapping[str, Operation]:
        """Return the operations available at a path, by method."""
        return next((methods for pattern, methods in self._paths if pattern.fullmatch(path)), {})


def _operation(described: Schema, parts: Mapping[str, Schema]) -> Operation:
    parameters = described.get("parameters", ())
    query = {param["name"]: param["schema"] for param in parameters if param["in"] == "query"}
    content = described.get("requestBody", {}).get(
        "content", {JSON: {"schema": {"properties": {}}}}
    )
    ((content_type, body),) = content.items()
    return Operation(query, content_type, body["schema"], parts)
