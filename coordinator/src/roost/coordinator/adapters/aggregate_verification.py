"""Verification of a round's model by aggregating its retained updates again.

This runs in a separate process from the coordinator. It reads a copy of the database and the spool
files, and modifies neither.
"""

import shutil
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from roost.chassis.files import map_readonly
from roost.chassis.storage.store import Store
from roost.chassis.transfer.blobs import hard_link
from roost.coordinator.adapters.model_cache import ModelCache
from roost.coordinator.adapters.strategy_states import StrategyStateStore
from roost.coordinator.adapters.tensor_files import file_layout
from roost.coordinator.core.round.participants import (
    INVITED,
    PARTICIPANT,
    InvitedParticipants,
    Participant,
    StaleUpdateOrigin,
    participant_key,
)
from roost.coordinator.core.round.secure_aggregation import SUMMED, SecureSum
from roost.coordinator.core.round.state import Round
from roost.coordinator.core.strategies import Strategy
from roost.protocol.round.formats.tensorfile import digest_file

SECURE_TOTAL_ID: Final = "all"
"""The placeholder participant id for a secure aggregation total."""


@dataclass(frozen=True, slots=True)
class AggregatedUpdate:
    """An update that was included in a round's aggregate.

    Attributes:
        participant: The id of the sender.
        num_samples: The update's weight.
        path: Its file in the spool.
        metrics: The participant's training metrics.
        late: The older model that it was trained from, or None for the round's base model.
        secret: The seed of the strategy's random numbers in its round.
    """

    participant: str
    num_samples: int
    path: Path
    metrics: Mapping[str, float] = field(default_factory=dict)
    late: StaleUpdateOrigin | None = None
    secret: str = field(default="", repr=False)

    def digest(self) -> str:
        """Return the digest of the update's tensors.

        Raises:
            FileNotFoundError: If the update is no longer retained.
            roost.wire.refusal.RejectedError: If the file is damaged.
        """
        with map_readonly(self.path) as content:
            return digest_file(content, file_layout(self.path))


def load_aggregated_updates(store: Store, spool: Path, round_id: str) -> list[AggregatedUpdate]:
    """Return a round's updates in aggregation order, or none if they are no longer retained.

    Args:
        store: The coordinator's store, or a copy of it.
        spool: The coordinator's spool directory.
        round_id: The id of the round.
    """
    total: SecureSum | None = store.get((SUMMED, round_id))
    round_: Round | None = store.get(("round", round_id))
    secret = round_.policy.averaging.secret if round_ and round_.policy.averaging else ""
    if total is not None and round_ is not None:
        samples = total.samples(round_.policy.max_samples)
        return [
            AggregatedUpdate(
                SECURE_TOTAL_ID, samples, spool / total.spool, total.metrics, None, secret
            )
        ]
    invited: InvitedParticipants | None = store.get((INVITED, round_id))
    updates = []
    for name in invited.participants if invited else ():
        participant: Participant | None = store.get((PARTICIPANT, participant_key(round_id, name)))
        if participant is not None and participant.accepted is not None:
            update = participant.accepted
            path = spool / update.spool
            updates.append(
                AggregatedUpdate(
                    name, update.num_samples, path, update.metrics, update.late, secret
                )
            )
    return updates


def recompute_digest(
    base: bytes | Path,
    base_digest: str,
    updates: Sequence[AggregatedUpdate],
    strategy: Strategy | None = None,
    resumed: Path | None = None,
    older: Mapping[str, bytes | Path] | None = None,
    *,
    all_trainable: bool = False,
) -> str:
    """Aggregate updates exactly as the coordinator does, and return the result's digest.

    Args:
        base: The round's base model, as published on its topic, or a file that holds it.
        base_digest: The expected digest of its tensors.
        updates: All accepted updates, in order.
        strategy: The round's strategy, or None for FedAvg.
        resumed: The coordinator's model directory, if the strategy resumed from a state in it.
        older: The models that stale updates were trained from, by digest.
        all_trainable: Whether to aggregate as earlier releases did. See `aggregate_updates`.

    Raises:
        FileNotFoundError: If an update or the strategy's state is no longer retained.
        roost.wire.refusal.RejectedError: If a model has the wrong digest or a file is damaged.
    """
    with TemporaryDirectory(prefix="roost-") as folder:
        models = ModelCache(Path(folder), sync_later=lambda _path: None)
        for digest, content in {**(older or {}), base_digest: base}.items():
            incoming = models.incoming_path("base")
            if not isinstance(content, Path):
                incoming.write_bytes(content)
            elif not hard_link(content, incoming):
                shutil.copyfile(content, incoming)
            models.add_fetched_file(incoming, digest)
        if strategy is not None and resumed is not None:
            stored = StrategyStateStore(resumed / "states", time.time)
            for path, copy in zip(
                stored.paths(base_digest, strategy),
                models.states.paths(base_digest, strategy),
                strict=True,
            ):
                copy.symlink_to(path.resolve(strict=True))
        weights = [update.num_samples for update in updates]
        metrics = [update.metrics for update in updates]
        paths = [update.path for update in updates]
        late = {update.path: update.late for update in updates if update.late}
        result = models.aggregate(
            base_digest,
            paths,
            weights,
            "again",
            strategy,
            metrics,
            late,
            all_trainable=all_trainable,
            clients=[update.participant for update in updates],
            secret=updates[0].secret,
        )
        return result.digest
