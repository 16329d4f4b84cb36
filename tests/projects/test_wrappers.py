"""Projects that run through an owner's wrapper. A shell script stands in for the scheduler."""

import os
import re
import signal
import threading
from dataclasses import replace
from types import SimpleNamespace

import psutil
import pytest
from roost.proplet.adapters.service_shutdown import ServiceShutdown
from roost.proplet.core.effects import Execute
from roost.proplet.errors import DataRefusedError, ImageRefusedError
from roost.proplet.guest import ModuleCache, Stopper
from roost.proplet.runtimes.interface import RuntimeRegistry
from roost.proplet.runtimes.program import wrapped_job
from roost.proplet.runtimes.program.allowlist import ProgramFiles
from roost.proplet.runtimes.program.layers import LayerStore
from roost.protocol.task.queue_time import describe_queueing
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskSpec

from tests.proplet.adapters.test_executor import ExecutorHarness
from tests.proplet.programs import run_request, runtime, sandboxed
from tests.support.package_index import write_files
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.system, sandboxed]
MAIN = """\
import json, os, signal, sys
from pathlib import Path
data = Path(os.environ["ROOST_DATA"], "scans")
def wait():
    def save(*_):
        Path.home().joinpath("saved").touch()
        os._exit(0)
    signal.signal(signal.SIGTERM, save)
    print('{"step": 1}')
    signal.pause()
print(json.dumps({"value": eval(sys.argv[1])}))
"""
# As on another host, the job inherits neither variables nor file descriptors.
REMOTE = 'exec env -i PATH="$PATH" CUDA_VISIBLE_DEVICES=3 SLURM_NTASKS=1 "$@"'


class Cluster:
    """A device whose owner has approved a project with a wrapper."""

    def __init__(self, device, roost):
        self.root, self.roost = device.root / "device", roost
        settings = '[tool.roost]\ndatasets = ["scans"]'
        self.digest = device.send({"main.py": MAIN, "pyproject.toml": settings})
        self.data = write_files(self.root / "data/scans", {"rows": "7"})
        programs = runtime(self.root)
        self.programs = replace(
            programs,
            files=ProgramFiles((), device.store),
            layers=LayerStore(programs.folder / "layers", 100),
        )
        self.stopper, self.progress, self.on_progress = Stopper(), [], lambda: None

    def approve(self, script=REMOTE, *options):
        """Approve the project with a shell script as its wrapper."""
        (self.root / "submit").write_text(f"#!/bin/sh\n{script}\n")
        (self.root / "submit").chmod(0o755)
        wrapper = ("--wrapper", self.root / "submit")
        approved = self.roost("program", "approve", self.digest, *wrapper, *options)
        assert approved.code == 0, approved

    def break_sandbox(self, monkeypatch, script="echo Permission denied >&2; exit 1"):
        """Give the job a bubblewrap that fails, and a user who can reach the test's folder."""
        folder = write_files(self.root / "bin", {"bwrap": f"#!/bin/sh\n{script}"})
        (folder / "bwrap").chmod(0o755)
        monkeypatch.setattr("roost.proplet.runtimes.program.runtime.resolve_user", lambda *_: None)
        return f'PATH={folder}:$PATH exec "$@"'

    def run(self, code="0", **fields):
        """Evaluate an expression in a task, and return the outcome."""

        def on_progress(progress):
            self.progress.append(progress)
            self.on_progress()

        run = run_request(self.root, args=(code,), mounts={"scans": self.data}, **fields)
        program = self.programs.find(f"program:{self.digest}", 1)
        return program.run(replace(run, on_queue=on_progress), self.stopper, on_progress)

    def value(self, code, **fields):
        """Return the value of an expression in a task, which must succeed."""
        outcome = self.run(code, **fields)
        assert (outcome.reason, outcome.stderr_tail) == (None, ""), outcome
        return self.progress[-1]["value"]

    @property
    def has_saved(self):
        """Whether the project's SIGTERM handler ran."""
        return any(self.programs.folder.glob("homes/**/saved"))

    def processes(self):
        """Return the processes of the device's jobs."""
        everyone = psutil.process_iter(["cmdline"])
        return [p for p in everyone if str(self.programs.folder) in str(p.info["cmdline"])]


@pytest.fixture
def cluster(device, roost):
    return Cluster(device, roost)


def test_job_is_sandboxed_and_gets_its_data_and_the_schedulers_gpus(cluster, monkeypatch):
    """PROJ-081, PROJ-082."""
    monkeypatch.setenv("SITE_TOKEN", "hunter2")
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "0")
    cluster.approve('CUDA_VISIBLE_DEVICES=3 SLURM_NTASKS=2 MODULE=cuda exec "$@"')
    decisions = str(cluster.root / "state/project-decisions.json")
    code = f"(data / 'rows').read_text(), os.path.exists({decisions!r}), dict(os.environ)"
    rows, sees_state, env = cluster.value(code)
    assert (rows, sees_state) == ("7", False)
    assert (env["CUDA_VISIBLE_DEVICES"], env["MODULE"]) == ("3", "cuda")
    assert not {"SITE_TOKEN", "SLURM_NTASKS", "ROOST_CONTROL"} & env.keys()
    assert "through a wrapper" in cluster.run("(data / 'new').touch()").message


