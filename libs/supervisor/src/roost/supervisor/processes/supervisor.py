"""The supervisor, which starts processes in order, restarts them and shuts them down.

It is deliberately single-threaded: children run a hook between fork and exec (see
`roost.supervisor.processes.child_process`), which is only safe if no other thread can hold a lock.

A child that exits is restarted after 0.5 s, then 1, 2, 4 … 30 s. One that ran for 20 s is
restarted after 0.1 s, and its backoff is reset. SIGINT, SIGTERM or SIGHUP (except under nohup)
stops the services first and the broker last, so that their final messages are delivered. A second
signal skips the grace period.

If the supervisor itself is killed, its children get SIGTERM: on Linux from the kernel
(PR_SET_PDEATHSIG), and on macOS from a shell that watches the supervisor.
"""

import json
import os
import selectors
import signal
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from types import FrameType

from roost.client.errors import NoBroker
from roost.client.mqtt.reachability import is_port_open
from roost.site.broker_config.mosquitto_store import set_aside_damaged_store
from roost.site.process_info import StartupTimeout
from roost.supervisor.processes.child_process import ChildProcess, ProcessSpec
from roost.supervisor.processes.log_sink import LogSink, ignore_full_disk
from roost.wire.notes import format_sentence

_LAST_READS = 8
_TICK_S = 0.02
_BROKER_WAIT_S = 60.0
"""The broker's startup timeout. It loads its entire store before it listens."""
_GRACE_S = 6.0
_BROKER_GRACE_S = 60.0
"""The broker's shutdown timeout. It saves its entire store on exit, and unsaved data is lost."""


