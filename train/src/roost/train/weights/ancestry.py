"""The rounds and updates that a base model was trained with, from its label (MODEL-089)."""

import hashlib
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass

_HASH_DIGITS = 8


@dataclass(frozen=True)
class Ancestry:
    """The training history of a base model.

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

    @classmethod
    def read(cls, metadata: Mapping[str, str], version: int) -> "Ancestry":
        """Parse a model's metadata. Without a record, the version number stands for its rounds."""
        if not version or "roost_ancestry" not in metadata:
            return cls(version)
        fields = json.loads(metadata["roost_ancestry"])
        runs = tuple((last, length) for last, length in fields["runs"])
        return cls(fields["rounds"], fields["root"], runs, tuple(fields["uncounted"]))

    def stamp(self, round_id: str) -> dict[str, str]:
        """Return the metadata for client state that results from training this model in a round."""
        round_id = re.sub(r"\.reserve[0-9]+$", "", round_id)
        root = self.root if self.rounds else round_id
        return {"round_id": round_id, "round_number": str(self.rounds + 1), "root": root}

    def shares_lineage(self, stamp: Mapping[str, str]) -> bool:
        """Return whether client state may descend from the same first round as this model."""
        return self.rounds > 0 and self.root in ("", stamp.get("root"))

    def includes(self, stamp: Mapping[str, str], device: str) -> bool:
        """Return whether this model includes the update that a device stored client state with.

        An update that is older than the recorded rounds is assumed to have counted.
        """
        round_id, rounds = stamp["round_id"], self.rounds
        if not self.shares_lineage(stamp) or _hash(device) + _hash(round_id) in self.uncounted:
            return False
        for last, length in self.runs:
            if _is_in_run(round_id, last, length):
                return True
            rounds -= length
        return int(stamp["round_number"]) <= rounds


def _is_in_run(round_id: str, last: str, length: int) -> bool:
    experiment, _, number = round_id.partition(":")
    last_experiment, _, last_number = last.partition(":")
    if experiment == last_experiment and number.isdecimal() and last_number.isdecimal():
        return 0 <= int(last_number) - int(number) < length
    return round_id == last


def _hash(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:_HASH_DIGITS]
