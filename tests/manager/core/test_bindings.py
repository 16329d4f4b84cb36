"""Binding files are taken over or refused as a whole, every problem with its line."""

from hashlib import sha256
from pathlib import Path

import pytest
from roost.manager.bindings import BindingProblem, InvalidBindingsError, load
from roost.manager.core.bindings.model import Bindings, TemplateList, TemplateObject, TemplateScalar
from roost.manager.core.bindings.parser import TASK_SCHEMA, read_binding
from roost.protocol.task.request import Limits, TaskInput, TaskOutput, TaskRequest
from roost.protocol.task.services.health import HealthCheck
from roost.protocol.task.services.rolling_update import UpdatePolicy

from tests.manager.world import EACH_BINDING, bindings_of

MINIMAL = """\
[[launch]]
topic = "a/b"
key = "{id}"
[launch.task]
image = "oci://h/n:t"
"""


def check(folder: Path) -> tuple[BindingProblem, ...]:
    """Return the errors in a folder of workload bindings; empty if the manager would accept it."""
    try:
        load(folder)
    except InvalidBindingsError as error:
        return error.problems
    return ()


def problems_of(*texts: str) -> list[str]:
    """Return what is wrong with these files."""
    with pytest.raises(InvalidBindingsError) as caught:
        bindings_of(*texts)
    return list(map(str, caught.value.problems))


def forward(source: str, to: str) -> str:
    """Return a forward rule of two lines below its header."""
    return f'[[forward]]\nfrom = "{source}"\nto = "{to}"\n'


def test_task_schema_covers_every_request_field() -> None:
    assert TASK_SCHEMA.keys() == TaskRequest.model_fields.keys() - {"v", "task_id", "requested_by"}
    assert TASK_SCHEMA["limits"].keys() == Limits.model_fields.keys()
    assert TASK_SCHEMA["health"].keys() == HealthCheck.model_fields.keys()
    assert TASK_SCHEMA["update"].keys() == UpdatePolicy.model_fields.keys()
    assert TASK_SCHEMA["inputs"][0].keys() == TaskInput.model_fields.keys() - {"followed_sha256"}
    assert TASK_SCHEMA["outputs"][0].keys() == TaskOutput.model_fields.keys()


def test_parsed_bindings_have_rules_defaults_locations_and_digest() -> None:
    bindings = bindings_of(EACH_BINDING)
    (launch,), (rule,) = bindings.launches, bindings.forwards
    assert (launch.topic, launch.for_each, launch.where) == ("jobs/start", "devices", "0.toml:1")
    assert launch.defaults == (("time", "60"),)
    proplet = launch.task.get("proplet")
    assert isinstance(proplet, TemplateScalar)
    assert proplet.template.where == "0.toml:8"
    assert isinstance(launch.task.get("outputs"), TemplateList)
    assert isinstance(launch.task.get("env"), TemplateObject)
    assert launch.task.get("args") is None
    assert str(rule) == "jobs/+/results/+ -> results"
    assert bindings.files[0].sha256 == sha256(EACH_BINDING.encode()).hexdigest()


def test_find_launch_rule_matches_by_topic_filter() -> None:
    bindings = bindings_of(MINIMAL.replace("a/b", "a/+/c"))
    assert bindings.find_launch_rule("a/x/c") is bindings.launches[0]
    assert bindings.find_launch_rule("a/x") is None
    assert Bindings().find_launch_rule("a") is None


def test_limits_and_deadlines_accept_toml_numbers() -> None:
    text = MINIMAL + "deadline_s = 1.5\nlimits = { memory_mb = 64, wall_s = '{w}' }\n"
    task = bindings_of(text).launches[0].task
    deadline = task.get("deadline_s")
    assert isinstance(deadline, TemplateScalar)
    assert (deadline.number, deadline.template.parts) == (True, ("1.5",))


def test_default_names_may_be_dotted() -> None:
    text = MINIMAL.replace("[launch.task]", '[launch.defaults]\na = "1"\nb.c = "2"\n[launch.task]')
    assert bindings_of(text).launches[0].defaults == (("a", "1"), ("b.c", "2"))