class Supervisor:
    """A supervisor that starts the broker and, once it accepts connections, the services.

    Args:
        broker: The broker's program, or None if it runs elsewhere.
        programs: The services.
        address: The broker's (host, port).
        sink: The destination for the children's output.
        on_event: Called with `started`, `ended` (with `code` and `restart_in_s`) and `stopping`.
        on_report: Called with each JSON object that a program writes to its report pipe.
    """

    def __init__(
        self,
        broker: ProcessSpec | None,
        programs: Sequence[ProcessSpec],
        address: tuple[str, int],
        sink: LogSink,
        *,
        on_event: Callable[[str, str, dict[str, object]], None] = lambda *_: None,
        on_report: Callable[[str, dict[str, object]], None] = lambda *_: None,
    ) -> None:
        self._broker = ChildProcess(broker) if broker else None
        self._services = [ChildProcess(program) for program in programs]
        self._address = address
        self._sink = sink
        self._on_event = ignore_full_disk()(on_event)
        self._on_report = ignore_full_disk()(on_report)
        self._selector = selectors.DefaultSelector()
        self._stop_signals = 0
        self._reports: dict[int, bytes] = {}

    def run(self) -> int:
        """Supervise the children until a signal arrives, then stop them all.

        Returns:
            The signal number.

        Raises:
            NoBroker: If the broker exits or fails to listen during startup.
            OSError: If the console was closed.
        """
        with self._signal_handlers():
            try:
                self._start_broker()
                for child in self._services:
                    child.start_at = time.monotonic()
                while not self._stop_signals:
                    self._start_due()
                    self._wait(self._until_next_start())
                    if self._sink.console_error is not None:
                        raise self._sink.console_error
                return self._last_signal
            finally:
                with suppress(OSError):  # The console may be closed.
                    self._on_event("stopping", "", {})
                self._stop_all()
                self._sink.close()

    def stop(self) -> None:
        """Request a shutdown; safe to call from a callback."""
        self._stop_signals = max(1, self._stop_signals)

    # --- starting -------------------------------------------------------------------------------

    def _start_broker(self) -> None:
        if self._broker is None:
            return
        self._start(self._broker)
        timeout = StartupTimeout(os.getpid(), _BROKER_WAIT_S)
        while not is_port_open(*self._address) and not self._stop_signals:
            self._wait(_TICK_S)
            if not self._broker.alive:
                config = Path(self._broker.program.argv[-1])
                if warning := set_aside_damaged_store(config, self._broker.tail):
                    self._sink.write(self._broker.program.name, format_sentence(warning))
                    self._broker.tail.clear()
                    self._start(self._broker)
            if not self._broker.alive or timeout.has_expired():
                output = "\n  ".join(self._broker.tail) or "nothing"
                raise NoBroker(
                    f"the broker did not start (`{' '.join(self._broker.program.argv)}`); "
                    f"its output:\n  {output}"
                )

    def _start_due(self) -> None:
        now = time.monotonic()
        for child in self._all_children():
            if child.start_at is not None and child.start_at <= now:
                self._start(child)

    def _start(self, child: ChildProcess) -> None:
        child.start()
        self._selector.register(child.stdout, selectors.EVENT_READ, child)
        if child.report_pipe is not None:
            self._reports[child.report_pipe] = b""
            self._selector.register(child.report_pipe, selectors.EVENT_READ, child)
        assert child.process is not None
        self._on_event("started", child.program.name, {"pid": child.process.pid})

    def _until_next_start(self) -> float | None:
        waiting = [c.start_at for c in self._all_children() if c.start_at is not None]
        return max(0.0, min(waiting) - time.monotonic()) if waiting else None

    # --- listening ------------------------------------------------------------------------------

    def _wait(self, timeout_s: float | None) -> None:
        """Wait for the children's output and reports, and reap those that exited."""
        ready = self._selector.select(timeout_s)
        for key, _ in ready:
            if key.data is None:
                os.read(key.fd, 64)  # the signals' wake-up pipe
            elif key.fd in self._reports:
                self._read_report(key.fd, key.data)
            else:
                self._read_output(key.data)
        if ready and all(key.data is not None for key, _ in ready):
            return  # Only output has arrived. An exit also raises SIGCHLD.
        for child in self._all_children():
            if child.alive:
                self._reap(child)

    def _read_output(self, child: ChildProcess) -> None:
        lines = child.read_lines()
        if lines is None:
            self._selector.unregister(child.stdout)
        for line in lines or ():
            self._sink.write(child.program.name, line)

    def _read_report(self, pipe: int, child: ChildProcess) -> None:
        chunk = os.read(pipe, 65_536)
        if not chunk:
            self._close_report(child)
            return
        *lines, self._reports[pipe] = (self._reports[pipe] + chunk).split(b"\n")
        for line in lines:
            self._on_report(child.program.name, json.loads(line))

    def _reap(self, child: ChildProcess) -> None:
        stdout = child.stdout
        code = child.poll_exit_code()
        if code is None:
            return
        # Drain the remaining output; a full pipe takes several reads. Do not wait for end of
        # file, because a grandchild may hold the pipe open.
        for _ in range(_LAST_READS):
            if stdout.fileno() in self._selector.get_map():
                self._read_output(child)
        if stdout.fileno() in self._selector.get_map():
            self._selector.unregister(stdout)
        stdout.close()
        self._close_report(child)
        delay_s = child.schedule_restart()
        if self._stop_signals:
            child.start_at = None
        else:
            self._sink.log_exit(child.program.name, code, child.failures, delay_s)
            self._on_event("ended", child.program.name, {"code": code, "restart_in_s": delay_s})

    def _close_report(self, child: ChildProcess) -> None:
        pipe = child.report_pipe
        if pipe is not None and self._reports.pop(pipe, None) is not None:
            self._selector.unregister(pipe)
            os.close(pipe)
            child.report_pipe = None

    # --- ending ---------------------------------------------------------------------------------

    def _stop_all(self) -> None:
        self.stop()
        self._terminate(self._services, _GRACE_S)
        if self._broker is not None:
            self._terminate([self._broker], _BROKER_GRACE_S)

    def _terminate(self, children: Sequence[ChildProcess], grace_s: float) -> None:
        for child in children:
            child.start_at = None
            child.signal(signal.SIGTERM)
        deadline = time.monotonic() + grace_s
        while any(child.alive for child in children):
            remaining_s = deadline - time.monotonic()
            if remaining_s <= 0 or self._stop_signals > 1:
                for child in children:
                    child.kill()
            self._wait(max(_TICK_S, min(remaining_s, grace_s)))

    def _all_children(self) -> list[ChildProcess]:
        return ([self._broker] if self._broker else []) + self._services

    @contextmanager
    def _signal_handlers(self) -> Iterator[None]:
        """Count termination signals, and wake `select` on them and on SIGCHLD."""
        self._last_signal = 0
        if sys.platform == "win32":
            raise NotImplementedError
        read_end, write_end = os.pipe()
        os.set_blocking(write_end, False)
        self._selector.register(read_end, selectors.EVENT_READ, None)
        old_wakeup = signal.set_wakeup_fd(write_end, warn_on_full_buffer=False)
        # Under nohup, the supervisor must outlive its terminal.
        is_nohup = signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
        stop_signals = [signal.SIGINT, signal.SIGTERM, *([] if is_nohup else [signal.SIGHUP])]
        old_handlers = {number: signal.signal(number, self._on_signal) for number in stop_signals}
        old_handlers[signal.SIGCHLD] = signal.signal(signal.SIGCHLD, lambda *_: None)
        try:
            yield
        finally:
            for number, handler in old_handlers.items():
                signal.signal(number, handler)
            signal.set_wakeup_fd(old_wakeup)
            self._selector.close()
            os.close(read_end)
            os.close(write_end)

    def _on_signal(self, number: int, _frame: FrameType | None) -> None:
        self._last_signal = number
        self._stop_signals += 1
