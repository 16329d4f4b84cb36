"""The program runtime, which resolves a program's name and runs it."""

import os
import stat
import sys
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Final

from roost.chassis.logs import get_logger
from roost.images.cancellation import CancelToken
from roost.images.signature import TrustedKey
from roost.projects.errors import ProjectError
from roost.proplet.device_resources import disk_available_mb
from roost.proplet.errors import (
    DataRefusedError,
    ImageRefusedError,
    ImageUnavailableError,
    ProjectWithdrawnError,
    UnknownMountError,
)
from roost.proplet.guest import GuestOutcome, Stopper
from roost.proplet.guest.cross_platform_process import environ_without_roost
from roost.proplet.guest.output_capture import OnProgress, OutputCapture
from roost.proplet.guest.process import WorkerLimits, WorkerResult
from roost.proplet.guest.untrusted_dirs import remove_stale, remove_tree
from roost.proplet.runtimes.consent.inbox import ConsentInbox
from roost.proplet.runtimes.interface import RunnableImage, RunRequest
from roost.proplet.runtimes.program.allowlist import ProgramFiles
from roost.proplet.runtimes.program.config import GPU, ProgramEntry, ProjectEntry
from roost.proplet.runtimes.program.data_overlays import explain_read_only, prepare_data_overlays
from roost.proplet.runtimes.program.device_secret import PUBLIC_SEEDS_VARIABLE, derive_secrets
from roost.proplet.runtimes.program.exit_classification import OutcomeClassifier
from roost.proplet.runtimes.program.gpu import find_driver_problem, gpu_environment
from roost.proplet.runtimes.program.layers import (
    BRANCH_VARIABLE,
    SEPARATE_VARIABLE,
    Layer,
    LayerStore,
)
from roost.proplet.runtimes.program.limits import OutputLimit, StateLimit, memory_limit_mb
from roost.proplet.runtimes.program.overlay_filesystem import (
    files_fingerprint,
    has_shared_writes,
    prepare_overlays,
)
from roost.proplet.runtimes.program.permission_hints import NO_SETUP, ProjectSetup
from roost.proplet.runtimes.program.process import DONE, Command, start_program
from roost.proplet.runtimes.program.project_launch import ProjectLaunch, plan_launch
from roost.proplet.runtimes.program.project_records import Decisions
from roost.proplet.runtimes.program.project_staging import has_launcher, stage_project
from roost.proplet.runtimes.program.run_as_user import is_root, login_name, resolve_user
from roost.proplet.runtimes.program.sandbox import find_bubblewrap, sandbox_unavailable_reason
from roost.proplet.runtimes.program.sandbox_consent import (
    advise_project_consent,
    advise_script_consent,
    missing_consent_error,
)
from roost.proplet.runtimes.program.sandbox_mounts import SandboxDirectories
from roost.proplet.runtimes.program.task_scripts import require_script, with_task_script
from roost.proplet.runtimes.program.warm_pool import ProgramWorker, WarmPool
from roost.proplet.runtimes.program.workspace import (
    RUN_PREFIX,
    TaskPaths,
    Workspace,
    move_checkpoint_to_attempt,
)
from roost.proplet.runtimes.program.wrapped_job import WrappedJob, Wrapper
from roost.proplet.runtimes.signatures import verify_with_current_ca
from roost.protocol.task.owner_policy import POLICY_VARIABLE
from roost.protocol.task.projects import SHORT_DIGITS, format_project, project_digest
from roost.protocol.task.release import UPDATE
from roost.protocol.task.report import FailureReason
from roost.protocol.task.runtimes import CONSENT_IMAGE, DELIVERY_IMAGE, PROGRAM, PROGRAM_SCHEME
from roost.wire.ids import DERIVED_SEPARATOR

_MB: Final = 1024 * 1024
_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_INHERITED_VARIABLES: Final = (
    "SYSTEMROOT", "SYSTEMDRIVE", "WINDIR", "COMSPEC", "PATHEXT", "PROGRAMFILES", "PROGRAMDATA",
    "USERNAME", "USERPROFILE", "APPDATA", "LOCALAPPDATA", "TEMP", "TMP", "TMPDIR",
    "PROCESSOR_ARCHITECTURE", "CUDA_PATH", "CUDA_VISIBLE_DEVICES",
)  # fmt: skip


