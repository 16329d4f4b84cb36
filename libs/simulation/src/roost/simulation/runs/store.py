"""Creating, resuming and archiving the runs of a state folder (PROG-090, PROG-092).

A run is in `runs/NAME`. An unnamed run of `roost try` is in `try` until the next one starts.
"""

import os
import re
import secrets
import time
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import Final

from roost.client.errors import UsageError
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.simulation.config import BEST_FOLDER, MODEL_FOLDER, SimulationConfig
from roost.simulation.custom_strategies import STRATEGIES_FOLDER, strategy_files
from roost.simulation.file_sets import write_files
from roost.simulation.runs.locks import lock_run
from roost.simulation.runs.record import (
    RECORD_FILE,
    SOURCES_FOLDER,
    RunJournal,
    RunRecord,
    read_record,
)
from roost.simulation.runs.retention import enforce_disk_bound, remove_checkpoint
from roost.simulation.runs.settings import (
    SIZED_SCHEDULE,
    changed_inputs,
    describe_inputs,
    describe_settings,
    find_changes,
)
from roost.wire.notes import Note, NoteCallback

_NAME: Final = re.compile(r"\w[\w .,=+:-]*")
_MAX_NAME_BYTES: Final = 200


def generate_name(simulation: SimulationConfig) -> str:
    """Return a new run name that consists of the script's name and the time."""
    return f"{simulation.name}-{datetime.now().astimezone():%Y%m%d-%H%M%S}-{secrets.token_hex(2)}"


class RunStore:
    """The runs of one state folder.

    Args:
        state: The state folder.
        note: Receives notes on restarted and deleted runs.
    """

    def __init__(self, state: Path, note: NoteCallback) -> None:
        self._root, self.latest, self._note = state / "runs", state / "try", note

    def folder(self, name: str) -> Path:
        """Return the folder of a named run, whether or not it exists.

        Raises:
            UsageError: If the name is invalid.
        """
        if not _NAME.fullmatch(name) or len(name.encode()) > _MAX_NAME_BYTES:
            raise UsageError(
                f"a run's name must have at most {_MAX_NAME_BYTES} letters, digits, spaces and "
                f"`_.,=+:-`, and start with a letter or digit, got {name!r:.80}"
            )
        for folder in self.latest_runs():
            with suppress(UsageError):
                if read_record(folder).name == name:
                    return folder
        return self._root / name

    def latest_folder(self, seed: int | None) -> Path:
        """Return the folder of an unnamed `roost try`, or of one of its seeds."""
        return self.latest if seed is None else self.latest / f"seed-{seed}"

    def latest_runs(self) -> list[Path]:
        """Return the folders of the last unnamed `roost try`: one, or one per seed."""
        folders = (*self.latest.glob("seed-*"), self.latest)
        return [folder for folder in folders if (folder / RECORD_FILE).exists()]

    def archive_latest(self, simulation: SimulationConfig) -> None:
        """Empty the folder of `roost try`, which the caller has locked, by moving its runs away.

        Raises:
            UsageError: If a seed is still running, or a script argument names a model there.
        """
        root = self.latest.resolve()
        saved = (
            root / MODEL_FOLDER,
            root / BEST_FOLDER,
            *root.glob("*.safetensors"),
            *root.glob("seed-*"),
        )
        for argument in simulation.command_line:
            path = Path(os.path.realpath(argument.rpartition("=")[2]))
            if any(path.is_relative_to(model) and model.exists() for model in saved):
                raise UsageError(
                    f"{argument} is the previous run's model, but each run starts by emptying "
                    f"{self.latest}; move the model elsewhere first, or choose another --state"
                )
        for folder in list(self.latest.glob("seed-*")):
            with lock_run(folder):
                self._archive(folder)
        self._archive(self.latest)

    def _archive(self, folder: Path) -> None:
        try:
            record = read_record(folder)
        # Stored: 0.2.0
        except UsageError:  # Earlier releases kept no runs.
            record = RunRecord()
        if record.request is None:
            remove_tree(folder)
            return
        if record.status == "finished":
            remove_checkpoint(folder)
        self._root.mkdir(exist_ok=True)
        target = self._root / Path(record.name).name
        remove_tree(target)  # Names are unique, so this can only be a copy.
        folder.rename(target)
        if record.status == "unfinished":
            name = record.name.removesuffix(f"-{folder.name}")  # --seeds adds this suffix.
            self._note(
                "the previous run is unfinished; to continue it, repeat its command with "
                f"--resume --name {name} before the script's name"
            )

    def open(
        self, folder: Path, name: str, simulation: SimulationConfig, *, resume: bool
    ) -> RunJournal:
        """Return the journal of the run in a locked folder, creating the run if necessary.

        Raises:
            UsageError: If the folder has a run that may not be resumed, or is a different one.
        """
        if (folder / RECORD_FILE).exists():
            record = read_record(folder)
            # A run that failed has no result, so its corrected code may take its name.
            if record.request is not None and record.status != "failed":
                record = _extend(folder, record, simulation, resume=resume)
                if record.status == "finished" or record.restart_reason is None:
                    if changed := changed_inputs(record, simulation):
                        self._note(
                            Note.warning(
                                f"{', '.join(changed)} changed after run {record.name} started, "
                                "but its completed rounds are reused; to train from round 1, "
                                "choose another name"
                            )
                        )
                    if record.status == "finished":
                        started = datetime.fromtimestamp(record.started).astimezone()
                        self._note(
                            f"nothing was trained: this is the stored result of run {record.name} "
                            f"from {started:%Y-%m-%d %H:%M}; to train again, choose another name"
                        )
                    return RunJournal(folder, record)
            if record.request is not None:
                reason = "it failed" if record.status == "failed" else record.restart_reason
                earlier = self._root / f"earlier-{secrets.token_hex(3)}-{Path(record.name).name}"
                self._root.mkdir(exist_ok=True)
                stored = read_record(folder)
                RunJournal(folder.rename(earlier), stored).update(name=earlier.name)
                self._note(
                    f"run {record.name} starts again from round 1, because {reason}; its earlier "
                    f"rounds are now in {earlier}"
                )
            name = record.name
        elif any(folder.glob("[!.]*")):
            raise UsageError(f"{folder} exists but is not this run; choose another name")
        enforce_disk_bound(self._root, time.time(), self._note)
        settings, entry = describe_settings(simulation), simulation.sources.entry
        folder.mkdir(parents=True, exist_ok=True)
        journal = RunJournal(folder, RunRecord(inputs=describe_inputs(simulation)))
        journal.update(name=name, started=time.time(), settings=settings, entry=entry)
        for path in set(folder.iterdir()) - {folder / RECORD_FILE}:
            remove_tree(path)
        write_files(folder / SOURCES_FOLDER, simulation.sources.files)
        if files := strategy_files(simulation):
            write_files(folder / STRATEGIES_FOLDER, files)
        return journal


