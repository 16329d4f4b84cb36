"""An alias of `roost.manager.core.bindings.topics` for programs that use earlier releases."""

from roost.manager.core.bindings.topics import WorkloadTopics, topics_of

__all__ = ["WorkloadTopics", "topics_of"]