def test_job_gets_only_the_values_that_its_wrapper_changed(cluster, monkeypatch):
    """PROJ-081."""
    for name in ("SITE_TOKEN", "MODULE", "OMP_NUM_THREADS", "PYTHONHOME_X"):
        monkeypatch.setenv(name, "1")
    cluster.programs = replace(cluster.programs, threads=2)
    cluster.approve('MODULE=cuda OMP_NUM_THREADS=16 PYTHONHOME_X=2 HOME=/ exec "$@"')
    digests = "list(Path(os.environ['ROOST_TASK']).parents[1].glob('job/scratch/variables'))"
    env, has_digests = cluster.value(f"dict(os.environ), bool({digests})")
    assert (env["MODULE"], env["OMP_NUM_THREADS"], has_digests) == ("cuda", "16", False)
    assert not {"SITE_TOKEN", "PYTHONHOME_X"} & env.keys()
    assert env["HOME"] != "/"


def test_job_runs_once_and_reports_its_own_error(cluster):
    """PROJ-081."""
    cluster.approve('"$@" & "$@" || echo "srun: error: task 0 exited" >&2; wait')
    outcome = cluster.run("print('{}') or 1 / 0")
    assert cluster.progress.count({}) == 1
    assert (outcome.reason, outcome.exit_code) == (FailureReason.EXIT_CODE, 1)
    assert outcome.message.endswith("ZeroDivisionError: division by zero")


@pytest.mark.parametrize(
    ("script", "message"),
    [
        ("echo 'invalid partition' >&2; exit 1", "did not start its job: invalid partition"),
        ('rm "$2"; "$@"; echo task failed >&2; exit 2', "did not .* proplet's state folder"),
        ("exit 0", "exited without running its job"),
    ],
)
def test_wrappers_failure_is_attributed_to_it(cluster, script, message):
    cluster.approve(script)
    outcome = cluster.run()
    assert outcome.reason is FailureReason.IMAGE_UNAVAILABLE
    assert re.search(f"the wrapper submit {message}", outcome.message)


def test_job_without_the_sandbox_needs_the_owners_consent(cluster, monkeypatch):
    """PROJ-082, PROG-053."""
    cluster.approve(cluster.break_sandbox(monkeypatch))
    command = f"roost program approve {cluster.digest[:12]} --no-sandbox"
    with pytest.raises(ImageRefusedError, match=f"denied.*wrapper submit; install.*{command}"):
        cluster.run("Path.home().joinpath('saved').touch()")
    assert not cluster.has_saved
    assert "Tasks run through" in cluster.roost(*command.split()[1:]).err
    assert cluster.value("(data / 'rows').read_text()") == "7"


def test_protected_device_refuses_a_job_without_the_sandbox(cluster, monkeypatch):
    """PROJ-082."""
    cluster.approve(cluster.break_sandbox(monkeypatch), "--no-sandbox")
    cluster.programs = replace(cluster.programs, protected=lambda: ("labs",))
    with pytest.raises(DataRefusedError, match=r"wrapper submit \(.*denied.*dataset labs"):
        cluster.run("Path.home().joinpath('saved').touch()")
    assert not cluster.has_saved


@pytest.mark.parametrize(
    "script", ["echo 'fork: Resource temporarily unavailable' >&2; exit 1", "kill -9 $$"]
)
def test_transient_sandbox_failure_fails_the_task(cluster, monkeypatch, script):
    """PROJ-082."""
    cluster.approve(cluster.break_sandbox(monkeypatch, script))
    outcome = cluster.run("Path.home().joinpath('saved').touch()")
    assert (outcome.reason, cluster.has_saved) == (FailureReason.INTERNAL, False)
    assert "cannot start the sandbox on" in outcome.message


def test_queue_time_is_shown_and_does_not_count_as_run_time(cluster, monkeypatch):
    """PROJ-083."""
    clock, gate = SimpleNamespace(now=0.0), cluster.root / "gate"
    monkeypatch.setattr(wrapped_job, "time", SimpleNamespace(monotonic=lambda: clock.now))
    monkeypatch.setattr(wrapped_job, "FIRST_REPORT_S", 0.0)

    def leave_queue_after_an_hour():
        if len(cluster.progress) == 1:
            clock.now = 3600.0
        elif len(cluster.progress) == 2:
            gate.touch()

    cluster.on_progress = leave_queue_after_an_hour
    cluster.approve(f"until [ -e {gate} ]; do sleep 0.02; done; {REMOTE}")
    outcome = cluster.run(wall_s=60)
    assert (outcome.reason, outcome.usage.wall_s, outcome.usage.queue_s) == (None, 0, 3600)
    shown = list(map(describe_queueing, cluster.progress))
    assert shown == ["queued for 0 s", "queued for 3600 s", None, None]
    assert cluster.progress[2] == {"queue": "left after 3600 s"}


