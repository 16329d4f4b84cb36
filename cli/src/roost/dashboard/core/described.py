"""What a request may be by the OpenAPI document, and what of it the document does not know."""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

Schema = Mapping[str, Any]

JSON: Final = "application/json"
PROBLEM: Final = "application/problem+json"
MOST_BYTES: Final = "x-most-bytes"
"""In the description of a body that is a file: how large it may be."""
WORDS: Final = "x-words"
"""In the description of a parameter that takes words with commas: those that mean something."""


@dataclass(frozen=True, slots=True)
class Operation:
    """One method of one path.

    Attributes:
        query: Descriptions of its parameters, by name.
        content_type: Of its body.
        body: The description of that.
        parts: What descriptions refer to, by name.
    """

    query: Mapping[str, Schema]
    content_type: str
    body: Schema
    parts: Mapping[str, Schema]

    def unknown(self, query: Iterable[tuple[str, str]], body: object) -> list[str]:
        """Return the parameters, words and fields that mean nothing, such as `until.los`."""
        return list(dict.fromkeys([*self._of_query(query), *self._of_body(self.body, body, "")]))

    def _of_query(self, query: Iterable[tuple[str, str]]) -> Iterator[str]:
        for name, value in query:
            if name not in self.query:
                yield name
            elif words := self.query[name].get(WORDS):
                yield from (
                    f"{name}={word}" for word in value.split(",") if word not in ("", *words)
                )

    def _of_body(self, schema: Schema, value: object, before: str) -> Iterator[str]:
        for each in self._forms(schema):
            if isinstance(value, list) and "items" in each:
                for at, item in enumerate(value):
                    yield from self._of_body(each["items"], item, f"{before}{at}.")
            elif isinstance(value, dict) and "properties" in each:
                for name, item in value.items():
                    if name in each["properties"]:
                        yield from self._of_body(each["properties"][name], item, f"{before}{name}.")
                    else:
                        yield before + name

    def _forms(self, schema: Schema) -> list[Schema]:
        """Return the forms that a value may have."""
        if "$ref" in schema:
            return self._forms(self.parts[schema["$ref"].rpartition("/")[2]])
        return [form for each in schema.get("anyOf", ()) for form in self._forms(each)] or [schema]


class Paths:
    """The operations of a document."""

    def __init__(self, document: Schema) -> None:
        """Read them."""
        parts = document["components"]["schemas"]
        self._paths = [
            (
                re.compile(re.sub(r"\{\w+\}", "[^/]+", path)),
                {method.upper(): _operation(each, parts) for method, each in methods.items()},
            )
            for path, methods in document["paths"].items()
        ]

    def at(self, path: str) -> Mapping[str, Operation]:
        """Return what can be done with a path, by method."""
        return next((found for pattern, found in self._paths if pattern.fullmatch(path)), {})


def _operation(described: Schema, parts: Mapping[str, Schema]) -> Operation:
    parameters = described.get("parameters", ())
    query = {each["name"]: each["schema"] for each in parameters if each["in"] == "query"}
    content = described.get("requestBody", {}).get(
        "content", {JSON: {"schema": {"properties": {}}}}
    )
    ((content_type, body),) = content.items()
    return Operation(query, content_type, body["schema"], parts)
