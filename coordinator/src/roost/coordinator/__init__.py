"""Everything about federated rounds: quorum, averaging, model numbers, experiments.

Error tree of this package::

    CoordinatorError
    ├── StrategyFailed      a strategy raised an exception, or did not return what it should
    └── IllegalTransition   a round was pushed where its table does not lead: a bug of ours
"""
