"""From a message to task requests."""

import json
from dataclasses import dataclass
from typing import Any

import pytest
from roost.manager.core.bindings.launch_expansion import (
    MAX_TASKS,
    expand_launch_message,
    parse_number,
    read_launch_message,
)
from roost.manager.core.bindings.model import InvalidBindingsError, LaunchRule
from roost.protocol.task.request import TaskRequest
from roost.wire.refusal import RejectedError

from tests.manager.world import EACH_BINDING, IMAGE, bindings_of

SINGLE_TASK_BINDING = """\
[[launch]]
topic = "one/+/start"
key = "{id}-{n}"
[launch.task]
image = "{image}"
args = ["--n={n}", "{flag}"]
selector = { zone = "{zone}" }
mounts = ["{mount}?"]
deadline_s = "{time}"
limits = { memory_mb = "{memory}", wall_s = 2.5 }
inputs = [{ name = "text", text = "{text}" }]
outputs = [{ file = "o", topic = "{to}" }]
"""
MESSAGE: dict[str, Any] = {
    "id": "r1",
    "n": 7,
    "image": IMAGE,
    "flag": True,
    "zone": "attic",
    "mount": "m",
    "time": 10,
    "memory": "64",
    "text": "{not a template}",
    "to": "out/r1",
}
FOR_EACH_MESSAGE: dict[str, Any] = {
    "id": "r1", "image": IMAGE, "devices": ["a", "b"], "options": {"z": [1, None], "a": "é"},
}  # fmt: skip


@dataclass(frozen=True)
class Expansion:
    """What a launching message asks for."""

    key: str
    requests: tuple[TaskRequest, ...]


def expanded(rule: LaunchRule, payload: bytes) -> Expansion:
    """Read and expand a launching message."""
    message = read_launch_message(rule, payload)
    return Expansion(message.key, tuple(expand_launch_message(rule, message)))


def one(**changes: Any) -> Expansion:
    """Expand the binding that launches one task; a field changed to None is left out."""
    message = {name: value for name, value in {**MESSAGE, **changes}.items() if value is not None}
    return expanded(bindings_of(SINGLE_TASK_BINDING).launches[0], json.dumps(message).encode())


def each(**changes: Any) -> Expansion:
    """Expand the binding that launches a task for each device."""
    message = {**FOR_EACH_MESSAGE, **changes}
    message = {name: value for name, value in message.items() if value is not None}
    return expanded(bindings_of(EACH_BINDING).launches[0], json.dumps(message).encode())


def test_templates_are_rendered_in_every_task_field() -> None:
    """A message's fields fill the placeholders of one task.

    Numeric settings, such as the deadline and the limits, become numbers (BIND-012, BIND-013,
    BIND-017, BIND-022).
    """
    expansion = one()
    (request,) = expansion.requests
    assert expansion.key == request.task_id == "r1-7"
    assert request.proplet is None
    assert request.args == ("--n=7", "true")
    assert request.selector == {"zone": "attic"}
    assert request.mounts == ("m?",)
    assert request.deadline_s == 10
    assert (request.limits.memory_mb, request.limits.wall_s) == (64, 2.5)
    assert request.inputs[0].text == "{not a template}"
    assert request.outputs[0].topic == "out/r1"


def test_for_each_creates_a_task_per_element() -> None:
    """Each list element gets a task whose id is the launch key and that element (BIND-013)."""
    expansion = each()
    assert expansion.key == "r1"
    assert [request.task_id for request in expansion.requests] == ["r1:a", "r1:b"]
    assert [request.proplet for request in expansion.requests] == ["a", "b"]
    (first, _) = expansion.requests
    assert first.env == {"OPTIONS": '{"z":[1,null],"a":"é"}'}
    assert first.deadline_s == 60
    assert first.outputs[0].topic == "jobs/r1/results/a"


