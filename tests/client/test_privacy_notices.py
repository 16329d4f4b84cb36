"""The notices that a private request prints before it starts."""

from typing import Any

import pytest
from roost.client.requests.privacy_notices import disclosure_notices

from tests.support.partial_requests import partial_request

SUM = {"update_type": "sum"}


@pytest.mark.parametrize(
    ("fields", "is_disclosed"),
    [
        (SUM, True),
        ({"sum_of": 5, "hyperparams": {"lr": 0.1}}, True),
        ({**SUM, "hyperparams": {"holdout": 0.1}}, False),
        ({**SUM, "hyperparams": {"holdout": 0}}, False),
        ({**SUM, "epsilon": 3}, False),
        ({**SUM, "task_wasm_image": "program:mine"}, False),
    ],
)
def test_notice_warns_if_held_out_metrics_may_come_from_a_single_device(
    fields: dict[str, Any], is_disclosed: bool
) -> None:
    """By default, devices below 200 rows hold nothing out and add nothing to those totals."""
    assert (
        "come from a single device" in " ".join(disclosure_notices(partial_request(fields), None))
    ) is is_disclosed


@pytest.mark.parametrize(
    ("fields", "is_disclosed"),
    [
        ({**SUM, "promote": True}, True),
        ({**SUM, "evaluate_every": 5}, True),
        ({**SUM, "promote": True, "test_on": "lab"}, False),
        (SUM, False),
    ],
)
def test_notice_warns_if_one_version_is_scored_in_several_sums(fields, is_disclosed):
    assert (
        "several secure sums" in " ".join(disclosure_notices(partial_request(fields), None))
    ) is is_disclosed


@pytest.mark.parametrize(
    ("fields", "is_disclosed"),
    [
        ({**SUM, "objective": "max:auc"}, True),
        ({**SUM, "hyperparams": {"auc": True}}, True),
        ({**SUM, "objective": "max:auc", "task_wasm_image": "program:mine"}, True),
        ({**SUM, "objective": "min:loss", "hyperparams": {"auc": False}}, False),
        ({**SUM, "objective": "max:auc", "epsilon": 3}, False),
        (SUM, False),
    ],
)
def test_notice_warns_that_an_auc_reveals_single_rows(fields, is_disclosed):
    notices = " ".join(disclosure_notices(partial_request(fields), None))
    assert ("each evaluated row's class and nearly exact score" in notices) is is_disclosed
