"""Averages a round's kept updates again, and compares the result with the round's model."""

import os
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from roost.chassis.core import migrations_of
from roost.chassis.errors import StateDamaged, StateNewer
from roost.chassis.store import Store
from roost.cli.errors import CliError, UsageProblem
from roost.cli.state import StateDir
from roost.cli.upkeep.contents import DATABASE
from roost.cli.upkeep.snapshot import copy_database
from roost.client.connection import Wire
from roost.client.models import find_version
from roost.coordinator.adapters.recount import (
    SUM_OF_ALL,
    CountedUpdate,
    average_again,
    counted_updates,
)
from roost.coordinator.core.errors import StrategyFailed
from roost.coordinator.core.handle import CoordinatorCore
from roost.coordinator.core.strategies import Strategy
from roost.coordinator.core.strategy_loader import add_folder, load
from roost.protocol.round.messages import DEFAULT_MODEL_NAME, RoundComplete
from roost.protocol.round.model import digest, parse_model
from roost.wire.refusal import Refused


def kept_updates(state: StateDir, round_id: str) -> list[CountedUpdate]:
    """The updates of a round that the coordinator of this state folder keeps.

    Raises:
        UsageProblem: the state folder has no coordinator.
        CliError: the updates of this round are no longer kept.
    """
    folder = state.service("coordinator")
    if not (folder / DATABASE).exists():
        raise UsageProblem(
            f"there is no coordinator's state in {state.root}: run this on the coordinator's "
            "machine, and name its state folder with --state"
        )
    with _opened_copy(folder / DATABASE) as store:
        updates = counted_updates(store, folder / "spool", round_id)
    if not all(each.path.exists() for each in updates) or not updates:
        raise _gone(round_id)
    return updates


@contextmanager
def _opened_copy(database: Path) -> Iterator[Store]:
    with TemporaryDirectory(prefix="roost-") as folder:
        copy = Path(folder, DATABASE)
        copy_database(database, copy)
        try:
            store = Store(
                copy, CoordinatorCore.kinds, CoordinatorCore.effects, migrations_of(CoordinatorCore)
            )
        except (StateDamaged, StateNewer) as problem:
            raise CliError(str(problem).replace(str(copy), str(database))) from problem
        with closing(store):
            yield store


def recount(
    wire: Wire,
    outcome: RoundComplete,
    updates: list[CountedUpdate],
    timeout_s: float,
    state: StateDir,
) -> tuple[int, int] | None:
    """Average the updates again, and compare the result with the model on its topic.

    Returns:
        Of a round whose updates came as one sum, which is added again: how many devices are in it,
        and how many agreed to that. Else None.

    Raises:
        CliError: the models differ, or what they are made of is no longer kept.
        WaitedTooLong: a model did not arrive.
    """
    assert outcome.base_model is not None
    assert outcome.model_topic is not None
    base = find_version(wire, DEFAULT_MODEL_NAME, outcome.base_model)
    kept = state.service("coordinator") / "models" if outcome.strategy_resumed else None
    by = _strategy(outcome) if outcome.strategy is not None else None
    late = {each.late.digest: each.late.model_uri for each in updates if each.late}
    try:
        older = {digest: wire.fetch(topic, timeout_s) for digest, topic in late.items()}
        content = wire.fetch(base.topic, timeout_s)
        before = outcome.non_trainable is None  # the coordinator was of an earlier version
        made = average_again(content, base.digest, updates, by, kept, older, learns_all=before)
        found = digest(parse_model(wire.fetch(outcome.model_topic, timeout_s)).tensors)
    except FileNotFoundError:
        raise _gone(outcome.round_id) from None
    except (Refused, StrategyFailed) as problem:
        raise CliError(f"round {outcome.round_id} cannot be averaged again: {problem}") from problem
    if not made == found == outcome.model_digest:
        file = f", or the file of strategy '{by.name}'," if by is not None else ""
        why = f". An update{file} was changed since" if found == outcome.model_digest else ""
        raise CliError(
            f"{outcome.model_topic} is not the average of the updates that the coordinator keeps. "
            f"The average has the digest {made}, the model on the topic {found}, and the round's "
            f"outcome names {outcome.model_digest}{why}",
            expected=made,
            found=found,
        )
    if updates[0].participant != SUM_OF_ALL:
        return None
    from roost.cli.adding_again import add_parts_again  # noqa: PLC0415 - not for other rounds

    return add_parts_again(state, outcome.round_id, updates[0].path, content)


def _strategy(outcome: RoundComplete) -> Strategy:
    """The strategy by which a round was averaged; it may be one of the user's own.

    Raises:
        CliError: it is not here.
    """
    if (folder := os.environ.get("ROOST_STRATEGIES")) is not None:
        add_folder(folder)
    try:
        return load(outcome.strategy, outcome.strategy_settings)
    except Refused as problem:
        raise CliError(
            f"round {outcome.round_id} cannot be averaged again: {problem.detail}. If the strategy "
            "is one of your own, name its folder in ROOST_STRATEGIES, as for the coordinator"
        ) from problem


def _gone(round_id: str) -> CliError:
    return CliError(
        f"the updates of round {round_id} are no longer kept: the coordinator keeps those of the "
        "last few rounds (ROOST_KEEP_UPDATES)"
    )
