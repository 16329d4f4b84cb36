"""The seeds of a task, which are secret unless the device's owner allows public ones (SEED-001).

Public seeds follow from the request. Secret ones are an HMAC of it, with a key from the proplet.
"""

import hashlib
import hmac
import json
import os
import re
import secrets
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Final

from roost.train.output.progress_output import warn
from roost.train.project.provenance import digest_code
from roost.train.ranks import is_primary_rank
from roost.train.seeds import Seed, seed_of
from roost.train.tasks import Task, TaskSource
from roost.train.updates.local_tensors import SECRET_FILE, local_tensors_folder
from roost.train.weights.base_verification import loaded_digest
from roost.train.weights.model_files import open_model, read_metadata

PUBLIC_VARIABLE: Final = "ROOST_PUBLIC_SEEDS"
"""Variable with which a simulation or a device's owner allows public seeds."""
_PROGRAM_SECRET_VARIABLE: Final = "ROOST_PROGRAM_SECRET"  # noqa: S105 - a variable's name
_VERSION_SECRET_VARIABLE: Final = "ROOST_VERSION_SECRET"  # noqa: S105
_PUBLIC_SPLIT_SUFFIX: Final = ".last"
"""The suffix of a model's record of its last update, which releases since 0.2.0 write."""
_SECRET_SPLIT_SUFFIX: Final = ".repeats"  # noqa: S105
_ZERO_IN_BASELINES: Final = ("proximal_mu", "scaffold")
_HISTORY_FILE: Final = ".rounds"
_MAX_HISTORY_BYTES: Final = 2_000_000


class TaskSeeds:
    """The seeds of one task on this device.

    Args:
        task: The task.
        environ: The environment of this process, which no request can change.

    Attributes:
        are_public: Whether the server can compute the seeds.
    """

    def __init__(self, task: Task, environ: Mapping[str, str]) -> None:
        self.task, self._environ = task, environ
        self.are_public = environ.get(PUBLIC_VARIABLE, "").lower() in ("1", "true", "yes", "on")
        self._device = task.env.get("PROPLET_ID", "")

    @property
    def has_public_split(self) -> bool:
        """Whether the setup code gets the public seed, as it does for a model trained with it."""
        if self.are_public:
            return True
        # A request must not point to an arbitrary file.
        is_name = re.fullmatch(r"[^/\\:]*", self._device) and self._device != ".."
        return bool(is_name) and os.path.exists(self._model_file(_PUBLIC_SPLIT_SUFFIX))  # noqa: PTH110 - never raises

    @property
    def last_update_file(self) -> Path:
        """The record of the model's last update, whose name shows which split it used."""
        return self._model_file(
            _PUBLIC_SPLIT_SUFFIX if self.has_public_split else _SECRET_SPLIT_SUFFIX
        )

    def for_setup(self, device: str) -> Seed:
        """Return the seed of the code before the round's block, which fixes the held-out split."""
        requested = str(self.task.settings.get("seed"))
        if self.has_public_split:
            return seed_of(requested, device)
        return _derive(self._stored_secret, "setup", requested, device)

    def for_block(self) -> Seed:
        """Return the seed of the global generators inside the round's block."""
        return self.task.seed if self.are_public else self._derive_for_round("block")

    def for_script(self) -> int:
        """Return the 31-bit value of `fl.seed()`. If secret, it reveals no other seed."""
        if self.are_public:
            return self.task.seed % 2**31
        return int.from_bytes(self._derive_for_round("script")) % 2**31

    def _derive_for_round(self, purpose: str) -> bytes:
        secret = self._environ.get(_VERSION_SECRET_VARIABLE) or self._stored_secret
        return _derive(secret, purpose, self._round_digest)

    @cached_property
    def _stored_secret(self) -> str:
        """The program's stored secret, which outlasts an upgrade or a rollback of the proplet."""
        file = local_tensors_folder(self._environ) / SECRET_FILE
        given = self._environ.get(_PROGRAM_SECRET_VARIABLE)
        try:
            if not file.exists():
                _create_private(file, given or secrets.token_hex(32))
            return file.read_bytes().decode(errors="replace") or given or secrets.token_hex(32)
        except OSError as error:
            if not given:
                warn(
                    f"cannot store {file} ({error.strerror}), so a random held-out split changes "
                    "in every round; make its folder writable"
                )
            return given or secrets.token_hex(32)

    @cached_property
    def _round_digest(self) -> str:
        """A digest of the round's inputs; for a local baseline or a replay, the recorded one."""
        task, history = self.task, self._folder / _HISTORY_FILE
        round_id = re.sub(r"(\.reserve[0-9]+)?(\.local)?$", "", task.env.get("ROUND_ID", ""))
        shared = {k: v for k, v in task.settings.items() if k not in _ZERO_IN_BASELINES}
        entry = _digest(round_id, shared)[:32]
        is_repeat = task.local_step or TaskSource(self._environ).is_debugged
        if is_repeat and (recorded := _find_in_history(history, entry)):
            return recorded
        work = task.steps.given, task.has_test_set
        digest = _digest(
            task.seed_key, self._device, _digest_base(task), digest_code(), task.settings, work
        )
        if not is_repeat and is_primary_rank(self._environ):
            _add_to_history(history, entry, digest)
        return digest

    @property
    def _folder(self) -> Path:
        return local_tensors_folder(self._environ) / (self._device or "device")

    def _model_file(self, suffix: str) -> Path:
        return self._folder / f"{self.task.model_name}{suffix}"


def _digest(*values: object) -> str:
    return hashlib.sha256(json.dumps(values, sort_keys=True).encode()).hexdigest()


def _derive(secret: str, *values: object) -> bytes:
    return hmac.digest(secret.encode(), _digest(*values).encode(), "sha256")


def _digest_base(task: Task) -> str:
    """Return the digest of the base model's values, or an empty string if there is no model."""
    if task.base is None:
        return ""
    metadata = read_metadata(task.base)
    # Loading the model verifies its label, except in a quantized copy.
    is_quantized = any(key.startswith("scale.") for key in metadata)
    labelled = "" if is_quantized else metadata.get("digest")
    return labelled or loaded_digest(open_model(task.base), {})


def _create_private(file: Path, content: str) -> None:
    """Create a file with mode 0600 atomically, unless another process creates it first."""
    file.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.NamedTemporaryFile(dir=file.parent) as partial, suppress(FileExistsError):
        partial.write(content.encode())
        partial.flush()
        os.fsync(partial.fileno())
        os.link(partial.name, file)


def _find_in_history(file: Path, entry: str) -> str | None:
    with suppress(OSError, ValueError):
        digests = re.findall(rf"{entry} ([0-9a-f]{{64}})\n", file.read_text(encoding="ascii"))
        return digests[-1] if digests else None
    return None


def _add_to_history(file: Path, entry: str, digest: str) -> None:
    """Append a round's digest, and drop the older half of a full history."""
    with suppress(OSError, ValueError):  # The program cannot write files.
        file.parent.mkdir(parents=True, exist_ok=True)
        with file.open("a", encoding="ascii") as history:
            history.write(f"{entry} {digest}\n")
        if file.stat().st_size > _MAX_HISTORY_BYTES:
            file.write_bytes(file.read_bytes()[-_MAX_HISTORY_BYTES // 2 :])
