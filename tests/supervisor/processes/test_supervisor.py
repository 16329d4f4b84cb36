"""The supervisor, with real processes: order, restarts, ends, reports."""

from __future__ import annotations

import errno
import io
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from roost.client.errors import NoBroker
from roost.supervisor.processes.child_process import ChildProcess, ProcessSpec, restart_delay
from roost.supervisor.processes.log_sink import LogSink
from roost.supervisor.processes.supervisor import Supervisor

from tests.support.full_disk import file_size_limit
from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

LISTENER = (
    "import socket,sys,signal;s=socket.create_server(('127.0.0.1',int(sys.argv[1])));"
    "print('listening',flush=True);signal.pause()"
)


def python(name: str, code: str, *args: str, reports: bool = False) -> ProcessSpec:
    """A service that runs `code`."""
    return ProcessSpec(name, (sys.executable, "-c", code, *args), reports=reports)


class Story:
    """Collects what a supervisor tells, and stops it when `until` is satisfied."""

    def __init__(self, until: Callable[[Story], bool]) -> None:
        self.events: list[tuple[str, str, dict[str, object]]] = []
        self.reports: list[tuple[str, dict[str, object]]] = []
        self.until = until
        self.supervisor: Supervisor | None = None
        self.console = io.StringIO()

    def on_event(self, event: str, name: str, fields: dict[str, object]) -> None:
        """As the supervisor's callback."""
        self.events.append((event, name, fields))
        self._check()

    def on_report(self, name: str, fields: dict[str, object]) -> None:
        """As the supervisor's callback."""
        self.reports.append((name, fields))
        self._check()

    def names(self, event: str) -> list[str]:
        """Which services had `event`, in order."""
        return [name for found, name, _ in self.events if found == event]

    def run(
        self, tmp_path: Path, broker: ProcessSpec | None, *programs: ProcessSpec, port: int = 1
    ) -> int:
        """Supervise until `until` holds."""
        names = [p.name for p in ([broker] if broker else []) + list(programs)]
        sink = LogSink(tmp_path / "logs", self.console, names)
        self.supervisor = Supervisor(
            broker,
            programs,
            ("127.0.0.1", port),
            sink,
            on_event=self.on_event,
            on_report=self.on_report,
        )
        return self.supervisor.run()

    def _check(self) -> None:
        if self.supervisor is not None and self.until(self):
            self.supervisor.stop()


def test_the_broker_listens_before_any_service_starts(tmp_path: Path) -> None:
    port = free_port()
    probe = f"import socket;socket.create_connection(('127.0.0.1',{port}));print('connected')"
    story = Story(lambda s: "probe" in s.names("ended"))
    story.run(tmp_path, python("broker", LISTENER, str(port)), python("probe", probe), port=port)
    assert story.names("started")[:2] == ["broker", "probe"]
    assert "probe  | connected" in story.console.getvalue()


def test_broker_exit_at_startup_raises_with_its_output(tmp_path: Path) -> None:
    story = Story(lambda _: False)
    broker = python("broker", "print('bad option in line 3');raise SystemExit(1)")
    with pytest.raises(NoBroker, match="bad option in line 3"):
        story.run(tmp_path, broker, python("service", "pass"), port=free_port())
    assert "service" not in story.names("started")


def test_exited_service_is_restarted_with_exponential_backoff(tmp_path: Path) -> None:
    story = Story(lambda s: len(s.names("ended")) == 2)
    story.run(tmp_path, None, python("flaky", "raise SystemExit(7)"))
    ended = [fields for event, _, fields in story.events if event == "ended"]
    assert ended == [{"code": 7, "restart_in_s": 0.5}, {"code": 7, "restart_in_s": 1.0}]
    assert story.names("started") == ["flaky", "flaky"]


def test_restart_delay_is_capped_at_30_seconds() -> None:
    assert [restart_delay(n) for n in (1, 2, 3, 6, 7, 60)] == [0.5, 1.0, 2.0, 16.0, 30.0, 30.0]


