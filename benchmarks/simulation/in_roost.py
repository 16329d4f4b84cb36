"""The benchmark's task as a script for `roost try`. One case removes the line with `fl.cache`."""

import roost.train as fl
from fashion_task import ALPHA, create_model, load, train
from torch.utils.data import TensorDataset

load = fl.cache(load)
(x, y), test_set = load("train"), load("t10k")
data, model = fl.shard(TensorDataset(x, y), labels=y, alpha=ALPHA), create_model()
with fl.round(model, samples=len(data)):
    fl.log(loss=train(model, data))
