"""The REST route that creates a model."""

from unittest.mock import Mock

import pytest
from roost.client.trees import initial_model

from tests.client.test_request_parity import front_ends, site
from tests.support.model_versions import version

__all__ = ["front_ends", "site"]


@pytest.fixture
def publish(monkeypatch):
    mock = Mock(return_value=version(0))
    monkeypatch.setattr(initial_model, "publish_model_from_devices", mock)
    return mock


def create(front_ends, **fields):
    return front_ends.harness.call("POST", "/api/v1/models", json={"name": "new", **fields})


def test_trees_on_two_devices_get_their_sum_size(front_ends, publish):
    assert create(front_ends, data="rows", architecture="trees", sum_of=2).status_code == 201
    assert publish.call_args.kwargs["sum_of"] == 2


@pytest.mark.parametrize("fields", [{"data": "rows", "sum_of": 2}, {"layers": [2, 2], "sum_of": 3}])
def test_an_inapplicable_sum_size_is_refused(front_ends, publish, fields):
    response = create(front_ends, **fields)
    assert (response.status_code, "sum_of" in response.text, publish.called) == (422, True, False)
