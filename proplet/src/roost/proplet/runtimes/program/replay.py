"""Replaying a failed task on its device, for the device's owner (PROG-081). Nothing is sent."""

import os
import shutil
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from roost.proplet.errors import ImageRefusedError
from roost.proplet.runtimes.interface import RunRequest
from roost.proplet.runtimes.program.allowlist import ProgramFiles
from roost.proplet.runtimes.program.device_secret import SECRET_FILE_NAME
from roost.proplet.runtimes.program.failed_tasks import FAILED_DIR, FailedTask, FailedTasks
from roost.proplet.runtimes.program.foreground import run_in_foreground, write_env_file
from roost.proplet.runtimes.program.process import Command
from roost.proplet.runtimes.program.project_store import ProjectStore
from roost.proplet.runtimes.program.run_as_user import resolve_user
from roost.proplet.runtimes.program.runtime import Program, ProgramRuntime
from roost.proplet.runtimes.program.sandbox import find_bubblewrap
from roost.proplet.runtimes.program.warm_pool import WarmPool
from roost.proplet.runtimes.program.workspace import Workspace
from roost.protocol.task.request import MAX_DEADLINE_S, Limits
from roost.protocol.task.runtimes import PROGRAM_SCHEME


@dataclass(frozen=True)
class Replay:
    """A failed task, to be run again with its program as the owner allows it now.

    Attributes:
        state: The proplet's state folder.
        programs: The files that list the approved programs.
        task: The task.
    """

    state: Path
    programs: Sequence[Path]
    task: FailedTask

    def run(self) -> int:
        """Run the task in this terminal, as the same user and in the same sandbox as before.

        Returns:
            The program's exit code.

        Raises:
            PropletError: If the program is no longer allowed.
            OSError: If it cannot be started.
        """
        program = self._find_program()
        user = resolve_user(program.account, program.entry)
        place = Workspace.create(program.programs.folder, program.account, user, self.task.mounts)
        try:
            is_sandboxed = not program.entry.unconfined and find_bubblewrap() is not None
            return run_in_foreground(self._stage(program, place), is_sandboxed=is_sandboxed)
        finally:
            place.remove()

    def export(self, folder: Path, env_file: Path) -> Command:
        """Copy the task to a new folder for an IDE, and return its command without a sandbox.

        Raises:
            PropletError: If the program is no longer allowed.
            OSError: If the folder cannot be written.
        """
        program = self._find_program()
        user = resolve_user(program.account, program.entry)
        place = Workspace.create(program.programs.folder, program.account, user, self.task.mounts)
        shutil.move(place.root, folder)
        entry = program.entry.model_copy(update={"unconfined": True, "overlay": ()})
        exported = replace(program, entry=entry, consent_advice=None)  # The owner starts it.
        command = self._stage(exported, Workspace(folder, place.home, None))
        env = {name: text for name, text in command.env.items() if os.environ.get(name) != text}
        if not program.entry.unconfined:
            env["HOME"] = entry.env.get("HOME", str(place.home))
        write_env_file(env_file, env)
        return command

    def _find_program(self) -> Program:
        task = self.task
        runtime = ProgramRuntime(
            ProgramFiles(tuple(self.programs), ProjectStore(self.state)),
            folder=self.state / "programs",
            hidden=task.hidden,
            bytecode=self.state / "images" / "bytecode",
            warm_pool=WarmPool(1),
            threads=task.threads,
            shard=task.shard,
            secret_file=self.state / SECRET_FILE_NAME,
            public_seeds=task.public_seeds,
        )
        program = runtime.find(PROGRAM_SCHEME + task.program, 0.0)
        assert isinstance(program, Program)
        if program.entry.script and not task.has_script:
            raise ImageRefusedError(
                f"program '{task.program}' now runs scripts from tasks, but this task's signature "
                "was never verified; submit the task again"
            )
        return program

    def _stage(self, program: Program, place: Workspace) -> Command:
        task = self.task
        stored = FailedTasks(self.state / FAILED_DIR).inputs(task.task_id)
        run = RunRequest(
            task_id=task.task_id,
            attempt=task.attempt,
            args=task.args,
            env=task.env,
            inputs=shutil.copytree(stored, place.root / "stored"),
            out=place.out,
            stdout=Path(os.devnull),
            mounts=task.mounts,
            limits=Limits(),
            wall_s=MAX_DEADLINE_S,
        )
        return program.command(place, run, place.stage_task(run, 1))