def test_stable_run_resets_the_restart_backoff() -> None:
    child = ChildProcess(python("steady", "pass"))
    delays = []
    for lived_s in (1, 1, 60, 1, 60):
        child._started = time.monotonic() - lived_s
        delays.append(child.schedule_restart())
    assert delays == [0.5, 1.0, 0.1, 0.5, 0.1]


def test_output_is_prefixed_on_the_console_but_not_in_the_log_file(tmp_path: Path) -> None:
    """This covers both streams, long lines and a final line without a newline."""
    code = (
        "import sys;print('one');print('two',file=sys.stderr);sys.stderr.flush();"
        "print('x'*200000);sys.stdout.write('last')"
    )
    story = Story(lambda s: bool(s.names("ended")))
    story.run(tmp_path, None, python("talker", code))
    written = (tmp_path / "logs" / "talker.log").read_text()
    assert written.splitlines()[:2] == ["one", "two"] or written.splitlines()[0] == "two"
    assert written.count("x") == 200_000
    assert written.splitlines()[-2] == "last"
    assert "talker | one\n" in story.console.getvalue()


def test_child_report_is_parsed_as_json(tmp_path: Path) -> None:
    """The report pipe is separate from the output."""
    code = (
        "import os,signal;f=os.fdopen(int(os.environ['ROOST_REPORT_FD']),'w');"
        "f.write('{\"ready\":true}\\n');f.flush();signal.pause()"
    )
    story = Story(lambda s: bool(s.reports))
    story.run(tmp_path, None, python("desk", code, reports=True))
    assert story.reports == [("desk", {"ready": True})]
    assert story.console.getvalue() == ""


def test_services_stop_before_the_broker(tmp_path: Path) -> None:
    """Services still need the broker for their final messages."""
    port = free_port()
    farewell = (
        "import signal,socket,sys\n"
        "def bye(*_):\n"
        f"    socket.create_connection(('127.0.0.1',{port})); print('said bye'); sys.exit(0)\n"
        "signal.signal(signal.SIGTERM,bye); print('up'); \n"
        "import os; os.write(int(os.environ['ROOST_REPORT_FD']),b'{}\\n'); signal.pause()\n"
    )
    story = Story(lambda s: bool(s.reports))
    story.run(
        tmp_path,
        python("broker", LISTENER, str(port)),
        python("service", farewell, reports=True),
        port=port,
    )
    assert "service | said bye" in story.console.getvalue()


def test_a_service_that_ignores_sigterm_is_killed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nothing outlives the supervisor."""
    monkeypatch.setattr("roost.supervisor.processes.supervisor._GRACE_S", 0.3)
    code = (
        "import os,signal;signal.signal(signal.SIGTERM,signal.SIG_IGN);"
        "os.write(int(os.environ['ROOST_REPORT_FD']),b'{}\\n')\nwhile True: signal.pause()"
    )
    story = Story(lambda s: bool(s.reports))
    story.run(tmp_path, None, python("stubborn", code, reports=True))
    pid = next(fields["pid"] for event, _, fields in story.events if event == "started")
    assert not Path(f"/proc/{pid}").exists()


def test_broker_gets_extra_shutdown_time_to_save_its_store(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The broker writes its whole store on exit, so an early kill loses it."""
    monkeypatch.setattr("roost.supervisor.processes.supervisor._GRACE_S", 0.1)
    port = free_port()
    slow = (
        "import signal,socket,sys\n"
        "def save(*_):\n"
        "    signal.sigtimedwait([], 0.5); print('saved'); sys.exit(0)\n"
        "signal.signal(signal.SIGTERM,save)\n"
        f"server = socket.create_server(('127.0.0.1',{port}))\n"
        "while True: server.accept()\n"
    )
    story = Story(lambda s: bool(s.reports))
    ready = (
        "import os,signal; os.write(int(os.environ['ROOST_REPORT_FD']),b'{}\\n'); signal.pause()"
    )
    story.run(tmp_path, python("broker", slow), python("one", ready, reports=True), port=port)
    assert "broker | saved" in story.console.getvalue()


