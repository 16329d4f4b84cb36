"""The owner's programs: what is allowed, what they see, what is left of them."""

import json
import os
import re
import signal
import socket
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from roost.proplet.adapters.allowlist_watcher import ProgramAllowlistWatcher
from roost.proplet.core.events import AllowedProgramsReported
from roost.proplet.errors import ImageRefusedError, ImageUnavailableError, UnknownMountError
from roost.proplet.guest import GuestOutcome, Stopper
from roost.proplet.runtimes.program import runtime as runtime_module
from roost.proplet.runtimes.program.config import ProgramEntry
from roost.proplet.runtimes.program.runtime import Program
from roost.proplet.runtimes.program.sandbox import find_bubblewrap, sandbox_unavailable_reason
from roost.proplet.runtimes.program.workspace import Workspace
from roost.protocol.task.report import FailureReason

from tests.proplet.programs import (
    PYTHON,
    allow,
    allowed_program,
    entry,
    run_request,
    runtime,
    sandboxed,
)
from tests.support.child_processes import children
from tests.support.waiting import wait_until


@pytest.fixture
def no_sandbox(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let this device have no bubblewrap."""
    monkeypatch.setattr(runtime_module, "find_bubblewrap", lambda: None)


def run(program: Program, folder: Path, heard: Any = None, **more: Any) -> GuestOutcome:
    """Run an attempt."""
    return program.run(run_request(folder, **more), Stopper(), heard)


def python(folder: Path, code: str, **more: Any) -> Program:
    """Allow a piece of Python."""
    return allowed_program(folder, [*PYTHON, code], **more)


def test_nothing_is_allowed_by_default(tmp_path: Path) -> None:
    """PROG-001."""
    programs = runtime(tmp_path)
    assert programs.presence() == ((), ())
    with pytest.raises(ImageRefusedError, match=r"allowed: none.*roost program allow x -- COMMAND"):
        programs.find("program:x", 1.0)


def test_a_device_without_remote_upgrades_does_not_advise_allowing_them(tmp_path: Path) -> None:
    """A rollout still names a device whose owner has since switched to `roost work`."""
    with pytest.raises(ImageRefusedError, match="does not accept remote upgrades") as refused:
        runtime(tmp_path).find("program:roost-update", 1.0)
    assert "roost program allow" not in str(refused.value)


def test_task_args_and_env_reach_a_program_only_in_the_task_file(tmp_path: Path) -> None:
    """PROG-002."""
    code = """
import json, os, sys
print(json.dumps([sys.argv[1:], os.getcwd(), sorted(os.environ), os.environ["KEPT"]]))
print(open(os.environ["ROOST_TASK"]).read())
"""
    program = allowed_program(tmp_path, [*PYTHON, code, "own"], env={"KEPT": "owner's"})
    outcome = run(program, tmp_path, args=("--evil",), env={"KEPT": "theirs", "LD_PRELOAD": "x"})
    assert outcome.reason is None, outcome
    seen, told = map(json.loads, (tmp_path / "stdout").read_text().splitlines())
    assert seen[:2] == [["own"], str(tmp_path / "work")]
    assert "LD_PRELOAD" not in seen[2]
    assert seen[3] == "owner's"
    assert told == {
        "task_id": "t:1",
        "attempt": 2,
        "args": ["--evil"],
        "env": {"KEPT": "theirs", "LD_PRELOAD": "x"},
    }


def test_thread_count_sets_omp_num_threads_unless_the_owner_overrides(tmp_path: Path) -> None:
    """PROG-023."""
    code = 'import os; print(os.environ.get("OMP_NUM_THREADS"))'
    own = {"OMP_NUM_THREADS": "5"}
    for threads, env, expected in ((None, {}, None), (3, {}, "3"), (3, own, "5")):
        allowed = python(tmp_path, code, env=env)
        programs = replace(allowed.programs, threads=threads)
        assert run(replace(allowed, programs=programs), tmp_path).reason is None
        assert (tmp_path / "stdout").read_text().strip() == str(expected)


def test_traceback_is_in_stderr_and_its_last_line_in_the_message(tmp_path: Path) -> None:
    """PROG-012."""
    outcome = run(python(tmp_path, "raise ValueError('no such column')"), tmp_path)
    assert outcome.reason is FailureReason.EXIT_CODE
    assert outcome.message == "it ended with exit code 1: ValueError: no such column"
    assert outcome.stderr_tail.startswith("Traceback (most recent call last):")


def test_fatal_signal_is_named_in_the_message(tmp_path: Path) -> None:
    outcome = run(python(tmp_path, "import os; os.abort()"), tmp_path)
    assert outcome.message == "it was ended by SIGABRT (exit code 134)"


@pytest.fixture(params=["bubblewrap", "bare"])
def sandbox_mode(request: pytest.FixtureRequest) -> None:
    """Run a test with a sandbox and without one."""
    if request.param == "bare":
        request.getfixturevalue("no_sandbox")
    elif find_bubblewrap() is None:
        pytest.skip("bubblewrap does not work here")


def find_processes(mark: str) -> list[str]:
    """Return the processes with a word among their arguments."""
    found = []
    for folder in Path("/proc").iterdir():
        if folder.name.isdecimal():
            try:
                words = (folder / "cmdline").read_bytes().split(b"\0")
            except OSError:
                continue
            found += [folder.name] if mark.encode() in words else []
    return found


@pytest.mark.usefixtures("sandbox_mode")
@pytest.mark.parametrize(
    ("ends", "reason"),
    [("pass", None), ("print('x' * 2**21); time.sleep(3600)", FailureReason.STDOUT_LIMIT)],
)
def test_detached_children_and_workspace_are_removed_when_a_program_ends(
    tmp_path: Path, ends: str, reason: FailureReason | None
) -> None:
    """PROG-021."""
    mark = f"mark-{os.getpid()}-{tmp_path.name}"
    code = f"""
import subprocess, sys, time
words = [sys.executable, "-I", "-S", "-c", "import time; time.sleep(3600)", {mark!r}]
subprocess.Popen(words, start_new_session=True)
print("{{}}", flush=True)
{ends}
"""
    heard: list[object] = []
    program = python(tmp_path, code, user=_me())
    outcome = run(program, tmp_path, heard.append, limits={"stdout_mb": 1})
    assert (heard, outcome.reason) == ([{}], reason), outcome
    assert find_processes(mark) == []
    assert [path.name for path in (tmp_path / "state/programs").iterdir()] == ["homes"]


@pytest.mark.usefixtures("sandbox_mode")
def test_killed_supervisor_fails_the_task_and_terminates_the_program(tmp_path: Path) -> None:
    """PROG-021."""
    mark = f"keeper-{os.getpid()}-{tmp_path.name}"
    code = f"""
import subprocess, sys, time
subprocess.Popen([sys.executable, "-I", "-S", "-c", "import time; time.sleep(3600)", {mark!r}])
print("{{}}", flush=True)
time.sleep(3600)
"""

    others = set(children(os.getpid()))

    def kill(_heard: object) -> None:
        [keeper] = set(children(os.getpid())) - others
        os.kill(keeper, signal.SIGKILL)

    outcome = run(python(tmp_path, code, user=_me()), tmp_path, kill)
    assert outcome.reason is FailureReason.INTERNAL
    assert outcome.message == "its supervisor process was killed"
    wait_until(lambda: not find_processes(mark))  # It was killed, and may still be ending.


def _me() -> str | None:
    """Root, where tests are root: another user could not enter the tests' folder."""
    return "root" if os.geteuid() == 0 else None


@pytest.mark.usefixtures("sandbox_mode")
def test_memory_limit_applies_to_the_sum_of_all_processes(tmp_path: Path) -> None:
    """PROG-022."""
    code = """
import os, time
for _ in range(3):
    if os.fork() == 0:
        block = bytearray(os.urandom(1)) * 30_000_000
        time.sleep(3600)
time.sleep(3600)
"""
    outcome = run(python(tmp_path, code, memory_mb=70, user=_me()), tmp_path)
    assert outcome.reason is FailureReason.MEMORY_LIMIT
    assert "allows 70 (memory_mb)" in outcome.message


@sandboxed
def test_shared_memory_counts_once(tmp_path: Path) -> None:
    """PROG-022."""
    code = """
import os, time
block = bytearray(os.urandom(1)) * 50_000_000
for _ in range(3):
    if os.fork() == 0:
        time.sleep(0.5)
        os._exit(0)
time.sleep(0.5)
"""
    assert run(python(tmp_path, code, memory_mb=100), tmp_path).reason is None


@pytest.fixture
def server() -> Iterator[int]:
    """Return a port of this machine that answers."""
    with socket.create_server(("127.0.0.1", 0)) as made:
        yield made.getsockname()[1]


@sandboxed
@pytest.mark.parametrize("network", [False, True])
def test_the_network_is_off_unless_allowed(tmp_path: Path, server: int, *, network: bool) -> None:
    """The host's loopback interface is blocked too (PROG-030)."""
    code = f"import socket; socket.create_connection(('127.0.0.1', {server}), 5)"
    outcome = run(python(tmp_path, code, network=network), tmp_path)
    assert (outcome.reason is None) == network, outcome


@sandboxed
def test_program_accesses_only_allowed_paths_and_never_proplet_state(tmp_path: Path) -> None:
    """PROG-031."""
    for name in ("state", "other", "more", "kept"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "secret").write_text("s")
    code = f"""
import json, os, pathlib
base = pathlib.Path({str(tmp_path)!r})
read = [p.name for p in base.iterdir() if (p / "secret").exists()]
def writes(folder):
    try:
        (folder / "new").write_text("x")
    except OSError:
        return False
    return True
places = {{name: writes(base / name) for name in ("work", "more", "kept")}}
print(json.dumps([sorted(read), places, os.getuid() == 0]))
"""
    may = {"read": [*_prefixes(), str(tmp_path / "more")], "write": [str(tmp_path / "kept")]}
    (tmp_path / "kept").chmod(0o777)
    tmp_path.chmod(0o755)
    assert run(python(tmp_path, code, **may), tmp_path).reason is None
    read, places, root = json.loads((tmp_path / "stdout").read_text())
    assert read == ["kept", "more"]
    assert places == {"work": False, "more": False, "kept": True}
    assert not root, "where the proplet is root, a program has a user of its own (PROG-032)"
    whole = entry(tmp_path, [*PYTHON, code], **may)
    allow(tmp_path, x=whole.model_copy(update={"folder": str(tmp_path)}))
    assert run(runtime(tmp_path).find("program:x", 1.0), tmp_path).reason is None
    assert "state" not in json.loads((tmp_path / "stdout").read_text())[0]


def _prefixes() -> list[str]:
    return list(entry(Path("/tmp"), ["/bin/true"]).read)


_DEVICES = [path for path in ("/dev/fuse", "/dev/kmsg", "/dev/loop-control") if Path(path).exists()]


@sandboxed
@pytest.mark.skipif(not _DEVICES, reason="this machine has only devices that all programs see")
def test_device_files_are_visible_only_if_allowed(tmp_path: Path) -> None:
    """PROG-035."""
    command = ["/bin/sh", "-c", f"test -e {_DEVICES[0]}"]
    assert run(allowed_program(tmp_path, command), tmp_path).exit_code == 1
    assert run(allowed_program(tmp_path, command, devices=_DEVICES[:1]), tmp_path).exit_code == 0


@sandboxed
def test_read_access_to_the_root_directory_does_not_allow_writes(tmp_path: Path) -> None:
    """A nonexistent path in `read` is ignored (PROG-031)."""
    script = """
test -d /var/lib || exit 4
touch /new 2> /dev/null && exit 5
ls /proc/1 /dev/null /bin/sh > /dev/null
"""
    program = allowed_program(tmp_path, ["/bin/sh", "-c", script], read=["/", "/not/there"])
    outcome = run(program, tmp_path)
    assert outcome.reason is None, outcome


def test_home_folder_is_separate_per_mount_set(tmp_path: Path) -> None:
    """PROG-034."""
    program = allowed_program(
        tmp_path, ["/bin/sh", "-c", 'echo >> "$HOME/seen"; wc -l < "$HOME/seen"']
    )
    (tmp_path / "attic").mkdir()
    counts = []
    for mounts in ({}, {"attic": tmp_path / "attic"}, {}, {"attic": tmp_path / "attic"}):
        assert run(program, tmp_path, mounts=mounts).reason is None
        counts.append(int((tmp_path / "stdout").read_text()))
    assert counts == [1, 1, 2, 2]


def test_presence_lists_bubblewrap_only_if_available(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PROG-033."""
    python(tmp_path, "pass")
    names, runtimes = runtime(tmp_path).presence()
    sandbox = find_bubblewrap()
    assert names == ("x",)
    assert runtimes == ("program", *([f"bubblewrap-{sandbox.version}"] if sandbox else []))
    monkeypatch.setattr(runtime_module, "find_bubblewrap", lambda: None)
    assert runtime(tmp_path).presence() == (("x",), ("program",))


def test_sandbox_probe_runs_with_no_new_privs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Programs run the same way, so a setuid bubblewrap cannot work (PROG-033)."""
    script = """#!/bin/sh
grep -q 'NoNewPrivs:.0' /proc/self/status && exec echo bubblewrap 0.9.0
echo 'No permissions' >&2; exit 1
"""
    (tmp_path / "bwrap").write_text(script)
    (tmp_path / "bwrap").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    assert find_bubblewrap() is None
    assert sandbox_unavailable_reason() == (
        "bubblewrap does not work here (No permissions); run Roost outside any container or "
        "systemd unit that forbids user namespaces, or enable them, and restart Roost"
    )


@pytest.mark.skipif(os.geteuid() != 0, reason="only root gives programs users of their own")
@pytest.mark.usefixtures("no_sandbox")
def test_inaccessible_parent_folder_is_reported_without_a_sandbox(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PROG-032."""
    monkeypatch.setattr(runtime_module, "sandbox_unavailable_reason", lambda: "no bubblewrap")
    tmp_path.chmod(0o700)
    with pytest.raises(ImageRefusedError, match=f"who cannot access {tmp_path}: no bubblewrap$"):
        run(python(tmp_path, "pass", user=None), tmp_path)


def test_missing_folder_or_invalid_programs_file_is_reported(tmp_path: Path) -> None:
    """PROG-003."""
    python(tmp_path, "pass")
    (tmp_path / "work").rmdir()
    with pytest.raises(ImageUnavailableError, match="work no longer exists"):
        runtime(tmp_path).find("program:x", 1.0)
    file = tmp_path / "programs.toml"
    file.write_text('[program.x]\ncommand = ["a"]\nfolder = "/"\nnet = true\n')
    with pytest.raises(
        ImageRefusedError, match=r"programs\.toml:4: program\.x\.net: unknown setting"
    ):
        runtime(tmp_path).find("program:x", 1.0)
    file.write_text("")
    file.chmod(0o666)
    with pytest.raises(ImageRefusedError, match="chmod o-w"):
        runtime(tmp_path).find("program:x", 1.0)


def test_owner_configured_mounts_override_requested_mounts(tmp_path: Path) -> None:
    """PROG-004."""
    free, bound = python(tmp_path, "pass"), python(tmp_path, "pass", mounts=["attic"])
    assert free.mounts(("cellar",)) == ("cellar",)
    assert bound.mounts(()) == bound.mounts(("cellar?",)) == ("attic",)
    with pytest.raises(UnknownMountError, match="no dataset 'cellar' here; available: attic"):
        bound.mounts(("cellar",))


def test_first_file_that_defines_a_program_takes_precedence(tmp_path: Path) -> None:
    """This lets one of several proplets have its own variables (PROG-005)."""
    allow(tmp_path, x=entry(tmp_path, ["/bin/true"]), y=entry(tmp_path, ["/bin/true"]))
    (tmp_path / "programs.toml").rename(tmp_path / "own.toml")
    allow(tmp_path, x=entry(tmp_path, ["/bin/false"]), z=entry(tmp_path, ["/bin/false"]))
    programs = runtime(tmp_path)
    assert programs.presence()[0] == ("x", "y", "z")
    assert programs.find("program:x", 1.0).entry.command == ("/bin/true",)
    (tmp_path / "own.toml").write_text("nonsense")
    assert programs.presence()[0] == (), "nobody knows what it would have said"


STAYS = """
import json, os, socket, time
control = socket.socket(fileno=int(os.environ["ROOST_CONTROL"])).makefile("rw")
task = {name: os.environ[f"ROOST_{name.upper()}"] for name in ("task", "in", "out", "data")}
turns = 0
while True:
    turns += 1
    told = json.load(open(task["task"]))
    open(task["out"] + "/pid", "w").write(f"{os.getpid()} {turns} {open(task['in'] + '/x').read()}")
    print(json.dumps({"turn": turns}), flush=True)
    if "hoard" in told["args"]:
        block = bytearray(b"x") * 10**9
    control.write('{"done": true}\\n')
    control.flush()
    task = json.loads(control.readline() or "null")
    if task is None:
        open(os.environ["HOME"] + "/farewell", "w").close()
        break
"""


def test_warm_process_runs_consecutive_tasks_with_their_own_files_and_limits(
    tmp_path: Path,
) -> None:
    """PROG-040."""
    program = python(tmp_path, STAYS, stay=True, memory_mb=100)
    for turn in (1, 2, 3):
        heard: list[object] = []
        outcome = run(program, tmp_path, heard.append)
        assert outcome.reason is None, outcome
        assert heard == [{"turn": turn}]
        assert (tmp_path / "out/pid").read_text().split()[1:] == [str(turn), "content"]
        assert outcome.usage.cpu_s is not None
    other = run(program, tmp_path, mounts={"attic": tmp_path})
    assert other.reason is None
    assert (tmp_path / "out/pid").read_text().split()[1] == "1", "other data, another process"
    failed = run(program, tmp_path, args=("hoard",))
    assert failed.reason is FailureReason.MEMORY_LIMIT
    assert run(program, tmp_path).reason is None, "a new one is started"
    program.programs.warm_pool.evict_stale({})
    assert [path.name for path in (tmp_path / "state/programs").iterdir()] == ["homes"]


def test_replaced_mount_folder_gets_a_new_process(tmp_path: Path) -> None:
    """A sandbox would continue to show the folder that was moved away (PROG-041)."""
    program, data = python(tmp_path, STAYS, stay=True), tmp_path / "scans"
    data.mkdir()
    progress: list[object] = []
    for is_replaced in (False, False, True):
        if is_replaced:
            data.rename(tmp_path / "withdrawn")
            data.mkdir()
        run(program, tmp_path, progress.append, mounts={"scans": data})
    program.programs.warm_pool.evict_stale({})
    assert progress == [{"turn": 1}, {"turn": 2}, {"turn": 1}]


def test_warm_process_is_evicted_on_entry_change_or_idle_timeout(tmp_path: Path) -> None:
    """PROG-041."""
    program = python(tmp_path, STAYS, stay=True)
    programs = program.programs
    run(program, tmp_path)
    place = tmp_path / "state/programs"
    programs.evict_idle()
    assert len(list(place.iterdir())) == 2
    allow(tmp_path, x=entry(tmp_path, [*PYTHON, STAYS], stay=True, memory_mb=1000))
    programs.evict_idle()
    assert len(list(place.iterdir())) == 1
    assert len(list(place.glob("homes/x/*/farewell"))) == 1, "it ended by itself"
    program = programs.find("program:x", 1.0)
    run(program, tmp_path)
    programs.warm_pool.clock = lambda: time.monotonic() + 3600.0
    programs.evict_idle()
    assert len(list(place.iterdir())) == 1


def test_guide_lists_every_setting_with_its_default() -> None:
    page = (Path(__file__).parents[3] / "docs/guides/tasks/commands.md").read_text()
    rows = re.findall(r"^\| `(\w+)` \|[^|]*\| (?:`(.+)`)?", page, re.MULTILINE)
    found = {name: default for name, default in rows if name.islower()}
    assert list(found) == list(ProgramEntry.model_fields)
    for name, default in found.items():
        if default:
            assert json.loads(default) == ProgramEntry.model_fields[name].default


def test_example_shell_script_from_the_guide_runs(tmp_path: Path) -> None:
    """PROG-010, PROG-011."""
    page = (Path(__file__).parents[3] / "docs/guides/tasks/commands.md").read_text()
    [script] = re.findall(r"```sh\n(#!/bin/sh\n.*?)```", page, re.DOTALL)
    (tmp_path / "work").mkdir()
    (tmp_path / "work/count.sh").write_text(script.replace("/text", "/x"))
    heard: list[object] = []
    assert (
        run(allowed_program(tmp_path, ["/bin/sh", "count.sh"]), tmp_path, heard.append).reason
        is None
    )
    assert heard == [{"step": 1}]
    assert (tmp_path / "out/lines").read_text().strip() == "0"


def test_allowlist_watcher_posts_each_change_once(tmp_path: Path) -> None:
    posted: list[object] = []
    programs = runtime(tmp_path)
    watch = ProgramAllowlistWatcher(programs, lambda: 7.0, posted.append)
    watch.poll()
    assert posted == []
    allow(tmp_path, x=entry(tmp_path, ["/bin/true"]))
    watch.poll()
    watch.poll()
    assert posted == [AllowedProgramsReported(7.0, *programs.presence())]
    (tmp_path / "programs.toml").unlink()
    watch.poll()
    assert posted[1:] == [AllowedProgramsReported(7.0, (), ())]


def shell(folder: Path, script: str) -> str:
    """Run a shell script as a program, and return what it printed."""
    user = "root" if os.geteuid() == 0 and runtime_module.find_bubblewrap() is None else None
    outcome = run(
        allowed_program(folder, ["/bin/sh", "-c", script], user=user), folder, wall_s=20.0
    )
    assert (outcome.reason, outcome.stderr_tail) == (None, "")
    return (folder / "stdout").read_text()


@pytest.mark.usefixtures("sandbox_mode")
def test_a_pipeline_ends_when_its_reader_does(tmp_path: Path) -> None:
    """SIGPIPE ends the writer silently (PROG-014)."""
    assert shell(tmp_path, "yes | head -1") == "y\n"


@pytest.mark.usefixtures("sandbox_mode")
def test_no_signal_is_ignored(tmp_path: Path) -> None:
    """This includes signals that the proplet itself ignores, as under nohup (PROG-014)."""
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        ignored = shell(tmp_path, "grep SigIgn /proc/self/status").split()[1]
    finally:
        signal.signal(signal.SIGHUP, before)
    assert int(ignored, 16) % 2**31 == 0


@pytest.mark.usefixtures("sandbox_mode")
def test_home_and_other_env_paths_contain_no_spaces(tmp_path: Path) -> None:
    paths = shell(tmp_path, "mkdir $HOME/cache && cd $HOME/cache && env")
    assert " " not in paths


def test_the_home_folder_of_an_earlier_release_is_kept(tmp_path: Path) -> None:
    """The old path still resolves, to support a rollback."""
    legacy = tmp_path / "homes/x/no data"
    for folder in (legacy, tmp_path / "changes/x/no data"):
        folder.mkdir(parents=True)
        (folder / "file").write_text("kept")
    for _ in range(2):
        place = Workspace.create(tmp_path, "x", None, ())
        assert " " not in str(place.home)
        assert {(f / "file").read_text() for f in (place.home, place.changes, legacy)} == {"kept"}