@pytest.mark.parametrize(
    ("text", "problems"),
    [
        ("x = = 1", ["0.toml:1: not TOML: Invalid value"]),
        ("\n\na = '", ["0.toml:3: not TOML"]),
        ('a = """\n\n', ["0.toml:1: not TOML"]),
        ("a = 1\na = 2", ["0.toml:2: not TOML: Cannot overwrite a value"]),
        ("x = " + "[" * 5000, ["0.toml:1: nested too deeply"]),
        ("a = 1", ["0.toml:1: unknown key 'a'; known: launch, forward"]),
        ("launch = 1", ["0.toml:1: write it as [[launch]]"]),
        ("\n[forward]\nto = 'x'", ["0.toml:2: write it as [[forward]]"]),
        ("launch = [1]", ["0.toml:1: write it as [[launch]]"]),
        (
            "[[launch]]\ntopics = 'a'\n",
            ["0.toml:1: 'key' is missing", "0.toml:1: 'task' is missing",
             "0.toml:1: 'topic' is missing",
             "0.toml:2: unknown key 'topics' (did you mean 'topic'?); known: topic, key"],
        ),
        ("[[forward]]\nfrom = ''\nto = 3\nqos = 1",
         ["0.toml:2: 'from' must be a non-empty", "0.toml:3: 'to' must be a non-empty",
          "0.toml:4: unknown key 'qos'; known: from, to"]),
        (MINIMAL.replace('"{id}"', '"{id"'), ["0.toml:3: unmatched '{'"]),
        (MINIMAL + 'env.A = "{a b}"', ["0.toml:6: '{a b}' is not a valid field name"]),
        (MINIMAL + "args = ['a', '}']", ["0.toml:6: unmatched '}'"]),
        (MINIMAL + "args = 'a'", ["0.toml:6: 'args' must be a list"]),
        (MINIMAL + "args = [1]", ["0.toml:6: '0' must be a string"]),
        (MINIMAL + "env = ['a']", ["0.toml:6: 'env' must be a table"]),
        (MINIMAL + "deadline_s = true", ["0.toml:6: 'deadline_s' must be a string or a number"]),
        (MINIMAL + "limits = { cpu = 1 }", ["0.toml:6: unknown key 'cpu'; known: memory_mb"]),
        (MINIMAL + "[[launch.task.inputs]]\nfile = 'x'",
         ["0.toml:7: unknown key 'file'; known: name, topic, blob, text, base64"]),
        (MINIMAL.replace("[launch.task]", "for_each = '{a}'\n[launch.task]"),
         ["0.toml:4: '{a}' is not a valid field name; write it without braces"]),
        (MINIMAL.replace("[launch.task]", "for_each = ''\n[launch.task]"),
         ["0.toml:4: 'for_each' must be a non-empty string"]),
        (MINIMAL.replace("[launch.task]", "defaults = { a = { b = 1 } }\n[launch.task]"),
         ["0.toml:4: 'a.b' must be a string; put it in quotes"]),
        (MINIMAL.replace("[launch.task]", "defaults = 1\n[launch.task]"),
         ["0.toml:4: 'defaults' must be a table of strings"]),
    ],
)  # fmt: skip
def test_malformed_file_reports_each_error_with_its_line(text: str, problems: list[str]) -> None:
    """Invalid TOML, unknown keys and wrong types are each reported.

    Every problem begins with the file name and the line (BIND-001, BIND-002, BIND-023).
    """
    found = problems_of(text)
    assert len(found) == len(problems)
    for line, begin in zip(found, problems, strict=True):
        assert line.startswith(begin)