SUPERVISE = """
import sys
from pathlib import Path
from roost.supervisor.processes.child_process import ProcessSpec
from roost.supervisor.processes.log_sink import LogSink
from roost.supervisor.processes.supervisor import Supervisor
code = "import os,signal;print(os.getpid(),flush=True);signal.pause()"
one = ProcessSpec("one", (sys.executable, "-c", code))
sink = LogSink(Path(sys.argv[1]), sys.stdout, ["one"])
sys.exit(Supervisor(None, [one], ("", 0), sink).run())
"""


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
def test_no_child_outlives_the_supervisor(tmp_path: Path, number: signal.Signals) -> None:
    """Ctrl-C, `kill` and `kill -9` all end the children."""
    supervisor = Process(
        [sys.executable, "-c", SUPERVISE, str(tmp_path)], stdout=subprocess.PIPE, text=True
    )
    assert supervisor.stdout is not None
    with supervisor.stdout:
        child = int(supervisor.stdout.readline().split("|")[1])
        supervisor.send_signal(number)
        assert supervisor.wait(DEADLINE_S) == (-number if number == signal.SIGKILL else number)
    wait_until(lambda: _is_gone(child), "the child has ended")


def _is_gone(pid: int) -> bool:
    """Return whether a process no longer exists or is a zombie."""
    try:
        os.kill(pid, 0)
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except (ProcessLookupError, FileNotFoundError):
        return True


def test_sighup_is_ignored_under_nohup(tmp_path: Path) -> None:
    def hang_up(_: Story) -> bool:
        os.kill(os.getpid(), signal.SIGHUP)
        return True

    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        ended_by = Story(hang_up).run(tmp_path, None, python("service", "pass"))
    finally:
        signal.signal(signal.SIGHUP, before)
    assert ended_by == 0, "no signal ended it, but the test itself"


class Closed(io.StringIO):
    """A terminal that was closed, or `head` that has enough."""

    def write(self, _: str) -> int:
        """Nobody reads it."""
        raise BrokenPipeError


def test_closed_console_pipe_stops_services_gracefully(tmp_path: Path) -> None:
    code = (
        "import signal,sys\ndef bye(*_): print('good\\nbye'); sys.exit()\n"
        "signal.signal(signal.SIGTERM,bye); print('up'); signal.pause()"
    )
    story = Story(lambda _: False)
    story.console = Closed()
    with pytest.raises(BrokenPipeError):
        story.run(tmp_path, None, python("service", code))
    assert (tmp_path / "logs" / "service.log").read_text() == "up\ngood\nbye\n"


def test_log_lines_are_dropped_and_counted_while_the_disk_is_full(tmp_path: Path) -> None:
    sink = LogSink(tmp_path, None, ["one"])
    sink.write("one", "before")
    with file_size_limit(10):
        sink.write("one", "truncated")
        sink.log_exit("one", 1, 1, 0.5)
    sink.write("one", "after")
    sink.close()
    *kept, warning, last = (tmp_path / "one.log").read_text().splitlines()
    assert (kept, last) == (["before", "tru"], "after")
    assert warning.endswith("log.lines_dropped count=2")


def test_services_are_restarted_while_the_console_is_on_a_full_disk(tmp_path: Path) -> None:
    class FullConsole(io.StringIO):
        def write(self, _text: str) -> int:
            raise OSError(errno.ENOSPC, "No space left on device")

    story = Story(lambda s: len(s.names("ended")) == 2 or bool(s.console.write("event")))
    story.console = FullConsole()
    story.run(tmp_path, None, python("one", "print('hello')"))
    assert story.names("started") == ["one", "one"]
