"""The coordinator of federated rounds: quorums, aggregation, model versions and experiments.

The package's exception hierarchy::

    CoordinatorError
    ├── StrategyError           a strategy raised an exception or returned an invalid result
    ├── ResumeError             an experiment cannot be resumed
    └── IllegalTransitionError  a round or experiment made a move that is not allowed: a bug
"""
