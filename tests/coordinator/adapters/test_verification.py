"""A round's average is made again from what is kept, by another process."""

from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest
from roost.chassis.storage.store import Store
from roost.coordinator.adapters.aggregate_verification import (
    load_aggregated_updates,
    recompute_digest,
)
from roost.coordinator.adapters.model_cache import ModelCache
from roost.coordinator.adapters.update_spool import UpdateSpool
from roost.coordinator.core.handle import CoordinatorCore
from roost.coordinator.core.round.participants import (
    EMPTY,
    INVITED,
    PARTICIPANT,
    AcceptedUpdate,
    InvitedParticipants,
    Participant,
    participant_key,
)
from roost.protocol.round.formats.model import digest, parse_model
from roost.wire.refusal import RejectedError

from tests.coordinator.system_harness import update

BASE = b'{"w":[1.0,2.0],"b":0.5}'
BASE_DIGEST = digest(parse_model(BASE).tensors)
WEIGHTS = {"b": 3, "a": 5}


@pytest.fixture
def spool(tmp_path: Path) -> UpdateSpool:
    """The coordinator's folder of updates."""
    numbers = iter(range(100))
    return UpdateSpool(tmp_path / "spool", lambda: str(next(numbers)))


@pytest.fixture
def store(tmp_path: Path, spool: UpdateSpool) -> Store:
    """A round that invited b, c and a, of whom c sent nothing that counts."""
    store = Store(tmp_path / "state.sqlite", CoordinatorCore.kinds, CoordinatorCore.effects)
    store.put((INVITED, "r"), InvitedParticipants(("b", "c", "a")))
    store.put((PARTICIPANT, participant_key("r", "c")), EMPTY)
    for who, samples in WEIGHTS.items():
        tensors = {"w": np.asarray([samples / 3, 2.0]), "b": np.asarray(1 / samples)}
        taken = spool.store_update("r", who, update("r", tensors, samples))
        store.put(
            (PARTICIPANT, participant_key("r", who)),
            Participant(AcceptedUpdate(taken.spool, samples, {})),
        )
    return store


def test_recomputed_digest_matches_the_coordinators_aggregate(
    store: Store, spool: UpdateSpool, tmp_path: Path
) -> None:
    """ROUND-059."""
    models = ModelCache(tmp_path / "models")
    models.path(BASE_DIGEST).write_bytes(BASE)
    updates = load_aggregated_updates(store, tmp_path / "spool", "r")
    assert [(each.participant, each.num_samples) for each in updates] == [("b", 3), ("a", 5)]
    paths = [each.path for each in updates]
    made = models.aggregate(BASE_DIGEST, paths, list(WEIGHTS.values()), "r").digest
    assert recompute_digest(BASE, BASE_DIGEST, updates) == made
    assert recompute_digest(BASE, BASE_DIGEST, updates[:1]) == updates[0].digest() != made


def test_evicted_round_has_no_aggregated_updates(store: Store, tmp_path: Path) -> None:
    assert load_aggregated_updates(store, tmp_path / "spool", "older") == []


@pytest.mark.parametrize(
    ("spoil", "error"),
    [(Path.unlink, FileNotFoundError), (lambda path: path.write_bytes(b"{"), RejectedError)],
)
def test_missing_or_corrupt_update_fails_verification(
    store: Store, tmp_path: Path, spoil: Callable[[Path], object], error: type[Exception]
) -> None:
    updates = load_aggregated_updates(store, tmp_path / "spool", "r")
    spoil(updates[0].path)
    with pytest.raises(error):
        recompute_digest(BASE, BASE_DIGEST, updates)


def test_base_model_with_a_different_digest_is_rejected(store: Store, tmp_path: Path) -> None:
    updates = load_aggregated_updates(store, tmp_path / "spool", "r")
    with pytest.raises(RejectedError, match="digest"):
        recompute_digest(b'{"w":[1.0,2.5],"b":0.5}', BASE_DIGEST, updates)
