"""The rounds and updates that a model version was trained with (MODEL-089).

Version numbers do not reveal this, because a restart or a rollback continues the numbering. Devices
read it from the model's label, to number their rounds and to select their client state.
"""

import hashlib
import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass
from typing import Final

from roost.chassis.pending_changes import Kind
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.messages import ModelIndex
from roost.protocol.round.reserve_launch_ids import round_id_of_launch

KIND: Final[Kind["Ancestry"]] = Kind("ancestry")
MAX_RUNS: Final = 32
MAX_UNCOUNTED: Final = 512
_HASH_DIGITS: Final = 8


@dataclass(frozen=True, slots=True)
class Ancestry:
    """The training history of a model version.

    Attributes:
        rounds: The number of rounds since version 0.
        root: The id of the first of those rounds; empty if it is unknown.
        runs: The latest sequences of consecutive rounds, each as its last id and its length.
        uncounted: A hash of the device and the round for each invitation without a counted update.
    """

    rounds: int = 0
    root: str = ""
    runs: tuple[tuple[str, int], ...] = ()
    uncounted: tuple[str, ...] = ()

    def extended(
        self, round_id: str, counted: Iterable[str], uncounted: Iterable[tuple[str, str]]
    ) -> "Ancestry":
        """Return the ancestry of the version that a round trains from this one.

        Args:
            round_id: The round's id.
            counted: The devices whose updates count. Their earlier invitations no longer matter.
            uncounted: Each other participant, with the id of the request that launched its task.
        """
        runs = (*self.runs, (round_id, 1))
        if self.runs and _next_round_id(self.runs[-1][0]) == round_id:
            runs = (*self.runs[:-1], (round_id, self.runs[-1][1] + 1))
        settled = set(map(_hash, counted if self.uncounted else ()))
        entries = [entry for entry in self.uncounted if entry[:_HASH_DIGITS] not in settled]
        entries += [_hash(name) + _hash(round_id_of_launch(id_)) for name, id_ in uncounted]
        return Ancestry(
            self.rounds + 1,
            self.root if self.rounds else round_id,
            runs[-MAX_RUNS:],
            tuple(dict.fromkeys(entries))[-MAX_UNCOUNTED:],
        )

    def encode(self) -> str:
        """Return the JSON text for a model's label."""
        return json.dumps(asdict(self), separators=(",", ":"))


def ancestry_of(changes: StateChanges, topic: str, version: int) -> Ancestry:
    """Return a version's ancestry. Without a record, its number stands for its rounds."""
    stored = changes.get(KIND, topic)
    return stored or Ancestry(version)


def forget_unlisted(changes: StateChanges, index: ModelIndex) -> None:
    """Delete the records of the versions that the model index no longer lists."""
    listed = {version.topic for line in index.models.values() for version in line.versions}
    for topic in sorted(changes.all(KIND).keys() - listed):
        changes.put(KIND, topic, None)


def _next_round_id(round_id: str) -> str | None:
    experiment, separator, number = round_id.partition(":")
    return f"{experiment}:{int(number) + 1:04d}" if separator and number.isdecimal() else None


def _hash(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:_HASH_DIGITS]
