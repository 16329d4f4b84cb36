"""SCAFFOLD (Karimireddy et al. 2020) with option II for the control variates."""

import numpy as np
import roost.train as fl
from problem import OWNER, X, Y, gradient

STEPS, LR = 10, 0.05

x, y = fl.shard((X, Y), people=OWNER)
weights, control, own_control = np.zeros(5), np.zeros(5), np.zeros(5)
model = {"weights": weights, "control": control, "own_control": own_control}
fl.evaluate(lambda: {"loss": ((x @ weights - y) ** 2).mean()}, samples=len(x))
# The algorithm weights all clients equally.
with fl.round(model, samples=1, keep="own_control", non_trainable="control"):
    start = weights.copy()
    for _ in range(STEPS):
        weights -= LR * (gradient(weights, x, y) - own_control + control)
    change = (start - weights) / (STEPS * LR) - control
    own_control += change
    control += fl.settings["sampled_share"] * change