def _extend(
    folder: Path, record: RunRecord, simulation: SimulationConfig, *, resume: bool
) -> RunRecord:
    """Return the record of the same run, which is unfinished again if it now has more rounds.

    Raises:
        UsageError: If the run may not be resumed, or differs in anything else.
    """
    if not resume:
        raise UsageError(f"run {record.name} exists; add --resume, or choose another --name")
    rounds = record.settings.get("rounds", simulation.rounds)
    if record.status == "finished" and simulation.rounds > rounds:
        record = record.model_copy(
            update={
                "status": "unfinished",
                "settings": {**record.settings, "rounds": simulation.rounds},
                "restart_reason": record.restart_reason or _why_not_extensible(folder, record),
            }
        )
    if changes := find_changes(folder, record, simulation):
        if simulation.rounds > record.settings.get("rounds", rounds):
            changes.append("only a finished run can get more rounds")
        raise UsageError(
            f"cannot resume run {record.name}: {'; '.join(changes)}. Undo the change, or start a "
            "new run under another name"
        )
    return record


def _why_not_extensible(folder: Path, record: RunRecord) -> str | None:
    """Return why more rounds would not give the result of a longer run, or None."""
    if record.settings.get("epsilon") is not None:
        return "its noise depends on the number of rounds"
    if record.settings.get("local_baselines"):
        return "its local baselines must repeat every round"
    if record.settings.get(SIZED_SCHEDULE):
        return "its schedule is sized for the number of rounds"
    return None if (folder / "coordinator").exists() else "its checkpoint was deleted"
