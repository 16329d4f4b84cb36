"""The typed keys of the state that several parts of the core share.

A kind that only one module uses is defined there. The names are stored, so they never change.
"""

from collections.abc import Mapping
from typing import Final

from roost.chassis.pending_changes import Kind
from roost.coordinator.core.experiment.state import Experiment
from roost.coordinator.core.external_state import (
    BrokerConnectionState,
    PropletInfo,
    RejectedRoundStartRequest,
    TaskInfo,
)
from roost.coordinator.core.model.state import CompletedRollback, Rollback
from roost.coordinator.core.model.tensor_shapes import BaseModelShapes
from roost.coordinator.core.round.state import (
    PublishedRoundOutcome,
    Round,
    RoundStartPayload,
    UsedRoundIdRecord,
)
from roost.protocol.round.messages import ModelIndex
from roost.protocol.task.request import Limits

EXPERIMENT: Final[Kind[Experiment]] = Kind("experiment")
ROUND: Final[Kind[Round]] = Kind("round")
START_PAYLOAD: Final[Kind[RoundStartPayload]] = Kind("start")
SHAPES: Final[Kind[BaseModelShapes]] = Kind("shapes")
OUTCOME: Final[Kind[PublishedRoundOutcome]] = Kind("outcome")
USED_ROUND_ID: Final[Kind[UsedRoundIdRecord]] = Kind("past")
ROLLBACK: Final[Kind[Rollback]] = Kind("rollback")
COMPLETED_ROLLBACK: Final[Kind[CompletedRollback]] = Kind("rolled_back")

# Volatile state, rebuilt after each start:

CONNECTION: Final[Kind[BrokerConnectionState]] = Kind("connection")
MODEL_INDEX: Final[Kind[ModelIndex]] = Kind("index")
PROPLET: Final[Kind[PropletInfo]] = Kind("proplet")
OPERATOR_LABELS: Final[Kind[Mapping[str, str]]] = Kind("operator_labels")
PROPLET_COUNT: Final[Kind[int]] = Kind("proplet_count")
FREE_DISK_MB: Final[Kind[int]] = Kind("disk")
TASK: Final[Kind[TaskInfo]] = Kind("task")
TASK_LIMITS: Final[Kind[Mapping[str, Limits]]] = Kind("limits")
"""The size limits that the manager's bindings give the tasks of rounds, by start topic."""
UNBOUND: Final[Kind[bool]] = Kind("unbound")
"""The start topics and request fields for which the manager has no binding."""
REJECTED_START: Final[Kind[RejectedRoundStartRequest]] = Kind("refused")
ORPHAN_SINCE: Final[Kind[float]] = Kind("stray")
"""When a task of each unknown round was first seen."""
CHECKED_PARTICIPANTS: Final[Kind[int]] = Kind("seen")
"""The number of each round's first participants that have passed its check for presence."""
STATUS_SINCE: Final[Kind[float]] = Kind("status_since")
"""When each running round began to aggregate or to publish."""
FINISHED_TASKS: Final[Kind[tuple[str, ...]]] = Kind("read")
"""The tasks of each model's last round whose updates the devices may discard."""
