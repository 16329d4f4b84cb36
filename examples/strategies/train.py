"""Linear regression by gradient descent, with two tensors."""

import numpy as np
import roost.train as fl
from problem import OWNER, X, Y, gradient

x, y = fl.shard((X, Y), people=OWNER)
weights, bias = np.zeros(5), np.zeros(1)
fl.evaluate(lambda: {"loss": ((x @ weights + bias - y) ** 2).mean()}, samples=len(x))
with fl.round({"weights": weights, "bias": bias}, samples=len(x)):
    for _ in range(10):
        weights -= 0.05 * gradient(weights, x, y - bias)
        bias -= 0.05 * (x @ weights + bias - y).mean()
