"""The public functions of `roost.modeling`, which is otherwise private."""
