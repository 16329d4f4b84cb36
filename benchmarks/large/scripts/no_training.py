"""A Roost client of the synthetic model. Arguments: millions of parameters, and the step."""

import sys

import roost.train as fl
from synthetic import make_model, train

model = make_model(int(sys.argv[1]))
for _ in fl.rounds(model, samples=1):
    train(model.values(), float(sys.argv[2]))
