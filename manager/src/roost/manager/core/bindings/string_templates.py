"""Templates of workload bindings: ``text {field} {a.b} {table[each]} {list[count]} {a|b}``.

Templates contain no code. A field is looked up in the triggering message, then in the binding's
defaults, and formatted with ``roost.wire.json.value_to_text``. ``{a|b}`` is the first of these
fields that the message has, or else the default of ``a``. Doubled braces are literal. Other syntax
is rejected when the binding is read, and a missing field when the message arrives. A variable such
as ``$1`` (``message_variables``) can take the place of a field.
"""

import dataclasses
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from roost.manager.core.bindings.message_variables import is_variable
from roost.protocol.task.refusals import LAUNCH_FIELD
from roost.wire.json import Json, value_to_text
from roost.wire.refusal import RejectedError

EACH: Final = "each"
_OF_EACH: Final = f"[{EACH}]"
_COUNT: Final = "[count]"
_NAME: Final = r"[A-Za-z_][A-Za-z0-9_-]*"
_FIELD: Final = re.compile(rf"{_NAME}(?:\.{_NAME})*")
VARIABLES_HINT: Final = (
    "{$1} for the topic's first wildcard, {$topic} for the topic "
    "or {$payload} for the whole message"
)
_TOKEN: Final = re.compile(r"\{\{|\}\}|\{[^{}]*\}|[{}]|[^{}]+")


class TemplateError(ValueError):
    """A template is malformed."""


@dataclass(frozen=True, slots=True)
class FieldPlaceholder:
    """A placeholder for a field's value, with the fields to use if the message lacks it."""

    field: str
    fallbacks: tuple[str, ...] = ()

    def select_field(self, message: Mapping[str, Json], each: str | None) -> str:
        """Return the first of the placeholder's fields that a message has, or else `field`."""
        if not self.fallbacks:
            return self.field
        names = (self.field, *self.fallbacks)
        return next((name for name in names if _look_up(message, name, each)[0]), self.field)


@dataclass(frozen=True, slots=True)
class Template:
    """A parsed template.

    Attributes:
        parts: Literal text and references, in order.
        where: ``file:line`` for messages.
        missing_field_hint: The advice for a message that lacks one of the fields.
    """

    parts: tuple[str | FieldPlaceholder, ...]
    where: str
    missing_field_hint: str = f"give it a default, or use {VARIABLES_HINT}"

    @property
    def fields(self) -> tuple[str, ...]:
        """The names of the fields that the template references."""
        return tuple(part.field for part in self.parts if isinstance(part, FieldPlaceholder))

    @property
    def paths(self) -> Iterator[str]:
        """The dotted paths of all message fields that it may read, including fallbacks."""
        for part in self.parts:
            if isinstance(part, FieldPlaceholder):
                yield part.field.removesuffix(_OF_EACH).removesuffix(_COUNT)
                yield from part.fallbacks

    @property
    def uses_for_each_element(self) -> bool:
        """Whether the template uses the current ``for_each`` element, as a value or as a key."""
        return any(name == EACH or name.endswith(_OF_EACH) for name in self.fields)


@dataclass(frozen=True, slots=True)
class TemplateContext:
    """The values that fill a template.

    Attributes:
        message: The fields of the message.
        defaults: The values of fields that the message lacks.
        each: The current ``for_each`` element, or None if there is no list.
        texts: The text of each field rendered so far that is the same for every element. Contexts
            of one message share it.
    """

    message: Mapping[str, Json]
    defaults: Mapping[str, str]
    each: str | None = None
    texts: dict[str, str] = dataclasses.field(default_factory=dict)


def parse(text: str, where: str) -> Template:
    """Parse a template.

    Raises:
        TemplateError: If a brace is unmatched or a placeholder is not a field name.
    """
    parts: list[str | FieldPlaceholder] = []
    for token in _TOKEN.findall(text):
        if token in ("{{", "}}"):
            parts.append(token[0])
        elif token in ("{", "}"):
            raise TemplateError(f"unmatched '{token}'; write '{token}{token}' for a literal brace")
        elif token.startswith("{"):
            parts.append(_parse_placeholder(token))
        else:
            parts.append(token)
    return Template(tuple(parts), where)


def is_valid_field_name(name: str) -> bool:
    """Return whether ``name`` is a valid field name, such as ``a`` or ``a.b``."""
    return _FIELD.fullmatch(name) is not None


def is_field_or_variable(name: str) -> bool:
    """Return whether ``name`` is a valid field name or a message variable, such as ``$1``."""
    return is_valid_field_name(name) or is_variable(name)


def _parse_placeholder(token: str) -> FieldPlaceholder:
    name = token[1:-1]
    first, *fallbacks = name.split("|")
    if is_variable(name):
        return FieldPlaceholder(name)
    is_first_valid = is_valid_field_name(base := first.removesuffix(_OF_EACH))
    are_fallbacks_valid = bool(fallbacks) and all(map(is_field_or_variable, fallbacks))
    if is_first_valid and are_fallbacks_valid and EACH not in (base, *fallbacks):
        return FieldPlaceholder(first, tuple(fallbacks))
    if not any(is_valid_field_name(name.removesuffix(suffix)) for suffix in (_OF_EACH, _COUNT)):
        raise TemplateError(
            f"'{token}' is not a valid field name; each part of {{a.b}} must start with a letter "
            "or _, and contain only letters, digits, _ and -. To read another key or a list item, "
            f"pass {{$payload}} to the program. You can use {VARIABLES_HINT}"
        )
    return FieldPlaceholder(name)


def render_template(template: Template, source: TemplateContext) -> str:
    """Render a template with the values from ``source``.

    Raises:
        RejectedError: If a field is missing or invalid (``launch_field``); names the field and
            line.
    """
    texts = []
    for part in template.parts:
        if isinstance(part, str):
            texts.append(part)
            continue
        field = part.select_field(source.message, source.each)
        text = source.texts.get(field)
        if text is None:
            text = _text_of(field, template, source)
            if field != EACH and not field.endswith(_OF_EACH):
                source.texts[field] = text
        texts.append(text)
    return "".join(texts)


def _text_of(field: str, template: Template, source: TemplateContext) -> str:
    if field == EACH and source.each is not None:
        return source.each
    name = field.removesuffix(_OF_EACH).removesuffix(_COUNT)
    found, value = _look_up(source.message, field.removesuffix(_COUNT), source.each)
    if field.endswith(_COUNT):
        if not isinstance(value, list):
            raise RejectedError(
                LAUNCH_FIELD, f"'{name}' must be a list ({template.where} counts it)"
            )
        return str(len(value))
    if found:
        return value_to_text(value)
    if name in source.defaults:
        return source.defaults[name]
    text = f"the field '{field}' is missing ({template.where} needs it)"
    raise RejectedError(LAUNCH_FIELD, f"{text}; {template.missing_field_hint}")


def _look_up(message: Mapping[str, Json], field: str, each: str | None) -> tuple[bool, Json]:
    """Look up a field like `get_field`, or for ``a[each]`` the member `each` of ``a``."""
    found, value = get_field(message, field.removesuffix(_OF_EACH))
    if not field.endswith(_OF_EACH):
        return found, value
    members = value if isinstance(value, Mapping) else {}
    return each in members, members.get(each or "")


def get_field(message: Mapping[str, Json], field: str) -> tuple[bool, Json]:
    """Look up a dotted field name; return whether it exists, and its value."""
    value: Json = message
    for name in field.split("."):
        if not isinstance(value, Mapping) or name not in value:
            return False, None
        value = value[name]
    return True, value