@pytest.mark.parametrize("kind", ["schedule", "service"])
def test_unknown_task_key_in_a_schedule_or_service_is_rejected(kind: str) -> None:
    """Regression: `deadline` was ignored, so the task got the default 300 s (BIND-002)."""
    cron = 'cron = "@daily"\n' if kind == "schedule" else ""
    text = f"""[[{kind}]]
name = "x"
{cron}
[{kind}.task]
image = "program:x"
proplet = "a"
task_id = "its table has the name"
env = {{ ANY = "name" }}
inputs = [{{ name = "a", text = "b" }}]
"""
    assert bindings_of(text).files
    line = text.count("\n") + 1
    wrong = "deadline = 3\nlimits = { memory = 5 }\n"
    first, second = problems_of(text + wrong)
    assert first.startswith(
        f"0.toml:{line}: unknown key 'deadline' (did you mean 'deadline_s'?); known: image"
    )
    assert second.startswith(f"0.toml:{line + 1}: unknown key 'memory' (did you mean 'memory_mb'?)")
    others = "; ".join(problems_of(text.replace("{ name", "{ file")))
    assert "unknown key 'file'; known: name, topic" in others


def test_non_utf8_file_is_rejected_with_the_line_number() -> None:
    """The error names the line of the first invalid byte and the fix (BIND-001)."""
    with pytest.raises(InvalidBindingsError) as caught:
        read_binding("x.toml", b"a = 1\n# \xff")
    assert [str(problem) for problem in caught.value.problems] == [
        "x.toml:2: not UTF-8: save the file with that encoding"
    ]


@pytest.mark.parametrize(
    ("topic", "why"),
    [
        ("a/+b", "+ must be a whole level"),
        ("a/#/b", "# must be the whole last level"),
        ("a/b#", "# must be the whole last level"),
        ("#", "is reserved for Roost"),
        ("$SYS/x", "start with $"),
        ("$share/g/x", "start with $"),
        ("a\\u0000", "characters that MQTT does not allow"),
        ("x" * 4097, "it must be 1 to 4096 bytes"),
        ("/" * 100, "more than 100 levels"),
        ("tasks/launch", "is reserved for Roost"),
        ("tasks/other", "is reserved for Roost"),
        ("workloads/x", "is reserved for Roost"),
        ("+/launch", "is reserved for Roost"),
        ("+/+/state", "is reserved for Roost"),
    ],
)
def test_invalid_or_reserved_launch_topic_is_rejected(topic: str, why: str) -> None:
    """A launch topic must be a valid MQTT filter that Roost does not use (BIND-011, WIRE-062)."""
    found = problems_of(MINIMAL.replace("a/b", topic))
    assert all(line.startswith("0.toml:1: launch topic ") for line in found)
    assert any(why in line for line in found)


@pytest.mark.parametrize(
    ("old", "new", "problem"),
    [
        ('"{id}"', '"fixed"', "0.toml:3: the key has no {field}, so only the first"),
        ('"{id}"', '"{id}-{each}"', "0.toml:3: the key identifies the whole message"),
        ('"oci://h/n:t"', '"{i}"\nproplet = "{each}"', "0.toml:6: {each} needs 'for_each'"),
        ('"oci://h/n:t"', '"http://x"', "0.toml:5: task.image: write program:NAME for a command"),
        ('"oci://h/n:t"', '"oci://x"\nmounts = ["a b"]', "0.toml:6: task.mounts.0: String"),
        ('"oci://h/n:t"', '"oci://x"\ndeadline_s = 0', "0.toml:6: task.deadline_s: Input"),
        ('"oci://h/n:t"', '"oci://x"\ndeadline_s = "x"', "0.toml:6: task.deadline_s: Input"),
        ('"oci://h/n:t"', '"oci://x"\nlimits.memory_mb = 5000', "0.toml:6: task.limits.memory_mb"),
        ('"oci://h/n:t"', '"oci://x"\nenv = { "1A" = "{x}" }', "0.toml:6: task.env.1A.[key]"),
        ('"oci://h/n:t"', '"oci://x"\ninputs = [{ name = "n" }]', "0.toml:6: task.inputs.0"),
        ('image = "oci://h/n:t"', 'proplet = "x"', "0.toml:1: task.image: Field required"),
        ('image = "oci://h/n:t"', "inputs = []", "0.toml:1: task.image: Field required"),
        ('"oci://h/n:t"', '"oci://x"\noutputs = [{ file = "r", topic = "tasks/launch" }]',
         "0.toml:6: an output cannot use a topic that is reserved for Roost"),
        ('"oci://h/n:t"', '"oci://x"\noutputs = [{ file = "r", topic = "proplets/{p}/x" }]',
         "0.toml:6: an output cannot use a topic that is reserved for Roost"),
        ('"oci://h/n:t"', '"oci://x"\nstream = { topics = ["a"], to = "tasks/launch" }',
         "0.toml:6: an output cannot use a topic that is reserved for Roost"),
        ('"oci://h/n:t"', '"oci://x"\noutputs = [{ file = "r" }]',
         "0.toml:6: task.outputs.0.topic: Field required"),
        ('"oci://h/n:t"', '"oci://x"\noutputs = [{ file = "r", topic = "" }]',
         "0.toml:6: task.outputs.0.topic: String should have at least 1 character"),
    ],
)  # fmt: skip
def test_statically_invalid_task_template_is_rejected_on_load(
    old: str, new: str, problem: str
) -> None:
    """A template that no message could make valid fails when the file is loaded.

    The one resulting problem names its line (BIND-012, BIND-013, BIND-023).
    """
    found = problems_of(MINIMAL.replace(old, new))
    assert len(found) == 1
    assert found[0].startswith(problem)


