"""Model types: what each kind of model declares to the clients and the coordinator.

`base.ModelType` is the interface, and `registry` finds the type of a model or a request. The half
of a type that creates, runs and exports models is in `roost.modeling.runtimes`.

Commands for device owners import this package, so it must load without NumPy.
"""