@pytest.mark.parametrize(
    ("field", "value", "name", "why"),
    [
        ("devices", None, "launch_field", "the field 'devices' is missing (0.toml:1 needs it)"),
        ("options", None, "launch_field", "the field 'options' is missing (0.toml:12 needs it)"),
        ("id", None, "launch_field", "the field 'id' is missing (0.toml:3 needs it)"),
        ("devices", "a", "launch_list", "must be a list with at least one id"),
        ("devices", {"a": 1}, "launch_list", "must be a list with at least one id"),
        ("devices", [], "launch_list", "must be a list with at least one id"),
        ("devices", ["a", "a"], "launch_list", "'a' occurs twice"),
        ("devices", ["a", 7], "launch_list", "'7' in 'devices' is not a valid id"),
        ("devices", ["a", None], "launch_list", "'None' in 'devices' is not a valid id"),
        ("devices", ["a", ["b"]], "launch_list", "is not a valid id"),
        ("devices", ["a", "b:c"], "launch_list", "'b:c' in 'devices' is not a valid id"),
        ("devices", ["a/b"], "launch_list", "is not a valid id"),
        ("devices", ["a" * 65], "launch_list", "is not a valid id"),
        ("devices", [str(i) for i in range(MAX_TASKS + 1)], "launch_list", "at most 10000"),
        ("id", "a/b", "launch_task", "the key 'a/b' (0.toml:3) is not a valid id"),
        ("id", "", "launch_task", "the key '' (0.toml:3) is not a valid id"),
        ("id", "+", "launch_task", "is not a valid id"),
        ("id", ":".join(["x" * 50] * 5), "launch_task", "is not a valid id"),
        ("id", {"a": 1}, "launch_task", "is not a valid id"),
        ("image", "no reference", "launch_task", "task 'r1:a' (0.toml:1): field 'image'"),
        ("time", "soon", "launch_task", "'soon' (0.toml:10) is not a number"),
        ("time", "1e999", "launch_task", "field 'deadline_s'"),
        ("time", -1, "launch_task", "field 'deadline_s'"),
    ],
)
def test_invalid_message_is_rejected_with_field_and_line(
    field: str, value: Any, name: str, why: str
) -> None:
    """A message with a missing or unusable field is rejected.

    The rejection has the name of its kind and explains the cause (BIND-012, BIND-014, BIND-016).
    """
    with pytest.raises(RejectedError) as caught:
        each(**{field: value})
    assert caught.value.refusal.name == name
    assert why in str(caught.value)


@pytest.mark.parametrize("topic", ["tasks/launch", "proplets/p/x", "workloads/reload", "$SYS/x"])
def test_output_to_a_reserved_topic_is_rejected(topic: str) -> None:
    """A message cannot direct a task's output to Roost's or the broker's topics (TASK-004)."""
    with pytest.raises(RejectedError, match="reserved for Roost"):
        one(to=topic)


@pytest.mark.parametrize("topic", ["a/+", "a/#", ""])
def test_wildcard_or_empty_output_topic_is_rejected(topic: str) -> None:
    with pytest.raises(RejectedError, match=r"outputs\.0\.topic"):
        one(to=topic)


def test_key_may_contain_a_colon() -> None:
    """IDs derived from an experiment contain a colon (BIND-012)."""
    assert [r.task_id for r in each(id="exp:1").requests] == ["exp:1:a", "exp:1:b"]


def test_dotted_placeholder_reads_a_nested_field() -> None:
    """The placeholder `{job.id}` reads the field `id` of the object `job` (BIND-020)."""
    text = SINGLE_TASK_BINDING.replace('key = "{id}-{n}"', 'key = "{job.id}"')
    payload = json.dumps({**MESSAGE, "job": {"id": "j7"}}).encode()
    assert expanded(bindings_of(text).launches[0], payload).key == "j7"


def test_expansion_above_the_total_size_limit_is_rejected() -> None:
    """A small message is rejected if its copies in 1,000 tasks are too large (BIND-015)."""
    devices = [f"d{i}" for i in range(1000)]
    with pytest.raises(RejectedError) as caught:
        each(devices=devices, options="x" * 100_000)
    assert caught.value.refusal.name == "too_large"


def test_size_limit_counts_bytes_not_characters() -> None:
    """Tasks with four-byte characters exceed the limit although ASCII would fit (BIND-015)."""
    devices = [f"d{i}" for i in range(90)]
    with pytest.raises(RejectedError, match="together exceed"):
        each(devices=devices, options="🪺" * 200_000)


def test_size_limit_includes_text_and_base64_inputs() -> None:
    """The content of inline inputs counts toward the total size of a launch (BIND-015)."""
    text = EACH_BINDING.replace(
        "[[launch.task.outputs]]",
        '[[launch.task.inputs]]\nname = "t"\ntext = "{options}"\n'
        '[[launch.task.inputs]]\nname = "b"\nbase64 = "{options}"\n[[launch.task.outputs]]',
    )
    message = {
        **FOR_EACH_MESSAGE,
        "options": "x" * 900_000,
        "devices": [f"d{i}" for i in range(30)],
    }
    with pytest.raises(RejectedError, match="together exceed"):
        expanded(bindings_of(text).launches[0], json.dumps(message).encode())


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("0", 0), ("-7", -7), ("300", 300), ("1.5", 1.5), ("1e3", 1000.0), ("-0.5E-1", -0.05),
        ("9" * 18, 10**18 - 1), ("9" * 19, 1e19),
        ("", None), ("1.", None), (".5", None), ("01", None), ("+1", None), (" 1", None),
        ("0x10", None), ("nan", None), ("1_000", None), ("true", None), ("9" * 40, None),
    ],
)  # fmt: skip
def test_parse_number_accepts_only_json_numbers(text: str, value: float | None) -> None:
    assert parse_number(text) == value
    assert type(parse_number(text)) is type(value)


