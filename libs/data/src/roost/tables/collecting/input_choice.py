"""Choosing the inputs of a proposal among a feed's fields (TABLE-054)."""

from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Final, NamedTuple

from roost.tables.collecting.field_roles import FREE_TEXT, Columns, infer_type
from roost.tables.collecting.input_names import (
    VALUE_KEYS,
    Field,
    find_inputs,
    last_component,
    name_fields,
    names_field,
)
from roost.tables.collecting.message_values import find_unit
from roost.tables.collecting.sample_declaration import InputSource
from roost.tables.diagnostics import TableError
from roost.wire.name_lists import quote_names

MAX_PROPOSED_INPUTS: Final = 20
AS_REQUESTED: Final = "as requested"
_MAX_LISTED: Final = 100
_MAX_LEFT_OUT_PER_TOPIC: Final = 8


class TooManyInputsError(TableError):
    """A feed has so many candidates that its owner must choose the inputs."""


class InputChoice(NamedTuple):
    """The inputs, and the reason for each field or topic that is left out, by name."""

    inputs: dict[str, InputSource]
    left_out: dict[str, str]


def is_left_out(name: str, source: InputSource, leave_out: Collection[str]) -> bool:
    """Return whether `--leave-out` names an input, its last key, its topic or its field."""
    field = Field(source.topic, source.path)
    return any(
        option in (name, field.topic, last_component(name)) or names_field(option, field)
        for option in leave_out
    )


def select_inputs(
    options: Collection[str],
    inputs: Mapping[str, InputSource],
    others: Mapping[str, InputSource] | None = None,
) -> dict[str, InputSource]:
    """Return the inputs that `--inputs` lists, each as `FIELD` or `NAME=FIELD`, under those names.

    Args:
        options: The entries of the list.
        inputs: The candidates, by name.
        others: The fields to search if no candidate matches; None for a declaration's inputs.

    Raises:
        TableError: If an entry matches no field, or several.
    """
    selected = dict[str, InputSource]()
    for option in options:
        name, _, wanted = option.partition("=")
        pool = inputs if others is None or find_inputs(wanted or name, inputs) else others
        # A repeated command names an existing input that it has already renamed.
        found = find_inputs(wanted or name, pool) or [name] * (others is None and name in pool)
        if not found:
            raise TableError(
                f"--inputs names {wanted or name!r}, which matches nothing; choose from "
                + _list_names(inputs)
            )
        if len(found) > 1:
            raise TableError(
                f"--inputs names {wanted or name!r}, which can mean {quote_names(found)}; choose "
                f"one, as in --inputs '{name}={found[0]}'"
            )
        if name in selected or pool[found[0]] in selected.values():
            raise TableError(f"--inputs names {found[0]!r} twice; remove one entry")
        selected[name] = pool[found[0]]
    return selected


def choose_inputs(
    topics: Mapping[str, Columns],
    reasons: Mapping[Field, str],
    *,
    listed: Collection[str],
    required: Collection[str],
    leave_out: Collection[str],
) -> InputChoice:
    """Return the `listed` inputs, or else the fields that have no reason to be left out.

    Args:
        topics: The values of each topic's fields.
        reasons: The fields to choose from. The reason of a measurement or a state is empty.
        listed: The entries of `--inputs`.
        required: Other options' names of inputs, such as the one to forecast.
        leave_out: The entries of `--leave-out`.
    """
    usable = [field for field, reason in reasons.items() if not reason]
    values = {
        field
        for field in reasons
        if not field.path
        or (
            field.path in VALUE_KEYS
            and len(topics) > 1
            and not any(other.topic == field.topic and other != field for other in usable)
        )
    }

    def describe(names: Mapping[Field, str]) -> dict[str, InputSource]:
        return {
            name: InputSource(*field, infer_type(column), unit=find_unit(column))
            for field, name in names.items()
            for column in [topics[field.topic][field.path]]
        }

    names = name_fields(usable, values)
    candidates = describe(names)
    other_names = {f: n for f, n in name_fields([*reasons], values).items() if f not in names}
    others = describe(other_names)
    inputs = select_inputs(listed, candidates, others) if listed else dict(candidates)
    for option in required:
        if option and not find_inputs(option, inputs):
            pool = candidates if find_inputs(option, candidates) else others
            found = find_inputs(option, pool)
            inputs |= {name: pool[name] for name in found if len(found) == 1}
    unwanted = {name for name, source in inputs.items() if is_left_out(name, source, leave_out)}
    inputs = {
        name: replace(source, free_text=reasons[Field(source.topic, source.path)] == FREE_TEXT)
        for name, source in inputs.items()
        if name not in unwanted
    }
    return InputChoice(inputs, _explain_omissions(inputs, reasons, values, names))


def _explain_omissions(
    inputs: Mapping[str, InputSource],
    reasons: Mapping[Field, str],
    values: Collection[Field],
    names: Mapping[Field, str],
) -> dict[str, str]:
    """Return the reasons by name. A large topic without an input gets one entry."""
    used = {Field(source.topic, source.path) for source in inputs.values()}
    short_names = {field: name_fields([field], values)[field] for field in reasons} | {**names}
    left_out = dict[str, str]()
    for topic in dict.fromkeys(field.topic for field in reasons):
        fields = [field for field in reasons if field.topic == topic]
        omitted = {short_names[f]: reasons[f] or AS_REQUESTED for f in fields if f not in used}
        if len(fields) == len(omitted) > _MAX_LEFT_OUT_PER_TOPIC:
            omitted = {topic: max(why := [*omitted.values()], key=why.count)}
        left_out |= omitted
    return left_out


def require_few_inputs(inputs: Mapping[str, InputSource], topic_filter: str) -> None:
    """Raise `TooManyInputsError` if the owner should choose among a feed's candidates."""
    if len(inputs) > MAX_PROPOSED_INPUTS:
        raise TooManyInputsError(
            f"{topic_filter} has {len(inputs)} possible inputs: {_list_names(inputs)}"
        )


def _list_names(names: Collection[str]) -> str:
    more = f" and {len(names) - _MAX_LISTED} more" * (len(names) > _MAX_LISTED)
    return ", ".join([*names][:_MAX_LISTED]) + more
