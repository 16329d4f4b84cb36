"""Verification of a round's model by aggregating its stored updates again."""

import os
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

from roost.chassis.core import migrations_of
from roost.chassis.errors import CorruptStateError, StateTooNewError
from roost.chassis.storage.store import Store
from roost.client.errors import RoostError, UsageError
from roost.client.models import find_version
from roost.client.mqtt.connection import BrokerConnection
from roost.coordinator.adapters.aggregate_verification import (
    SECURE_TOTAL_ID,
    AggregatedUpdate,
    load_aggregated_updates,
    recompute_digest,
)
from roost.coordinator.adapters.model_cache import model_file_digest
from roost.coordinator.core.aggregation.strategy_loader import add_strategy_directory, load
from roost.coordinator.core.errors import StrategyError
from roost.coordinator.core.handle import CoordinatorCore
from roost.coordinator.core.strategies import Strategy
from roost.protocol.round.messages import DEFAULT_MODEL_NAME, RoundComplete
from roost.site.backup.file_selection import DATABASE
from roost.site.backup.snapshot import copy_database
from roost.site.state_dir import StateDir
from roost.site.store.location import state_file
from roost.site.store.stored_files import folder_with_files
from roost.wire.refusal import RejectedError


def load_stored_updates(state: StateDir, round_id: str, scratch: Path) -> list[AggregatedUpdate]:
    """Return the updates of a round that the state folder's coordinator has stored.

    Updates in an object store are downloaded into the temporary folder `scratch`.

    Raises:
        UsageError: If the state folder has no coordinator.
        RoostError: If the round's updates are no longer stored.
    """
    with state_file(state, "coordinator") as file:
        if file is None:
            raise UsageError(
                f"no coordinator state in {state.root}: run this on the coordinator's machine, and "
                "specify its state folder with --state"
            )
        with _opened_copy(file) as store:
            updates = load_aggregated_updates(store, Path("spool"), round_id)
    names = [update.path.as_posix() for update in updates]
    folder = folder_with_files(state, "coordinator", names, scratch)
    updates = [replace(update, path=folder / update.path) for update in updates]
    if not all(update.path.exists() for update in updates) or not updates:
        raise _updates_deleted_error(round_id)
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
        except (CorruptStateError, StateTooNewError) as error:
            raise RoostError(str(error).replace(str(copy), str(database))) from error
        with closing(store):
            yield store


def verify_round(
    connection: BrokerConnection,
    outcome: RoundComplete,
    updates: list[AggregatedUpdate],
    timeout_s: float,
    state: StateDir,
) -> tuple[int, int] | None:
    """Aggregate the updates again, and compare the result with the published model.

    Returns:
        With secure aggregation, whose sum is also recomputed: the number of devices in the sum and
        of committee members who signed that set. Otherwise None.

    Raises:
        RoostError: If the models differ, or their inputs are no longer stored.
        NotFound: If the round's result, or a version that an update was based on, is deleted.
        WaitTimeoutError: If a model does not arrive in time.
    """
    with TemporaryDirectory(prefix="roost-") as folder:

        def download(topic: str) -> Path:
            find_version(connection, DEFAULT_MODEL_NAME, topic)  # Do not wait for a deleted one.
            path = Path(folder, topic.rpartition("/")[2])
            connection.download(topic, path, timeout_s)
            return path

        assert outcome.base_model is not None
        base = find_version(connection, DEFAULT_MODEL_NAME, outcome.base_model)
        base_file = download(base.topic)
        models_dir = None
        if outcome.strategy_resumed:
            states = [f"models/states/{base.digest}."]
            models_dir = folder_with_files(state, "coordinator", states, Path(folder)) / "models"
        _check_aggregate(outcome, updates, models_dir, base_file, base.digest, download)
        if updates[0].participant != SECURE_TOTAL_ID:
            return None
        from roost.doctor.secure_sum_verification import verify_secure_sum  # noqa: PLC0415 - only for secure sums

        return verify_secure_sum(state, outcome.round_id, updates[0].path, base_file)


def _check_aggregate(
    outcome: RoundComplete,
    updates: list[AggregatedUpdate],
    models_dir: Path | None,
    base_file: Path,
    base_digest: str,
    download: Callable[[str], Path],
) -> None:
    """Raise `RoostError` unless the updates' aggregate is the round's published model."""
    assert outcome.model_topic is not None
    strategy = _load_strategy(outcome) if outcome.strategy is not None else None
    late = {update.late.digest: update.late.model_uri for update in updates if update.late}
    try:
        older = {digest: download(topic) for digest, topic in late.items()}
        # Stored: 0.1.0
        is_legacy = outcome.non_trainable is None  # An earlier release ran this round.
        made = recompute_digest(
            base_file, base_digest, updates, strategy, models_dir, older, all_trainable=is_legacy
        )
        actual = model_file_digest(download(outcome.model_topic))
    except FileNotFoundError:
        raise _updates_deleted_error(outcome.round_id) from None
    except (RejectedError, StrategyError) as error:
        raise RoostError(f"cannot recompute round {outcome.round_id}: {error}") from error
    if not made == actual == outcome.model_digest:
        file = f", or the file of strategy '{strategy.name}'," if strategy is not None else ""
        hint = f". An update{file} has been modified" if actual == outcome.model_digest else ""
        raise RoostError(
            f"{outcome.model_topic} does not match the aggregate of the coordinator's stored "
            f"updates. The aggregate has digest {made}, the published model {actual}, and the "
            f"round's outcome records {outcome.model_digest}{hint}",
            expected=made,
            found=actual,
        )


def _load_strategy(outcome: RoundComplete) -> Strategy:
    """Load the round's aggregation strategy, which may be a custom one.

    Raises:
        RoostError: If the strategy is not available on this machine.
    """
    if (folder := os.environ.get("ROOST_STRATEGIES")) is not None:
        add_strategy_directory(folder)
    try:
        return load(outcome.strategy, outcome.strategy_settings)
    except RejectedError as error:
        raise RoostError(
            f"cannot recompute round {outcome.round_id}: {error.detail}. For a custom strategy, "
            "set ROOST_STRATEGIES to its folder, as for the coordinator"
        ) from error


def _updates_deleted_error(round_id: str) -> RoostError:
    return RoostError(
        f"the updates of round {round_id} are no longer stored: the coordinator keeps only the "
        "last few rounds (ROOST_KEEP_UPDATES), as far as they fit into ROOST_KEEP_MB"
    )
