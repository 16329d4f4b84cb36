"""Click options generated from a message's fields, with their types, bounds and defaults."""

from collections.abc import Callable, Collection, Iterator, Mapping
from enum import StrEnum
from types import NoneType
from typing import Annotated, Any, NamedTuple, TypeAlias, get_args, get_origin

import click
from pydantic import BaseModel
from pydantic.fields import FieldInfo
from roost.cli.errors import UsageProblem
from roost.wire.message import MAX_WHOLE

Option: TypeAlias = Callable[[Any], Any]

_IN = "__"
"""The separator between a nested message's name and the name of a field in it."""
_UNITS = {"s": "S", "mb": "MB"}


class Row(NamedTuple):
    """The details of an option that cannot be derived from its message field.

    Attributes:
        called: The flag, optionally followed by a space and the metavar.
        about: The help text.
        default: The default to show in the help, if it differs from the field's.
        multiple: Whether the option can be repeated. This is mentioned in the help.
    """

    called: str
    about: str
    default: str | None = None
    multiple: bool = False


def field_options(kind: type[BaseModel], rows: Mapping[str, Row | Option]) -> Iterator[Option]:
    """Yield an option for each row. An omitted option has the value None.

    Args:
        kind: The message class.
        rows: Rows by field name; `limits__wall_s` is the field `wall_s` of `limits`. A name that
            is not a field accepts any text. A value that is already an option is yielded as is.
    """
    for name, row in rows.items():
        yield _option(name, row, _field(kind, name)) if isinstance(row, Row) else row


def other_options(kind: type[BaseModel], named: Collection[str]) -> Iterator[Option]:
    """Yield an option for each field not in `named`, using the field's name and description."""
    for name, info in kind.model_fields.items():
        if name not in named:
            description = info.description or ""
            row = Row(f"--{name.replace('_', '-')}", f"{description[:1].upper()}{description[1:]}.")
            yield _option(name, row, info)


def _option(name: str, row: Row, info: FieldInfo | None) -> Option:
    flag, _, metavar = row.called.partition(" ")
    default = info.default if info else None
    shown_default = f"{default:g}" if isinstance(default, float) else default
    return click.option(
        flag,
        name,
        type=_type(info) if info else None,
        metavar=metavar or _UNITS.get(name.rpartition("_")[2]),
        multiple=row.multiple,
        show_default=row.default
        or (str(shown_default) if isinstance(shown_default, int | str) else None),
        help=f"{row.about} Can be repeated." if row.multiple else row.about,
    )


def _field(kind: type[BaseModel], name: str) -> FieldInfo | None:
    part, _, rest = name.partition(_IN)
    info = kind.model_fields.get(part)
    return _field(_kinds(info)[0][0], rest) if info and rest else info


def _kinds(info: FieldInfo) -> list[tuple[Any, list[Any]]]:
    """Return the types that a field accepts, other than None, each with its constraints."""
    types = []
    for member in get_args(info.annotation) or (info.annotation,):
        kind, *annotations = get_args(member) if get_origin(member) is Annotated else (member,)
        bounds = [
            bound for annotation in annotations for bound in getattr(annotation, "metadata", ())
        ]
        types.append((kind, [*info.metadata, *bounds]))
    return [member for member in types if member[0] is not NoneType]


def _type(info: FieldInfo) -> click.ParamType[Any] | None:
    """Return the field's click type, or None to accept any text and let the message validate it."""
    (kind, constraints), *others = _kinds(info)
    if others or not isinstance(kind, type):
        return None
    if issubclass(kind, StrEnum):
        return click.Choice([member.value for member in kind])
    if kind not in {int, float}:
        return None
    ends = ("ge", "gt", "le")
    bounds = {
        end: getattr(constraint, end)
        for constraint in constraints
        for end in ends
        if hasattr(constraint, end)
    }
    minimum, maximum = bounds.get("ge", bounds.get("gt")), bounds.get("le")
    maximum = int(maximum) if isinstance(maximum, float) and maximum.is_integer() else maximum
    range_type = click.IntRange if kind is int else click.FloatRange
    return range_type(
        minimum, maximum if maximum != MAX_WHOLE else None, min_open="ge" not in bounds
    )


def in_parts(options: Mapping[str, Any], given: Mapping[str, Any]) -> dict[str, Any]:
    """Merge option values into a message's fields, nesting those with names like `limits__wall_s`.

    Raises:
        UsageProblem: If the existing value of a nested field is not a JSON object.
    """
    merged = dict(given)
    for name, value in options.items():
        parent, _, field = name.rpartition(_IN)
        if value in (None, (), [], {}):
            continue
        if not parent:
            merged[field] = value
        elif isinstance(existing := merged.get(parent) or {}, dict):
            merged[parent] = {**existing, field: value}
        else:
            raise UsageProblem(f"'{parent}' must be a JSON object, not {existing!r}")
    return merged
