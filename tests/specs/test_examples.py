"""What the pages show as examples is accepted by the code that it is about."""

import json
import re
from pathlib import Path

import pytest
from roost.manager.bindings import load
from roost.manager.core.bindings.launch_expansion import expand_launch_message, read_launch_message
from roost.manager.core.bindings.model import LaunchRule
from roost.manager.core.bindings.parser import read_binding
from roost.manager.core.bindings.validation import check
from roost.protocol.round.formats.update import parse_update
from roost.protocol.task.request import TaskRequest
from roost.wire.refusal import RejectedError

SPECS = Path(__file__).parents[2] / "specs"
WORKLOADS = SPECS.parent / "docs/guides/tasks/workloads.md"
BLOB = "blob:operator/" + "0" * 64


def blocks(page: str | Path, language: str) -> list[str]:
    """Return the code blocks of a page in one language."""
    text = (SPECS / page).read_text()
    return re.findall(rf"^```{language}\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)


def tasks_of(rule: LaunchRule, message: str) -> list[TaskRequest]:
    """Return the tasks that a launching message makes."""
    return list(expand_launch_message(rule, read_launch_message(rule, message.encode())))


def test_binding_example_is_valid() -> None:
    """BIND-001, BIND-002."""
    (text,) = (block for block in blocks(WORKLOADS, "toml") if "texts/+" in block)
    bindings = check([read_binding("shelf.toml", text.encode())])
    assert [rule.topic for rule in bindings.launches] == ["texts/+"]
    assert [str(rule) for rule in bindings.forwards] == ["shelves/+/counts/+ -> dashboard/counts"]


def test_schedule_example_is_valid() -> None:
    """BIND-030."""
    (text,) = (block for block in blocks(WORKLOADS, "toml") if "[[schedule]]" in block)
    (rule,) = check([read_binding("nightly.toml", text.encode())]).schedules
    assert rule.name == "backup"


def test_service_example_is_valid() -> None:
    """BIND-031."""
    (text,) = (block for block in blocks(WORKLOADS, "toml") if "[[service]]" in block)
    (rule,) = check([read_binding("display.toml", text.encode())]).services
    assert rule.name == "display"


def test_example_message_launches_the_documented_task() -> None:
    """BIND-020."""
    (text,) = (block for block in blocks(WORKLOADS, "toml") if "texts/+" in block)
    rule = check([read_binding("shelf.toml", text.encode())]).launches[0]
    page = WORKLOADS.read_text()
    (message,) = re.findall(r"mosquitto_pub .*?-t texts/fiction -m '({.*?})'", page, re.DOTALL)
    (task,) = tasks_of(rule, message.replace("'$IMAGE'", BLOB))
    assert task.task_id == "t1"
    assert task.proplet == "proplet-1"
    assert task.deadline_s == 60
    assert task.env == {"TOP": "10"}
    assert task.inputs[0].text == "to be or not to be"
    assert task.outputs[0].topic == "shelves/fiction/counts/t1"


def test_task_request_examples_are_valid() -> None:
    hello, scan, report, display, watched, updated, digits, disk = (
        TaskRequest.decode(text.encode()) for text in blocks("task-protocol.md", "json")
    )
    assert hello.outputs[0].topic == "greetings/hello-1"
    assert report.after == (scan.task_id,)
    assert report.inputs[0].topic == scan.outputs[0].topic
    assert display.is_service
    assert watched.health is not None
    assert updated.update is not None
    assert disk.proplets == "all"
    assert digits.image.split() == ["program:digits", "oci://registry.example/digits:1"]


def test_update_example_is_valid() -> None:
    """UPDATE-001, UPDATE-002."""
    (text,) = blocks("round-protocol.md", "json")
    update = parse_update(text.encode())
    assert update.num_samples == 512
    assert [entry.name for entry in update.layout.entries] == ["b", "w"]
    with pytest.raises(RejectedError, match="bad_update"):
        parse_update(json.dumps({**json.loads(text), "update": {"w": [[1], [1, 2]]}}).encode())


@pytest.mark.parametrize(
    ("hyperparams", "text", "mount"),
    [
        ({"epochs": 1, "lr": 0.01}, '{"epochs":1,"lr":0.01}', "train?"),
        ({"dataset": "fruit"}, '{"dataset":"fruit"}', "fruit?"),
        (None, "{}", "train?"),
    ],
)
def test_training_task_has_the_documented_env_inputs_and_outputs(
    hyperparams: dict[str, object] | None, text: str, mount: str
) -> None:
    """ROUND-008."""
    rule, measuring, _ = load(SPECS.parent / "workloads").files[0].launches
    start: dict[str, object] = {
        "round_id": "r-1", "model_uri": "fl/models/global_model_v0", "participants": ["p1", "p2"],
        "task_wasm_image": BLOB, "k_of_n": 2, "timeout_s": 30,
    }  # fmt: skip
    if hyperparams is not None:
        start["hyperparams"] = hyperparams
    tasks = tasks_of(rule, json.dumps(start))
    assert [task.task_id for task in tasks] == ["r-1:p1", "r-1:p2"]
    assert tasks[0].proplet == "p1"
    assert tasks[0].env == {
        "ROUND_ID": "r-1", "MODEL_URI": "fl/models/global_model_v0", "PROPLET_ID": "p1",
        "HYPERPARAMS": text, "TIMEOUT_S": "30", "TIMEOUT_IS_DEFAULT": "false",
        "UPDATE_TYPE": "F32",
        "MAX_SAMPLES": "1000000000", "SUM_DEVICES": "2", "STEPS": "", "UPDATE_SCALE": "",
        "UPDATE_FORMAT": "safetensors", "SUM_ENCODING": "compatible", "ROUNDS_LEFT": "",
    }  # fmt: skip
    assert tasks[0].mounts == (mount,)
    assert tasks[0].deadline_s == 30
    assert tasks[0].limits.wall_s == 604_800
    assert [(each.name, each.topic) for each in tasks[0].inputs] == [
        ("model", "fl/models/global_model_v0")
    ]
    assert [(each.file, each.topic) for each in tasks[0].outputs] == [
        ("update", "fl/rounds/r-1/updates/p1")
    ]
    (measures, _) = tasks_of(measuring, json.dumps({**start, "measure_on": "all"}))
    (output,) = tasks[0].outputs
    assert measures == tasks[0].model_copy(
        update={
            "args": ("evaluate", "all"),
            "env": {
                k: text
                for k, text in tasks[0].env.items()
                if text and k not in ("UPDATE_FORMAT", "SUM_ENCODING")
            }
            | {"ROOST_BRANCH": ""},
            "outputs": (output.model_copy(update={"file": "metrics.json", "on_demand": None}),),
        }
    )


def test_guest_s_sets_a_time_limit_shorter_than_the_round() -> None:
    """A hung guest then fails long before an offline device times out (ROUND-008)."""
    rule, *_ = load(SPECS.parent / "workloads").files[0].launches
    start = {
        "round_id": "r-1", "model_uri": "fl/models/global_model_v0", "participants": ["p1"],
        "task_wasm_image": BLOB, "k_of_n": 1, "timeout_s": 3600, "guest_s": 30,
    }  # fmt: skip
    (task,) = tasks_of(rule, json.dumps(start))
    assert (task.deadline_s, task.limits.wall_s) == (3600, 30)