def test_fields_with_placeholders_are_not_validated_on_load() -> None:
    """A file loads even if a field's validity depends on a future message (BIND-016)."""
    text = MINIMAL.replace('"oci://h/n:t"', '"{image}"') + (
        'proplet = "{p}"\ndeadline_s = "{d}"\nmounts = ["{m}?"]\nselector = { "a" = "{b}" }\n'
        'outputs = [{ file = "{f}", topic = "{t}" }]\ninputs = [{ name = "{n}", blob = "{b}" }]\n'
    )
    assert bindings_of(text).launches


@pytest.mark.parametrize(
    ("source", "to", "why"),
    [
        ("a/b+", "x", "forward from 'a/b+': + must be a whole level"),
        ("$SYS/#", "x", "start with $"),
        ("a", "$x", "forward to '$x': topics that start with $"),
        ("a", "x/+", "it must be one topic, without + and #"),
        ("a", "x/#", "it must be one topic, without + and #"),
        ("a", "tasks/launch", "are reserved for Roost"),
        ("a", "proplets/p/tasks/t/start", "are reserved for Roost"),
        ("a", "blobs/x", "are reserved for Roost"),
        ("a", "workloads/reload", "are reserved for Roost"),
        ("a", "replies/x", "are reserved for Roost"),
        ("a", "a", "this forward creates a loop: a -> a"),
        ("#", "x", "this forward creates a loop: # -> x"),
        ("a/+/c", "a/b/c", "this forward creates a loop"),
    ],
)
def test_invalid_forward_rule_is_rejected(source: str, to: str, why: str) -> None:
    """A forward needs a valid filter and one unreserved target topic (FWD-009, FWD-010)."""
    found = problems_of(forward(source, to))
    assert found[0].startswith("0.toml:1: ")
    assert why in found[0]


def test_forward_loop_is_rejected_with_the_full_cycle() -> None:
    """Every rule of a loop is reported, but the same chain without a loop loads (FWD-010)."""
    chain = forward("a/+", "b/1") + forward("b/+", "c/1") + forward("c/+", "a/1")
    assert problems_of(chain) == [
        "0.toml:1: this forward creates a loop: a/+ -> b/1; b/+ -> c/1; c/+ -> a/1",
        "0.toml:4: this forward creates a loop: b/+ -> c/1; c/+ -> a/1; a/+ -> b/1",
        "0.toml:7: this forward creates a loop: c/+ -> a/1; a/+ -> b/1; b/+ -> c/1",
    ]
    assert len(bindings_of(forward("a/+", "b/1") + forward("b/+", "c/1")).forwards) == 2


def test_only_rules_inside_a_loop_are_reported() -> None:
    """A forward that merely leads into a loop is not reported as an error (FWD-010)."""
    text = forward("a", "b") + forward("b", "c") + forward("c", "b")
    assert [line.split(":")[1] for line in problems_of(text)] == ["4", "7"]


