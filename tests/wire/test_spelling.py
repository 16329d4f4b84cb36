"""The near-miss rule for handwritten fields (WIRE-011)."""

import json

import pytest
from roost.protocol.round.messages import EvaluationStart, ExperimentStart, ModelRequest
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.schedule import SetSchedule
from roost.wire.refusal import RejectedError
from roost.wire.spelling import check_fields, spelling_hint


@pytest.mark.parametrize(
    ("kind", "fields", "intended"),
    [
        (TaskRequest, {"imgae": 1}, "image"),
        (TaskRequest, {"mounds": 1}, "mounts"),
        (TaskRequest, {"environment": 1}, "env"),
        (TaskRequest, {"GPU": True, "gpu": None}, "gpu"),
        (TaskRequest, {"limits": {"memory": 1}}, "limits.memory_mb"),
        (TaskRequest, {"outputs": [{}, {"sum": {"atLeast": 5}}]}, "outputs.1.sum.at_least"),
        (SetSchedule, {"task": {"mount": []}}, "task.mounts"),
        (ExperimentStart, {"until": {"los": 1}}, "until.loss"),
        (ModelRequest, {"action": "delete", "version": 3}, "versions"),
    ],
)
def test_near_miss_is_rejected_with_the_right_spelling(kind, fields, intended):
    with pytest.raises(RejectedError, match=f"did you mean '{intended}'"):
        kind.decode_handwritten(json.dumps(fields).encode())


@pytest.mark.parametrize("kind", [TaskRequest, EvaluationStart, ExperimentStart])
def test_unrelated_fields_pass(kind):
    names = (
        "id name note comment description tags labels owner project cpu workers min_samples "
        "update_time requested_at request_id created_at epochs _strategy #mounts"
    )
    for name in names.split():
        assert check_fields({name: 1}, kind.known_fields()) == (name,)


def test_near_miss_of_a_present_field_and_free_form_keys_pass():
    fields = {"timeout": 1, "timeout_s": 2, "hyperparams": {"stratgy": 1}}
    assert check_fields(fields, ExperimentStart.known_fields()) == ("timeout",)


def test_report_is_bounded():
    fields = {f"{number}{'x' * 100}": 1 for number in range(1000)}
    assert [len(name) for name in check_fields(fields, {"x": {}})] == [64] * 10


def test_hint_is_empty_without_a_near_miss():
    assert spelling_hint("tpoic", ["topic"]) == " (did you mean 'topic'?)"
    assert spelling_hint("other", ["topic"]) == ""


def test_invalid_json_is_reported_as_such():
    with pytest.raises(RejectedError, match="invalid JSON"):
        TaskRequest.decode_handwritten(b'{"imgae": 1,}')
    with pytest.raises(RejectedError, match="occurs twice"):
        TaskRequest.decode_handwritten(b'{"task_id": "t", "image": "program:x", "v": 1, "v": 1}')


def test_allowed_field_is_neither_rejected_nor_reported():
    assert check_fields({"batch": 1}, {"match": {}}, allowed=("batch",)) == ()