@dataclass(frozen=True)
class ProgramRuntime:
    """The runtime for commands that the device owner has approved.

    Attributes:
        files: The files that list the approved programs.
        folder: The directory for everything that programs write.
        hidden: Directories hidden from programs, except for their own files inside them.
        bytecode: The directory for Python bytecode.
        warm_pool: The pool of idle processes.
        threads: The default number of compute threads, or None to let the program choose.
        shard: This proplet's share of the data, if the machine simulates several proplets.
        site_keys: Returns the keys trusted to sign scripts, or None if the site has no CA.
        refresh_ca: Fetches the site's CA, in case it has been renewed.
        builtins: Roost's built-in programs by name, which the owner's settings enable.
        guarded: Returns the mounts whose rules a task-supplied script must not bypass.
        inbox: The built-in program that receives projects, or None.
        consents: The built-in program that receives requests for consent, or None.
        layers: The writable layers, or None to discard a project's files with its process.
        secret_file: The file with the device's secret, or None to give programs no secrets.
        public_seeds: Whether the owner allows public seeds for all programs.
        protected: Returns the mounts that rule out a wrapper's job without the sandbox.
    """

    files: ProgramFiles
    folder: Path
    hidden: tuple[Path, ...]
    bytecode: Path
    warm_pool: WarmPool
    threads: int | None = None
    shard: str | None = None
    site_keys: Callable[[], Sequence[TrustedKey] | None] = lambda: None
    refresh_ca: Callable[[], object] = lambda: None
    builtins: dict[str, RunnableImage] = field(default_factory=dict)
    guarded: Callable[[], Sequence[str]] = tuple
    inbox: RunnableImage | None = None
    consents: ConsentInbox | None = None
    layers: LayerStore | None = None
    secret_file: Path | None = None
    public_seeds: bool = False
    protected: Callable[[], Sequence[str]] = tuple

    def presence(self) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Return the program names and runtimes to advertise in the proplet's presence."""
        entries = self.files.current().entries
        names = tuple(sorted({*entries, *self.builtins}))
        if not entries:
            return names, (PROGRAM,) if names else ()
        sandbox = find_bubblewrap()
        return names, (PROGRAM, *([] if sandbox is None else [f"bubblewrap-{sandbox.version}"]))

    def memory_limits(self) -> tuple[tuple[str, int], ...]:
        """Return the memory limits that the owner set, as pairs of program name and MiB."""
        entries = self.files.current().entries.items()
        return tuple((name, entry.memory_mb) for name, entry in entries if entry.memory_mb)

    def stays_loaded(self, image: str) -> bool:
        """Return whether an image is a program whose process outlives its tasks."""
        entry = self.files.current().entries.get(image.removeprefix(PROGRAM_SCHEME))
        return image.startswith(PROGRAM_SCHEME) and entry is not None and entry.stay

    def evict_idle(self) -> None:
        """Stop warm processes that were idle too long or whose program was reconfigured."""
        if self.warm_pool.idle_count:
            self.warm_pool.evict_stale(self.files.current().entries)

    def sweep(self) -> None:
        """Remove the process directories left by a killed proplet, saving their checkpoints."""
        try:
            for root in self.folder.glob(f"{RUN_PREFIX}*"):
                move_checkpoint_to_attempt(root)
            remove_stale(self.folder, RUN_PREFIX, shared=False)
        except OSError as error:  # a process may still be exiting; the next start retries
            get_logger().warning("files.left", folder=str(self.folder), why=str(error))

    def find(
        self, reference: str, _left_s: float, _interrupt: CancelToken | None = None
    ) -> RunnableImage:
        """Look up a program by name. See ``Runtime``.

        Raises:
            ImageRefusedError: If the owner has not approved the program, or it is code from the
                server that would run without a sandbox and without the owner's consent to that.
            ImageUnavailableError: If its executable or directory no longer exists.
            DataRefusedError: If it runs task-supplied scripts, and no sandbox protects guarded
                data.
        """
        name = reference.removeprefix(PROGRAM_SCHEME)
        if name in self.builtins:
            return self.builtins[name]
        if reference == DELIVERY_IMAGE and self.inbox is not None:
            return self.inbox
        if reference == CONSENT_IMAGE and self.consents is not None:
            return self.consents
        allowed = self.files.current()
        if allowed.broken is not None:
            raise ImageRefusedError(
                "all programs are blocked until the device's owner fixes the programs file: "
                f"{allowed.broken}"
            )
        entry = allowed.entries.get(name)
        if entry is None:
            raise self._refuse_unlisted(reference, allowed.entries)
        for path in (entry.folder, entry.command[0]):
            if not os.path.exists(path):  # noqa: PTH110 - the paths are strings
                raise ImageUnavailableError(
                    f"program '{name}': {path} no longer exists, or is hidden from the proplet; "
                    f"restore it, or allow the program at its new location with "
                    f"`roost program allow {name}`"
                )
        if isinstance(entry, ProjectEntry):
            return self._find_project(name, entry)
        is_unsandboxed_script = entry.script and (entry.unconfined or find_bubblewrap() is None)
        if is_unsandboxed_script and (guarded := self.guarded()):
            raise DataRefusedError(
                f"program '{name}' runs task-supplied scripts, and no sandbox on this device "
                f"isolates them from the guarded dataset {', '.join(guarded)}",
                "Send a guest instead, or ask the device's owner to allow the script itself.",
            )
        program = Program(name, entry, self, consent_advice=advise_script_consent(name, entry))
        program.require_sandbox_or_consent()
        return program

    def _refuse_unlisted(self, reference: str, allowed_names: Iterable[str]) -> ImageRefusedError:
        """Return the refusal of a program that may not run, which names a withdrawal."""
        store, digest = self.files.projects, project_digest(reference)
        with suppress(ProjectError):
            decisions = store.decisions() if store and digest else Decisions()
            if digest and digest in decisions.rejected and digest in decisions.withdrawn:
                return ProjectWithdrawnError(
                    f"the device's owner withdrew the approval of project {digest[:SHORT_DIGITS]}; "
                    "only the owner can approve it again"
                )
        return ImageRefusedError(_explain_not_allowed(reference, allowed_names))

    def _find_project(self, digest: str, entry: ProjectEntry) -> "Program":
        """Return a project with the wrapper that its owner set, if any (PROJ-080, PROJ-082)."""
        store = self.files.projects
        assert store is not None
        decisions, record = store.decisions(), store.records().get(digest)
        approval = decisions.approval_of(digest, record) if record else None
        if approval is None:  # The owner has just withdrawn it.
            raise self._refuse_unlisted(PROGRAM_SCHEME + digest, ())
        advice = advise_project_consent(digest, approval, decisions)
        program = Program(digest, entry, self, consent_advice=advice)
        if not approval.wrapper:
            self._require_review_or_sandbox(digest, entry)
            program.require_sandbox_or_consent()
            return program
        unreviewed = () if digest in decisions.approved else self.guarded()
        wrapper = Wrapper(approval.wrapper, consent_advice=advice)
        return replace(program, wrapper=wrapper.protecting((*self.protected(), *unreviewed)))

    def _require_review_or_sandbox(self, digest: str, entry: ProjectEntry) -> None:
        """Refuse a trusted signer's project if it could bypass the data rules (PROJ-013)."""
        store = self.files.projects
        is_reviewed = store is not None and digest in store.decisions().approved
        if not is_reviewed and find_bubblewrap() is None and (guarded := self.guarded()):
            raise DataRefusedError(
                f"project {format_project(entry.project, digest)} was not reviewed, and no sandbox "
                f"on this device isolates it from the guarded dataset {', '.join(guarded)}",
                "Ask the device's owner to review and approve its digest.",
            )


