"""Requests with an AUC or class weights that the built-in guest cannot fulfill (ROUND-064)."""

import pytest
from roost.client.errors import RoostError, UsageError
from roost.client.requests import guest_checks
from roost.client.requests.defaults import default_image
from roost.client.requests.idempotency import reject_conflicting_request
from roost.protocol.round.messages import RoundStart
from roost.tables import InputColumn, OutputColumn, Schema

from tests.coordinator.world import version
from tests.support.partial_requests import partial_request

PRIVATE = {"dp_sgd": {"noise": 1, "rate": 0.1, "steps": 1, "clip": 1, "count_noise": 1}}


def test_only_the_built_in_guest_is_asked_for_an_auc():
    request = {"task_wasm_image": default_image(), "objective": "max:auc"}
    assert guest_checks.request_objective_metric(partial_request(request)).hyperparams == {
        "auc": True
    }
    for other in ({"task_wasm_image": "program:train"}, {"objective": "min:loss"}):
        assert (
            guest_checks.request_objective_metric(partial_request(request | other)).fields
            == request | other
        )


def test_a_request_for_the_best_auc_can_be_repeated():
    given = {"task_wasm_image": default_image(), "objective": "max:auc", "hyperparams": {"lr": 1}}
    sent = guest_checks.request_objective_metric(partial_request(given)).fields
    reject_conflicting_request("experiment", "e", given, sent)
    with pytest.raises(RoostError, match="hyperparams was"):
        reject_conflicting_request(
            "experiment", "e", {"hyperparams": {"lr": 1}}, sent | {"objective": None}
        )


def test_a_request_that_omits_an_explicit_setting_is_no_repeat():
    given, sent = {"dataset": "d"}, {"hyperparams": {"dataset": "d", "lr": 0.5}}
    with pytest.raises(RoostError, match="hyperparams was"):
        reject_conflicting_request("experiment", "e", {"hyperparams": given}, sent)


@pytest.mark.parametrize(
    ("classes", "fields", "message"),
    [
        ("abc", {"hyperparams": {"auc": True}}, "AUC needs two classes, but .* has 3"),
        ("ab", {"hyperparams": {"auc": True, **PRIVATE}}, "use --objective min:loss"),
        ("ab", {"hyperparams": {"class_weight": "balanced", **PRIVATE}}, "store a threshold"),
        ("ab", {"hyperparams": {"class_weight": {"c": 2}}}, "names 'c', but .* are a, b"),
        ("", {"hyperparams": {"class_weight": "balanced"}}, "that predicts classes"),
        (
            "ab",
            {"hyperparams": {"auc": True}, "update_type": "sum", "sum_encoding": "compatible"},
            "no room for an AUC",
        ),
    ],
)
def test_a_request_that_must_fail_is_rejected(monkeypatch, classes, fields, message):
    schema = Schema((InputColumn("x"),), OutputColumn("y", tuple(classes)))
    monkeypatch.setattr(guest_checks, "model_schema", lambda *_: schema)
    monkeypatch.setattr(guest_checks, "find_hyperparams_error", lambda _: None)
    request = RoundStart.model_construct(task_wasm_image=default_image(), **fields)
    with pytest.raises(UsageError, match=message):
        guest_checks.check_guest_request(None, request, version(0))
