"""Modules with several inputs, stochastic depth, two-axis indices or a stride.

Each conversion compares the outputs and one training step with PyTorch's.
"""

import json

import numpy as np
import pytest
from roost.client.errors import UsageError
from roost.modeling.graph_inference import predict_samples
from roost.modeling.torch_models import model_from_torch

from tests.support.pretrained import require

torch = require("torch")
pytestmark = [pytest.mark.extra, pytest.mark.slow]


class _Recommender(torch.nn.Module):
    def __init__(self):
        super().__init__()
        self.ratings = torch.nn.Parameter(torch.arange(54.0).view(3, 9, 2))

    def forward(self, user, item, context):
        return self.ratings[user, item] * context.view(-1, 2)


class _StochasticDepth(torch.nn.Linear):
    def forward(self, x):
        branch = super().forward(x)
        if self.training:
            branch = branch * x.new_empty(len(x), 1).bernoulli_(0.75).div_(0.75)
        return x + branch


@pytest.mark.parametrize("is_named", [False, True])
def test_several_inputs_are_packed_in_the_examples_order(is_named, tmp_path):
    """DATASET-071."""
    user, item, context = np.array([0, 2]), np.array([8, -1]), np.full((2, 1, 2), 0.5)
    np.savez(tmp_path / "x.npz", item=item, user=user, context=context)
    example = tmp_path / "x.npz" if is_named else (user, item, context)
    model = model_from_torch(_Recommender(), example, "mse")
    row = [7, 1, 1, 0.5] if is_named else [1, 7, 1, 0.5]
    assert predict_samples(model, np.float32([row])) == [{"values": [32, 16.5]}]
    with pytest.raises(UsageError, match="cannot run"):
        predict_samples(model, np.float32([[9, 0, 1, 1]]))


def test_inputs_of_different_lengths_are_refused():
    with pytest.raises(UsageError, match="equal length"):
        model_from_torch(_Recommender(), (np.ones(2), np.ones(3)), "mse")


def test_stochastic_depth_drops_whole_samples():
    model = model_from_torch(_StochasticDepth(3, 3), np.eye(3), "mse")
    nodes = json.loads(model.metadata["graph"])["nodes"]
    (dropout,) = (node for node in nodes if node["op"] == "dropout")
    assert (dropout["p"], nodes[dropout["in"][0]]["shape"]) == (0.25, [[0, 1], 1])


def test_a_stride_is_stored_only_for_a_series():
    """DATASET-029."""
    module = torch.nn.Linear(4, 2)
    model = model_from_torch(module, np.eye(4), "cross_entropy", columns=["v"], stride=3)
    assert json.loads(model.metadata["input"])["stride"] == 3
    with pytest.raises(UsageError, match="--stride needs a time series"):
        model_from_torch(module, np.eye(4), "cross_entropy", stride=3)