@dataclass(frozen=True)
class Program:
    """An approved program that is ready to run.

    Attributes:
        name: The program's name.
        entry: Its command, permissions and limits.
        programs: The runtime.
        wrapper: The owner's wrapper for a project, or None to run it on this device.
        consent_advice: How the owner allows it to run without a sandbox, or None if it may.
    """

    name: str
    entry: ProgramEntry
    programs: ProgramRuntime
    wrapper: Wrapper | None = None
    consent_advice: str | None = None

    @property
    def identity(self) -> str:
        """The name used in the owner's data rules: ``program:NAME``, or a project's digest."""
        return self.name if isinstance(self.entry, ProjectEntry) else f"{PROGRAM_SCHEME}{self.name}"

    @property
    def account(self) -> str:
        """The name of its user and home directory, which all versions of a project share."""
        return (
            f"project+{self.entry.project}" if isinstance(self.entry, ProjectEntry) else self.name
        )

    @property
    def is_withdrawn(self) -> bool:
        """Whether this is a project whose approval has been withdrawn."""
        store = self.programs.files.projects if isinstance(self.entry, ProjectEntry) else None
        return store is not None and self.name not in store.entries()

    @property
    def is_isolated(self) -> bool:
        """Whether the program is sandboxed and cannot leave data where its other tasks look."""
        entry = self.entry
        if (
            entry.unconfined
            or entry.network
            or set(entry.devices) - {GPU}
            or not (self.wrapper.protected if self.wrapper else find_bubblewrap())
        ):
            return False
        return not has_shared_writes(self.entry, self.programs.folder)

    @property
    def ignores_file_permissions(self) -> bool:
        """Whether the program could write to a read-only input, as root can without a sandbox."""
        if not (self.entry.unconfined or self.wrapper) and find_bubblewrap() is not None:
            return False
        user = resolve_user(self.account, self.entry)
        return sys.platform == "win32" or (is_root() if user is None else user.uid == 0)

    def mounts(self, wanted: tuple[str, ...]) -> tuple[str, ...]:
        """Return the data mounts that the owner set for this program, or else those requested."""
        if isinstance(entry := self.entry, ProjectEntry):
            approved = tuple(name for name in wanted if name.removesuffix("?") in entry.datasets)
            if other := [name for name in wanted if name not in approved and name[-1] != "?"]:
                raise UnknownMountError(
                    f"project {format_project(entry.project, self.name)} is not approved for the "
                    f"dataset '{other[0]}'; send its folder again with --dataset {other[0]}"
                )
            return approved
        assigned = self.entry.mounts
        if assigned is None:
            return wanted
        for requested in wanted:
            if not requested.endswith("?") and requested not in assigned:
                names = ", ".join(assigned) or "none"
                raise UnknownMountError(
                    f"program '{self.name}' has no dataset '{requested}' here; available: {names}"
                )
        return assigned

    def run(
        self, run: RunRequest, stopper: Stopper, on_progress: OnProgress | None
    ) -> GuestOutcome:
        """Run an attempt; see ``RunnableImage``."""
        remove_tree(run.out)
        self._require_approval()
        if self.entry.script:
            verify_with_current_ca(
                lambda: require_script(run.inputs, self.programs.site_keys()),
                self.programs.refresh_ca,
            )
        entry, layers = self.entry, self.programs.layers
        project = entry.project if isinstance(entry, ProjectEntry) else None
        if layers is None or not (project or run.env.get(BRANCH_VARIABLE)):
            return self._run_in(None, StateLimit(run), run, stopper, on_progress)
        with layers.use(self.identity, project or self.name, run) as layer:
            limit = StateLimit(run, layer.folder if layer else None, layers.max_mb)
            outcome = self._run_in(layer, limit, run, stopper, on_progress)
            if layer and not (layer.record.first_task or outcome.reason or outcome.stopped):
                layer.record.first_task = run.task_id
            return outcome

    def _run_in(
        self,
        layer: Layer | None,
        state_limit: StateLimit,
        run: RunRequest,
        stopper: Stopper,
        on_progress: OnProgress | None,
    ) -> GuestOutcome:
        limit_s = min(run.wall_s, self.entry.wall_s or run.wall_s)
        disk_mb = disk_available_mb(run.inputs)
        out_limit = OutputLimit.for_task(run.limits, disk_mb)

        def find_violation(_subreaper: int) -> str | None:
            if self.is_withdrawn:
                return "withdrawn"
            if state_limit.is_exceeded():
                return "state"
            return out_limit.find_excess(task.out) and "output"

        worker, task = self._assign_worker(run, layer)
        worker.series, ended, job = _series(run), WorkerResult(), worker.job
        try:
            with OutputCapture(
                run.stdout, run.limits.stdout_mb * _MB, on_progress, run.on_output, run.piped
            ) as output:
                watch = WorkerLimits(
                    wall_s=limit_s - run.ran_s,
                    check=find_violation,
                    sink=output.write,
                    stopper=stopper,
                )
                with stopper.on_terminate(worker.process.request_exit):
                    ended = worker.process.supervise(job.adapt(watch) if job else watch)
            worker.workspace.collect_outputs(task, run)
            failure = job.collect(ended) if job else None
        finally:
            if ended.final_message is not None and ended.final_message["kind"] == DONE:
                self.programs.warm_pool.release(worker)
            else:
                worker.stop()
        self._require_approval()
        if ended.killed == "state":
            return GuestOutcome(FailureReason.OUTPUT_LIMIT, state_limit.describe_excess())
        setup = partial(self._describe_setup, worker.workspace, run)
        outcome = OutcomeClassifier(
            self.entry, run.limits, limit_s, run.out, ended, output, disk_mb, setup
        ).outcome()
        outcome = replace(outcome, signaled=worker.process.was_signaled)
        return job.complete(outcome, failure) if job else outcome

    def _describe_setup(self, place: Workspace, run: RunRequest) -> ProjectSetup:
        if not isinstance(self.entry, ProjectEntry):
            return NO_SETUP
        mounts = run.mounts if find_bubblewrap() else {}
        causes = {name: explain_read_only(place, at) for name, at in mounts.items() if at.exists()}
        if self.wrapper:
            causes = dict.fromkeys(run.mounts, "the owner runs the project through a wrapper")
        read_only = {name: cause for name, cause in causes.items() if cause}
        return ProjectSetup(read_only, self._plan_launch(self.entry, run).models)

    def require_sandbox_or_consent(self) -> None:
        """Raise `ImageRefusedError` if it needs a sandbox, and this device has none (PROG-053)."""
        if self.consent_advice is None or find_bubblewrap() is not None:
            return
        raise self._missing_consent_error(self.consent_advice)

    def _missing_consent_error(self, advice: str) -> ImageRefusedError:
        subject = (
            f"project {format_project(self.entry.project, self.name)}"
            if isinstance(self.entry, ProjectEntry)
            else f"the script for program '{self.name}'"
        )
        cause = sandbox_unavailable_reason() or "bubblewrap was not found"
        return missing_consent_error(subject, cause, advice)

    def _require_approval(self) -> None:
        if self.is_withdrawn:
            raise ImageRefusedError(
                f"project {self.name[:SHORT_DIGITS]} was withdrawn by the device's owner, or "
                "displaced by newer versions"
            )

    def _fingerprint(self, run: RunRequest) -> int:
        """Return a value that changes when a running process has outdated files or arguments."""
        inodes = set()
        for name, folder in run.mounts.items():
            with suppress(OSError):  # A sandbox keeps showing a folder that was replaced.
                status = folder.stat()
                inodes.add((name, status.st_dev, status.st_ino))
        launch = (
            self._plan_launch(self.entry, run) if isinstance(self.entry, ProjectEntry) else None
        )
        return hash((files_fingerprint(self.entry), frozenset(inodes), launch))

    def _plan_launch(self, entry: ProjectEntry, run: RunRequest) -> ProjectLaunch:
        assert self.programs.files.projects is not None
        return plan_launch(self.programs.files.projects, entry, self.name, run)

    def _assign_worker(
        self, run: RunRequest, layer: Layer | None
    ) -> tuple[ProgramWorker, TaskPaths]:
        """Assign an attempt to an idle process, or start a new one."""
        loaded, fingerprint = self.programs.warm_pool, self._fingerprint(run)
        policy, instance = run.env.get(POLICY_VARIABLE), layer.record.instance if layer else None
        while (
            # An idle process cannot take piped input: its stdin is already set to empty.
            run.piped is None
            and run.state is None
            and self.wrapper is None  # A job releases its GPUs after each task.
            and (worker := loaded.acquire(self.name, self.entry, run.mounts, _series(run)))
            is not None
        ):
            started_with = worker.fingerprint, worker.policy, worker.layer
            if started_with != (fingerprint, policy, instance) or not worker.refresh_data():
                worker.stop(immediately=False)
                if layer is not None:
                    break  # The remaining processes hold the state of other layers.
                continue
            worker.tasks += 1
            task = worker.workspace.stage_task(run, worker.tasks)
            if worker.process.assign_task(task.by_name):
                return worker, task
            task.inputs.rename(run.inputs)  # the process exited while idle
            move_checkpoint_to_attempt(worker.workspace.root)
            worker.stop()
        user = resolve_user(self.account, self.entry)
        place = Workspace.create(
            self.programs.folder, self.account, user, run.mounts, run.state, layer
        )
        try:
            task, fingerprint = place.stage_task(run, 1), self._fingerprint(run)
            # The owner may have added a budget since the task was admitted.
            wrapper = self.wrapper and self.wrapper.protecting(self.programs.protected())
            job = WrappedJob(wrapper, place, run) if wrapper else None
            command = self.command(place, run, task, job)
            if run.piped is not None:  # A service gets its SIGTERM from `request_exit`.
                grace_s = command.grace_s if job else 0.0
                command = replace(command, stdin=run.piped.stdin, stay=False, grace_s=grace_s)
            elif run.state is not None:  # A health check must not pass its home to other tasks.
                command = replace(command, stay=False)
            process = start_program(command, self.programs.bytecode)
        except BaseException:
            place.remove()
            raise
        worker = ProgramWorker(
            self.name,
            self.entry,
            run.mounts,
            place,
            process,
            fingerprint,
            policy=policy,
            layer=instance,
            job=job,
        )
        return worker, task

    def command(
        self, place: Workspace, run: RunRequest, task: TaskPaths, job: WrappedJob | None = None
    ) -> Command:
        """Return the command that starts the program for a staged task, in its sandbox if any."""
        entry, mounts = self.entry, run.mounts
        if entry.script:
            entry = with_task_script(entry, task.inputs, run.args)
        if isinstance(entry, ProjectEntry):
            entry = stage_project(entry, self.name, place, self._plan_launch(entry, run))
        if job is not None:
            env = self._environment(entry, place, run, task, is_sandboxed=True)
            return job.stage(entry, env, self.programs.hidden)
        sandbox = None if entry.unconfined else find_bubblewrap()
        # The sandbox may have vanished since `find`, and a replay omits the wrapper.
        if sandbox is None and self.consent_advice is not None:
            raise self._missing_consent_error(self.consent_advice)
        binds = place.expose_mounts(mounts, linked=sandbox is None)
        direct_paths = (self.programs.folder, *mounts.values())
        overlays = prepare_overlays(entry, place.changes, place.root, direct_paths)
        home, views = place.prepare_home(), list[Path]()
        if sandbox and has_launcher(place) and not (run.state or run.piped):
            overlays = prepare_data_overlays(place, mounts)
            views = [Path(mount[0]) for mount in overlays.mounts]
            binds = [(source, target) for source, target in binds if target not in views]
        env = self._environment(entry, place, run, task, is_sandboxed=sandbox is not None)
        if sandbox is None:
            self._check_reachable(place)
            argv = list(entry.command)
            cwd, user = entry.folder, place.user
        else:
            if problem := find_driver_problem(entry):
                get_logger().warning("gpu.unavailable", program=self.name, why=problem)
            writable = list(dict.fromkeys((place.out, place.home, home, *views)))
            view = SandboxDirectories(
                self.programs.hidden, place.root, writable, place.temporary, binds
            )
            argv, cwd, user = sandbox.wrap(entry, place.user, view), "/", None
        memory_mb = memory_limit_mb(entry)
        return Command(argv, env, cwd, memory_mb, user, stay=entry.stay, overlays=overlays)

    def _environment(
        self,
        entry: ProgramEntry,
        place: Workspace,
        run: RunRequest,
        task: TaskPaths,
        *,
        is_sandboxed: bool,
    ) -> dict[str, str]:
        """Return the variables of a new process."""
        is_separate = place.is_branch and (
            isinstance(entry, ProjectEntry)
            or (is_sandboxed and not has_shared_writes(entry, self.programs.folder))
        )
        name = login_name() if place.user is None else place.user.name
        secret_file, threads = self.programs.secret_file, self.programs.threads
        return {
            **_platform_env(Path(entry.command[0]).parent),
            "HOME": str(place.prepare_home()),
            **({SEPARATE_VARIABLE: "1"} if is_separate else {}),
            "USER": name,
            "LOGNAME": name,
            "PYTHONUNBUFFERED": "1",  # otherwise progress reports are delayed
            "PYTHONHASHSEED": "0",  # otherwise devices disagree on the order of a set
            **({} if threads is None else {"OMP_NUM_THREADS": str(threads)}),
            **({} if self.programs.shard is None else {"ROOST_SHARD": self.programs.shard}),
            **({PUBLIC_SEEDS_VARIABLE: "1"} if self.programs.public_seeds else {}),
            **(derive_secrets(secret_file, self.account, self.identity) if secret_file else {}),
            **(environ_without_roost() if entry.unconfined else {}),
            # torchrun's ranks otherwise connect to the host name, which needs the network.
            **({"PET_LOCAL_ADDR": "127.0.0.1"} if is_sandboxed and not entry.network else {}),
            **gpu_environment(entry),
            **entry.env,
            **({POLICY_VARIABLE: run.env[POLICY_VARIABLE]} if POLICY_VARIABLE in run.env else {}),
            **{f"ROOST_{name.upper()}": path for name, path in task.by_name.items()},
        }

    def _check_reachable(self, place: Workspace) -> None:
        """Check that the program's user can reach its working directories.

        Raises:
            ImageRefusedError: If a parent directory cannot be traversed by other users.
        """
        if place.user is None or place.user.uid == 0:
            return
        for folder in place.root.parents:
            if not folder.stat().st_mode & stat.S_IXOTH:
                hint = (
                    sandbox_unavailable_reason()
                    or "it is unconfined, so specify its user with --user"
                )
                raise ImageRefusedError(
                    f"program '{self.name}' would run as user {place.user.uid}, who cannot access "
                    f"{folder}: {hint}"
                )