def test_time_limit_and_deadline_end_a_job(cluster):
    """PROJ-083."""
    cluster.approve()
    assert "timed out after 0.01 s (the task's limit)" in cluster.run("wait()", wall_s=0.01).message
    cluster.approve("exec sleep 600")
    assert "in the queue; set a later deadline" in cluster.run(left_s=0.01).message


def test_stop_cancels_a_queued_job_with_sigterm(cluster, monkeypatch):
    """PROJ-084."""
    cancelled = cluster.root / "cancelled"
    cluster.approve(f"trap 'touch {cancelled}; exit 1' TERM; echo {{}}; sleep 600 & wait")
    cluster.on_progress = cluster.stopper.stop
    monkeypatch.setattr(wrapped_job, "FIRST_REPORT_S", 600)
    assert cluster.run().stopped
    assert cancelled.exists()


def test_stop_reaches_a_running_project_before_its_wrapper(cluster):
    """PROJ-084: like srun, this wrapper kills its job when it gets SIGTERM."""
    cluster.approve("trap 'kill -9 $!' TERM; \"$@\" & wait")
    cluster.on_progress = lambda: {"step": 1} in cluster.progress and cluster.stopper.stop()
    assert cluster.run("wait()").stopped
    assert cluster.has_saved
    assert not cluster.processes()


def test_job_exits_when_its_heartbeat_goes_stale(cluster, monkeypatch):
    """PROJ-084: the job's supervisor on the proplet's host freezes."""
    monkeypatch.setattr(wrapped_job, "STALE_S", 1.5)
    supervisor = cluster.root / "supervisor"
    cluster.approve(f'echo $PPID > {supervisor}; "$@"; kill -CONT $PPID')

    def freeze():
        if cluster.progress[-1] == {"step": 1}:
            os.kill(int(supervisor.read_text()), signal.SIGSTOP)

    cluster.on_progress = freeze
    assert "its proplet sent no heartbeat" in cluster.run("wait()").message


def test_preempted_job_fails_even_if_its_project_exits_cleanly(cluster):
    """PROJ-084."""
    job = cluster.root / "job"
    cluster.approve(f'echo $$ > {job}; exec "$@"')

    def preempt():
        if cluster.progress[-1] == {"step": 1}:
            os.kill(int(job.read_text()), signal.SIGTERM)

    cluster.on_progress = preempt
    outcome = cluster.run("wait()")
    assert (outcome.reason, cluster.has_saved) == (FailureReason.INTERNAL, True)
    assert "it got SIGTERM" in outcome.message


def test_job_that_outlives_its_wrapper_is_stopped_gracefully(cluster, monkeypatch):
    """PROJ-084, PROJ-085: a killed container would never be removed."""
    monkeypatch.setattr(wrapped_job, "memory_limit_mb", lambda _: 1)
    client = cluster.root / "client"
    cluster.approve(f'echo $$ > {client}; "$@" & wait')

    def kill_client():
        if cluster.progress[-1] == {"step": 1}:
            os.kill(int(client.read_text()), signal.SIGKILL)

    cluster.on_progress = kill_client
    assert cluster.run("wait()").reason is not None
    assert cluster.has_saved


@pytest.mark.parametrize("is_revoked", [False, True])
def test_shutdown_ends_jobs_and_leaves_their_tasks_for_the_next_start(cluster, is_revoked):
    """PROJ-084: systemd kills the wrapper as soon as the proplet has exited."""
    cluster.approve()
    harness = ExecutorHarness(cluster.root, ModuleCache(cluster.root / "modules"))
    executor = replace(harness.executor, runtimes=RuntimeRegistry(None, cluster.programs))
    spec = TaskSpec(image=f"program:{cluster.digest}", args=("wait()",))
    is_running, events = threading.Event(), []

    def execute(task):
        events.extend(executor.execute(Execute(task, 1, spec, harness.now + 60)))

    harness.on_post = lambda e: getattr(e, "progress", None) == {"step": 1} and is_running.set()
    threads = [threading.Thread(target=execute, args=(task,), daemon=True) for task in "ab"]
    for thread in threads:  # The second task waits for the only slot.
        thread.start()
    assert is_running.wait(DEADLINE_S)
    ServiceShutdown(executor, lambda: is_revoked).stop()
    assert cluster.has_saved
    for thread in threads:
        thread.join(DEADLINE_S)
    assert (events, cluster.processes()) == ([], [])
