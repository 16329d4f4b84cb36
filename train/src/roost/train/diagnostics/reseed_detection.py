"""Detection of training that replaces the round's random seed with a constant."""

import json
import random
import sys
import zlib
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np
from roost.train.output.progress_output import warn


def warn_if_reseeded(file: Path, seed: int, rounds: int) -> None:
    """Warn if a random generator ends two rounds with different seeds in the same state.

    Args:
        file: Where the states are recorded between rounds.
        seed: The seed that this round started with.
        rounds: The number of earlier rounds. A script may derive its own seed from it.
    """
    numpy_state: Any = np.random.get_state(legacy=False)  # noqa: NPY002 - scripts draw from there
    torch = sys.modules.get("torch")
    states = {
        "PyTorch": torch.initial_seed() if torch else seed,
        "NumPy": zlib.crc32(numpy_state["state"].get("key", str(seed).encode())),
        "Python": hash(random.getstate()[1]),
    }
    with suppress(OSError, ValueError):  # the program cannot write files, or was killed at it
        previous = file.read_bytes() if file.exists() else b"{}"
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(json.dumps({"seed": seed, "rounds": rounds, **states}), encoding="utf-8")
        last = json.loads(previous)
        repeated = [name for name, state in states.items() if last.get(name) == state]
        if repeated and last.get("seed") != seed and last.get("rounds") != rounds:
            warn(
                f"the round's block reseeds {repeated[0]} with a constant, so every round draws "
                "the same batches. Use `fl.seed()` as the seed; for a Hugging Face Trainer, "
                "`TrainingArguments(seed=fl.seed())`"
            )
