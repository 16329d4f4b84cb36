"""Templates hold fields and nothing else."""

from collections.abc import Mapping

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.manager.core.bindings.string_templates import (
    FieldPlaceholder,
    TemplateContext,
    TemplateError,
    get_field,
    parse,
    render_template,
)
from roost.wire.refusal import RejectedError

TEXT_WITHOUT_BRACES = st.text(st.characters(blacklist_characters="{}"))


def filled(text: str, message: Mapping[str, object], **more: object) -> str:
    """Parse and fill a template."""
    return render_template(
        parse(text, "f.toml:7"), TemplateContext(message, **{"defaults": {}, **more})
    )  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("text", "result"),
    [
        ("", ""),
        ("as it is", "as it is"),
        ("{a}", "1"),
        ("<{a}{b.c}>", "<1deep>"),
        ("{b}", '{"c":"deep"}'),
        ("{{a}}", "{a}"),
        ("{{{a}}}", "{1}"),
        ("{x-y_z}", "dashed"),
        ("{d}", "by default"),
        ("{b.none}", "inner default"),
        ("{a.b}", "not an object"),
    ],
)
def test_placeholders_are_filled_from_the_message_then_defaults(text: str, result: str) -> None:
    """A default applies only if the message lacks the field (BIND-020)."""
    message = {"a": "1", "b": {"c": "deep"}, "x-y_z": "dashed"}
    defaults = {"a": "unused", "d": "by default", "b.none": "inner default",
                "a.b": "not an object"}  # fmt: skip
    assert filled(text, message, defaults=defaults) == result


def test_each_element_shadows_a_field_named_each() -> None:
    """`{each}` is the list element if there is one, and otherwise a message field (BIND-020)."""
    assert filled("{each}", {"each": "a field"}, each="p1") == "p1"
    assert filled("{each}", {"each": "a field"}) == "a field"


def test_missing_field_error_names_field_and_line() -> None:
    """A missing nested field is reported by its full path and template location (BIND-016)."""
    with pytest.raises(RejectedError) as caught:
        filled("x {a.b}", {"a": {}})
    assert caught.value.refusal.name == "launch_field"
    assert "'a.b' is missing (f.toml:7 needs it)" in str(caught.value)


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("{", "unmatched '{'"),
        ("a}", "unmatched '}'"),
        ("{a", "unmatched '{'"),
        ("{a{b}}", "unmatched"),
        ("{}", "is not a valid field name"),
        ("{a b}", "is not a valid field name"),
        ("{a.}", "is not a valid field name"),
        ("{.a}", "is not a valid field name"),
        ("{1}", "is not a valid field name"),
        ("{a!r}", "is not a valid field name"),
        ("{a[0]}", "is not a valid field name"),
        ("{a:>10}", "is not a valid field name"),
    ],
)
def test_malformed_template_is_rejected(text: str, why: str) -> None:
    """Unmatched braces and Python format syntax are template errors (BIND-020, BIND-022)."""
    with pytest.raises(TemplateError, match=why.replace("{", r"\{").replace("}", r"\}")):
        parse(text, "x:1")


@given(TEXT_WITHOUT_BRACES, TEXT_WITHOUT_BRACES, st.text())
def test_field_values_are_not_expanded_as_templates(before: str, after: str, value: str) -> None:
    """Any value is inserted verbatim, even if it contains braces (BIND-022)."""
    assert filled(before + "{f}" + after, {"f": value}) == before + value + after


@given(st.text())
def test_doubled_braces_are_literal(text: str) -> None:
    """Any text with its braces doubled renders as the original text (BIND-020)."""
    escaped = text.replace("{", "{{").replace("}", "}}")
    assert filled(escaped, {}) == text


def test_template_lists_its_fields() -> None:
    template = parse("{a} {b.c} {a}", "x:1")
    assert template.fields == ("a", "b.c", "a")
    assert template.parts[0] == FieldPlaceholder("a")


def test_dotted_lookup_traverses_objects_but_not_lists() -> None:
    """A dot selects an object's member, never a list index or a dotted key (BIND-020)."""
    assert get_field({"a": {"b": None}}, "a.b") == (True, None)
    assert get_field({"a": [1]}, "a.0") == (False, None)
    assert get_field({"a.b": 1}, "a.b") == (False, None)


@pytest.mark.parametrize(
    ("message", "result"),
    [
        ({"a": {"p.1": "own", "p": {"1": "other"}}}, "own"),
        ({"a": {"p.2": "other"}}, "by default"),
        ({"a": "p.1"}, "by default"),
        ({}, "by default"),
    ],
)
def test_each_subscript_selects_the_elements_value_or_the_default(
    message: Mapping[str, object], result: str
) -> None:
    """A dot in the element's name is not a path separator (BIND-024)."""
    assert filled("{a[each]}", message, defaults={"a": "by default"}, each="p.1") == result
    assert parse("{a[each]}", "f.toml:7").uses_for_each_element


def test_count_subscript_gives_list_length_and_rejects_other_types():
    """`{a[count]}` renders the number of elements, and a string is an error (BIND-025)."""
    assert filled("{a.b[count]}", {"a": {"b": ["x", "y"]}}) == "2"
    with pytest.raises(RejectedError, match=r"'a' must be a list \(f.toml:7 counts it\)"):
        filled("{a[count]}", {"a": "xy"})
