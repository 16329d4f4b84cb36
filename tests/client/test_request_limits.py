"""Requests that exceed a limit are refused with a remedy."""

from unittest.mock import Mock

import pytest
from roost.client.errors import UsageError
from roost.client.requests.defaults import build_request
from roost.client.requests.initial_model_creation import ensure_program_model
from roost.protocol.task.request import TaskRequest

from tests.support.partial_requests import partial_request


@pytest.mark.parametrize("name", ["a" * 38, "train.v2"])
def test_program_name_that_cannot_name_a_model_is_refused_before_it_runs(name):
    connection = Mock()
    with pytest.raises(UsageError, match=rf"'{name}' is not a valid name .* --model"):
        ensure_program_model(
            connection, partial_request({"task_wasm_image": f"program:{name}", "model_uri": name})
        )
    assert not connection.mock_calls


@pytest.mark.parametrize("sizes", [[4_400_000], [1_000_000] * 5])
def test_oversized_inputs_are_refused_with_a_remedy(sizes):
    inputs = [{"name": f"in{index}", "base64": "A" * size} for index, size in enumerate(sizes)]
    with pytest.raises(UsageError, match=r"about 3 MB of files.* --dataset"):
        build_request(TaskRequest, {"task_id": "t", "image": "program:x", "inputs": inputs})
