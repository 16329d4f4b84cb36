"""A training request is typed from the front end to the plan."""

import ast
import re
from pathlib import Path

import numpy as np
import pytest
from pydantic import ValidationError
from roost.client import training_requests
from roost.client.errors import UsageError
from roost.client.requests.draft import Draft
from roost.client.training_requests import parse_request
from roost.protocol.round.messages import OnTimeout, Until

CLIENT = Path(training_requests.__file__).parent
STEPS = ("requests/*.py", "trees/request.py", "project_requests.py", "tabular/model_*.py")
PLANS = ("training_requests.py", "dry_run.py", "submissions.py", "model_choice.py")
REQUEST_NAMES = {"request", "given", "filled", "fields", "order", "options", "user_fields"}
READERS_OF_RAW_FIELDS = {
    *("parse_request", "unknown_fields.py", "build_request"),  # They validate them.
    *("resume.py", "idempotency.py"),  # They compare a user's fields with a stored request.
}


def test_no_step_takes_a_request_as_a_dictionary():
    untyped = [
        f"{path.name}: {function.name}({parameter.arg})"
        for pattern in (*STEPS, *PLANS)
        for path in CLIENT.glob(pattern)
        for function in ast.walk(ast.parse(path.read_text(encoding="utf-8")))
        if isinstance(function, ast.FunctionDef)
        and READERS_OF_RAW_FIELDS.isdisjoint({path.name, function.name})
        for parameter in function.args.args
        if parameter.arg in REQUEST_NAMES
        and re.match(r"dict|Mapping|Fields|Any", ast.unparse(parameter.annotation))
    ]
    assert untyped == []


def test_parsing_converts_each_value_to_the_type_of_its_field():
    fields = {"rounds": np.int64(3), "participants": ["a"], "on_timeout": "aggregate"}
    request = parse_request("experiment", {**fields, "until": {"loss": 1}})
    assert (type(request.rounds), request.participants) == (int, ("a",))
    assert request.on_timeout is OnTimeout.AGGREGATE
    assert request.until == Until(loss=1.0)


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"rounds": 0}, "ExperimentStart: field 'rounds': input should be greater"),
        ({"k_of_n": "2"}, "ExperimentStart: field 'k_of_n': input should be a valid integer"),
        ({"sum_of": "3"}, "ExperimentStart: field 'sum_of': input should be a valid integer"),
        ({"task_wasm_image": ""}, "'' is not an image reference"),
        ({"architecture": ["trees"]}, "the architecture must be"),
        ({"among": {"labels": 7}}, "labels must map names to strings"),
        ({"reserve": ["a b"]}, "invalid proplet id 'a b'"),
    ],
)
def test_an_invalid_value_is_rejected_without_a_broker(fields, message):
    with pytest.raises(UsageError, match=message):
        parse_request("experiment", fields)


def test_a_changed_copy_records_which_fields_are_given():
    """A timeout that equals the default is still the user's, so no default replaces it."""
    request = parse_request("round", {"round_id": "r", "timeout_s": 300, "participants": []})
    changed = request.replace(timeout_s=None, participants=None, k_of_n=2)
    assert (request.has_timeout, request.has_participants) == (True, True)
    assert changed.fields == {"round_id": "r", "k_of_n": 2}
    with pytest.raises(ValidationError, match="frozen"):
        request.k_of_n = 2


def test_a_round_drops_the_fields_of_an_experiment():
    assert parse_request("round", {"round_id": "r", "cron": "02:00"}).fields == {"round_id": "r"}


def test_a_program_and_its_dataset_become_fields_of_the_message():
    request = parse_request("round", {"program": "pumps", "data": "attic"})
    draft = Draft.of(None, request.replace(round_id=None))
    assert draft.request.fields == {
        "task_wasm_image": "program:pumps",
        "model_uri": "pumps",
        "hyperparams": {"dataset": "attic"},
    }