def test_overlapping_or_duplicate_forwards_are_rejected() -> None:
    """A broker would deliver two copies (FWD-010)."""
    (found,) = problems_of(forward("a/+", "x"), forward("a/b", "y"))
    assert found.startswith("1.toml:1: forward from 'a/b' overlaps 'a/+' (0.toml:1)")
    (found,) = problems_of(forward("a/+", "x"), forward("a/+", "x"))
    assert found == "1.toml:1: duplicate of the forward at 0.toml:1"
    assert len(bindings_of(forward("a/+", "x"), forward("a/+", "y")).forwards) == 2


def test_overlapping_launch_topics_are_rejected() -> None:
    """Two launch filters must not match the same topic, even in different files (BIND-011)."""
    (found,) = problems_of(MINIMAL, MINIMAL.replace("a/b", "a/+"))
    assert found.startswith("1.toml:1: launch topic 'a/+' overlaps 'a/b' (0.toml:1)")
    assert len(bindings_of(MINIMAL, MINIMAL.replace("a/b", "a/c")).launches) == 2


def test_a_topic_may_launch_and_be_forwarded() -> None:
    """Launches and forwards use separate connections, so neither gets duplicates."""
    assert bindings_of(MINIMAL + forward("a/b", "x")).forwards


def test_all_toml_files_in_the_folder_are_loaded(tmp_path: Path) -> None:
    """Binding files load in name order, and files of other types are ignored (BIND-001)."""
    (tmp_path / "b.toml").write_text(forward("a/+", "x"))
    (tmp_path / "a.toml").write_text(MINIMAL)
    (tmp_path / "notes.txt").write_text("not a binding")
    assert [binding.file for binding in load(tmp_path).files] == ["a.toml", "b.toml"]
    assert check(tmp_path) == ()


def test_check_reports_errors_from_every_file(tmp_path: Path) -> None:
    """An invalid or unreadable file does not hide the errors of later files (BIND-001)."""
    (tmp_path / "a.toml").write_text("x = 1\n" + MINIMAL)
    (tmp_path / "b.toml").write_text(forward("a/+", "a/b"))
    (tmp_path / "c.toml").mkdir()
    (tmp_path / "d.toml").write_text(MINIMAL)
    found = [str(problem) for problem in check(tmp_path)]
    assert found == [
        "a.toml:1: unknown key 'x'; known: launch, forward, follow, schedule, service, extends",
        "b.toml:1: this forward creates a loop: a/+ -> a/b",
        "c.toml:1: cannot be read: Is a directory",
    ]


def test_missing_folder_error_suggests_a_fix(tmp_path: Path) -> None:
    (problem,) = check(tmp_path / "none")
    assert "does not exist; create it, or set ROOST_WORKLOADS" in str(problem)


def test_bundled_workloads_load() -> None:
    folder = Path(__file__).parents[3] / "workloads"
    names = {binding.file for binding in load(folder).files}
    assert {"federated-learning.toml", "word-count.toml", "sensor-summary.toml"} <= names


DUPLICATE_SCHEDULE = '\n[[schedule]]\nname = "n"\ncron = "@daily"\ntask.image = "program:x"'


@pytest.mark.parametrize(
    ("old", "new", "problem"),
    [
        ("0 3", "0 33", "0.toml:1: schedule 'n': cron"),
        ('"n"', "7", "0.toml:2: 'name' must be a non-empty string"),
        ('"program:x"', '"program:x"\nproplet = "{p}"', "0.toml:1: schedule 'n': "),
        ('"program:x"', '"program:x"\nenv.A = 2026-01-01', "dates and times as quoted strings"),
        ('"program:x"', f'"program:x"{DUPLICATE_SCHEDULE}',
         "0.toml:6: schedule 'n' is already defined at 0.toml:1"),
    ],
)  # fmt: skip
def test_invalid_schedule_is_reported_with_its_line(old: str, new: str, problem: str) -> None:
    """A schedule with an invalid field or a duplicate name fails to load (BIND-001, BIND-030)."""
    text = '[[schedule]]\nname = "n"\ncron = "0 3 * * *"\n[schedule.task]\nimage = "program:x"\n'
    assert any(problem in each for each in problems_of(text.replace(old, new)))