CONDITIONAL_OUTPUTS_BINDING = """
[[launch]]
topic = "jobs/start"
key = "{id}"
[launch.defaults]
kind = "plain"
[launch.task]
image = "file:x"
[[launch.task.outputs]]
file = "a"
topic = "a"
unless = { kind = "both" }
[[launch.task.outputs]]
file = "b"
topic = "b"
only_if = { kind = "short" }
"""


@pytest.mark.parametrize(
    ("more", "files"), [("", ["a"]), (', "kind": "short"', ["a", "b"]), (', "kind": "both"', [])]
)
def test_conditional_output_depends_on_a_field_or_its_default(more: str, files: list[str]) -> None:
    """`only_if` and `unless` decide from the message which outputs a task has (BIND-018)."""
    (rule,) = bindings_of(CONDITIONAL_OUTPUTS_BINDING).launches
    message = read_launch_message(rule, f'{{"id": "j"{more}}}'.encode())
    (request,) = expand_launch_message(rule, message)
    assert [each.file for each in request.outputs] == files


@pytest.mark.parametrize("wrong", ['only_if = "short"', "unless = { kind = 3 }"])
def test_malformed_condition_is_reported_with_its_line(wrong: str) -> None:
    """A condition of the wrong type makes the binding file invalid (BIND-018)."""
    with pytest.raises(InvalidBindingsError, match=r"0\.toml:16"):
        bindings_of(CONDITIONAL_OUTPUTS_BINDING.replace('only_if = { kind = "short" }', wrong))


REJECT_TABLE = """
[[launch.reject]]
when = { zone = ["cellar", "shed-*"], "options.fast" = ["*"] }
reason = "too slow there"
"""


@pytest.mark.parametrize(
    ("zone", "fast", "is_rejected"),
    [("shed-2", 1, True), ("cellar", ["x"], True), ("attic", 1, False)]
    + [("cellar", unset, False) for unset in (None, False, 0, 0.0, "", [], {})],
)
def test_a_binding_rejects_messages_that_match_all_fields(zone, fast, is_rejected):
    """A `reject` rule applies only if every field matches, and empty means unset (BIND-019)."""
    (rule,) = bindings_of(SINGLE_TASK_BINDING + REJECT_TABLE).launches
    payload = json.dumps({**MESSAGE, "zone": zone, "options": {"fast": fast}}).encode()
    if is_rejected:
        with pytest.raises(RejectedError, match="too slow there"):
            expanded(rule, payload)
    else:
        assert expanded(rule, payload).requests


@pytest.mark.parametrize(
    ("old", "new", "problem"),
    [
        ("[[launch.reject]]", "[launch.reject]", "write it as \\[\\[launch.reject"),
        ('["*"]', '"*"', "write it as when ="),
        ('["*"]', "[]", "write it as when ="),
        ("reason", "why", "'reason' is missing"),
    ],
)
def test_a_malformed_rejection_is_reported(old, new, problem):
    with pytest.raises(InvalidBindingsError, match=problem):
        bindings_of(SINGLE_TASK_BINDING + REJECT_TABLE.replace(old, new))


@pytest.mark.parametrize(
    ("message", "expected"), [({"a": 1, "b": 2}, 1), ({"b": 2}, 2), ({"c": 3}, 3), ({}, 9)]
)
def test_a_placeholder_uses_the_first_field_present(message: dict[str, int], expected: int) -> None:
    """Without any of its fields, it uses the default of the first (BIND-026)."""
    binding = f"""
        [[launch]]
        topic = "one/start"
        key = "{{id}}"
        defaults = {{ a = "9", b = "8" }}
        task = {{ image = "{IMAGE}", deadline_s = "{{a|b|c}}", limits = {{ auto = true }} }}
    """
    payload = json.dumps({"id": "r1", **message}).encode()
    [request] = expanded(bindings_of(binding).launches[0], payload).requests
    assert (request.deadline_s, request.limits.auto) == (expected, True)