def _series(run: RunRequest) -> str:
    return run.task_id.partition(DERIVED_SEPARATOR)[0]


def _platform_env(first: Path) -> dict[str, str]:
    """Return the variables that programs need on this platform to run and find the GPU.

    Args:
        first: The directory to put first in ``PATH``.
    """
    if sys.platform == "linux":
        return {"PATH": f"{first}:{_PATH}", "LANG": "C.UTF-8"}
    return {
        **{name: os.environ[name] for name in _INHERITED_VARIABLES if name in os.environ},
        "PATH": os.pathsep.join([str(first), os.environ.get("PATH", os.defpath)]),
        "LANG": "en_US.UTF-8",
        "PYTHONUTF8": "1",  # otherwise Windows fails on characters outside its code page
    }


def _explain_not_allowed(reference: str, allowed_names: Iterable[str]) -> str:
    """Explain why the device refuses a program that is not listed, and what its owner can do."""
    name = reference.removeprefix(PROGRAM_SCHEME)
    if project_digest(reference):
        return (
            f"project {name[:SHORT_DIGITS]} is not approved and installed on this device; its "
            "owner can see why with `roost program list`"
        )
    if name == UPDATE:
        return (
            "this device does not accept remote upgrades, for example because it runs "
            "`roost work`; upgrade Roost on the device with pip"
        )
    names = ", ".join(allowed_names) or "none"
    return (
        f"program '{name}' is not allowed on this device; allowed: {names}. To allow it, "
        f"run on the device: roost program allow {name} -- COMMAND"
    )
