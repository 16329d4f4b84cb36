"""Assembling a service and running it as a process until it is stopped."""

import os
import random
import signal
import socket
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import cached_property, partial
from pathlib import Path
from typing import Any, Final, TypeVar

from pydantic import ValidationError
from roost.chassis.audit import Auditor
from roost.chassis.background import BackgroundComponent
from roost.chassis.clock import Clock, SteadyClock
from roost.chassis.core import Core, migrations_of
from roost.chassis.effects import Publish
from roost.chassis.errors import (
    ChassisError,
    InsufficientSpaceError,
    LeaseLostError,
    StoreUnavailableError,
)
from roost.chassis.health_server import HealthServer
from roost.chassis.log_causes import LogCause
from roost.chassis.log_level import LogLevelController
from roost.chassis.logs import configure, get_logger
from roost.chassis.metrics import Metrics
from roost.chassis.mqtt.ca_rotation import CAWatcher
from roost.chassis.mqtt.oneshot_publish import publish_once
from roost.chassis.mqtt.session import SESSION_EXPIRY_S, Session
from roost.chassis.network.connector import flush_tunnels
from roost.chassis.objects.durable_files import LOCAL_FILES, DurableFiles
from roost.chassis.objects.file_storage import create_file_storage
from roost.chassis.objects.index import KINDS
from roost.chassis.ports import SessionPort
from roost.chassis.problems.reporting_core import ProblemReportingCore, ProblemSource
from roost.chassis.runner import Performer, Runner
from roost.chassis.runner.event_intake import Decode
from roost.chassis.settings import ServiceSettings, StatefulServiceSettings
from roost.chassis.storage.disk_faults import (
    DiskFaultReporter,
    describe_disk_error,
    is_storage_error,
)
from roost.chassis.storage.port import StateBackend, StateReader
from roost.chassis.storage.private_state import is_root
from roost.chassis.storage.state_lock import lock_state, require_local_state
from roost.chassis.storage.store import SqliteBackend, SqliteReader
from roost.chassis.transfer.blobs import BlobFolder
from roost.chassis.transfer.fetcher import RetainedFetcher, publish_all
from roost.chassis.transfer.partial_files import PartialFiles
from roost.chassis.transfer.server import BlobServer
from roost.chassis.upgrade_guard import exit_on_import_after_upgrade, is_supervised
from roost.chassis.version import roost_version
from roost.wire.message import format_rejected_value
from roost.wire.redaction import topics_with_copies
from roost.wire.requester import attributed_filters
from roost.wire.service_messages import MAX_LOCATION_CHARS
from roost.wire.topic import Topic

EXIT_FAILED: Final = 1
EXIT_USAGE: Final = 2
EXIT_RESTART: Final = 75
"""The exit code that asks the supervisor to restart the process."""
PARTIALS_NAME: Final = "partial-downloads"
FINAL_MESSAGE_TIMEOUT_S: Final = 2.0
_STOP_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)

SettingsT = TypeVar("SettingsT", bound=ServiceSettings)


@dataclass(frozen=True)
class ServiceContext:
    """The facilities available to a service's adapters.

    Attributes:
        session: The service's connection.
        fetcher: Fetches retained topics and blobs over the session.
        metrics: The process's metrics.
        clock: The service's monotonic clock, in Unix seconds.
        rng: The process's random number generator.
        post: Queues an event for the core. Thread-safe.
        subscribe_requests: Subscribes to more request filters. They are handled like
            ``ServiceComponents.request_filters``, so each message is acknowledged once its outcome
            is committed.
        stopping: Set when the process is shutting down.
        trouble: Returns the error that currently prevents writing the state, or None.
        blobs: The folder through which local services share blobs.
        set_will: Changes the last will, which is also published on a clean shutdown.
        restart: Stops the process with ``EXIT_RESTART``.
        exec_program: Replaces the process with another program, which takes over its broker
            session.
        is_disk_full: Returns whether the fault that ``trouble`` reports is a full disk.
        is_first_start: Whether the service had no stored state when this process started.
        state: Reads the committed state from any thread.
        files: The storage of the files that the state refers to.
        refresh_ca: Fetches the site's CA, in case it has been renewed.
        subscribe_states: Subscribes to more retained topics, whose messages go to ``decode``.
        is_stop_requested: Returns whether SIGTERM or SIGINT is the cause of the shutdown.
        subscribe_live: Subscribes to more filters like ``ServiceComponents.live_filters``.
        state_dir: The service's state folder, or None if it has none.
    """

    session: Session
    fetcher: RetainedFetcher
    metrics: Metrics
    clock: Clock
    rng: random.Random
    post: Callable[[Any], None]
    subscribe_requests: Callable[[Sequence[str]], None]
    stopping: threading.Event
    trouble: Callable[[], str | None] = lambda: None
    blobs: BlobFolder = field(default_factory=BlobFolder)
    set_will: Callable[[Publish], None] = lambda _will: None
    restart: Callable[[], None] = lambda: None
    exec_program: Callable[[Sequence[str]], None] = lambda _argv: None
    is_disk_full: Callable[[], bool] = lambda: False
    is_first_start: bool = True
    state: StateReader = field(default_factory=SqliteReader)
    files: DurableFiles = LOCAL_FILES
    refresh_ca: Callable[[], object] = lambda: None
    subscribe_states: Callable[[Sequence[str]], None] = lambda _names: None
    is_stop_requested: Callable[[], bool] = lambda: False
    subscribe_live: Callable[[Sequence[str]], None] = lambda _names: None
    state_dir: Path | None = None

    @cached_property
    def blob_server(self) -> BlobServer:
        """The server for the blobs that this process offers on demand."""
        return BlobServer(self.session)


@dataclass(frozen=True)
class ServiceComponents:
    """The components of a service.

    Attributes:
        core: The service's decision logic.
        decode: Converts messages to events.
        subscriptions: The MQTT filters whose messages go to ``decode``.
        request_filters: The subset that carries requests. ``decode`` sees their retain flag as
            published.
        live_filters: Further filters for ``decode``, without the broker's stored retained messages.
        performers: The function for each of the core's own effect types.
        workers: The maximum number of concurrent service effects.
        background: Components started before connecting to the broker and stopped at shutdown.
        before_commit: Syncs the files that ``decode`` wrote outside the store.
        user_requests: The request filters that users may also publish under their own names.
        auditor: Derives the service's audit records, or None if it has no audit trail.
        topics: The topic table of its protocol, which specifies the states to redact for viewers.
        problems: The definition of the problems that it owns, or None if it owns none.
    """

    core: Core
    decode: Decode
    subscriptions: Sequence[str]
    performers: Mapping[type[Any], Performer] = field(default_factory=dict)
    request_filters: Sequence[str] = ()
    workers: int = 8
    background: Sequence["BackgroundComponent"] = ()
    before_commit: Callable[[], None] = lambda: None
    user_requests: Sequence[str] = ()
    live_filters: Sequence[str] = ()
    auditor: Auditor | None = None
    topics: Sequence[Topic] = ()
    problems: ProblemSource | None = None


def load_settings(settings: type[SettingsT]) -> SettingsT:
    """Read the settings from the environment, or print each invalid one and exit."""
    try:
        return settings()
    except ValidationError as error:
        for problem in error.errors(include_url=False):
            name = "ROOST_" + "_".join(str(part) for part in problem["loc"]).upper()
            text = f"{name}: {problem['msg']}, got {format_rejected_value(problem)}"
            missing = settings.model_fields.get(str(problem["loc"][0])) if problem["loc"] else None
            if problem["type"] == "missing" and missing is not None:
                # The error's input would contain all settings, including secrets.
                text = f"{name} is not set: {missing.description}"
            print(text, file=sys.stderr)  # noqa: T201
        sys.exit(EXIT_USAGE)


def serve(
    name: str,
    settings: ServiceSettings,
    build: Callable[[ServiceContext], ServiceComponents],
    *,
    client_id: str | None = None,
    session_id: str | None = None,
    will: Publish | None = None,
    clean: bool = False,
    final_message: Callable[[Publish], Publish] = lambda will: will,
    startup_fault_message: Callable[[str], Publish] | None = None,
) -> int:
    """Run a service until SIGTERM or SIGINT and return the process's exit code.

    Args:
        name: The service's name, used in logs and as the default client ID.
        settings: The service's settings.
        build: Creates the service's components.
        client_id: The MQTT client ID, if it differs from the name.
        session_id: An ID for the broker connection only, if several processes run under one name.
        will: The connection's last will.
        clean: Whether the broker discards the session, queueing nothing while it is offline.
        final_message: Converts the last will to the message published on a clean shutdown.
        startup_fault_message: Builds a message that reports a storage error at startup, such as a
            full disk.
    """
    exit_on_import_after_upgrade(EXIT_RESTART)
    if sys.platform == "linux" and is_supervised():
        with suppress(OSError):  # After a restart, `ps` would show the interpreter's name.
            Path("/proc/self/comm").write_bytes((client_id or name).encode())
    configure(name, settings.log_level, settings.log_format)
    try:
        process = _Process(
            client_id or name, settings, will, final_message, clean=clean, session_id=session_id
        )
        return process.run(build)
    except Exception as error:  # noqa: BLE001 - every error is logged
        code = _log_failure(settings, error)
        if startup_fault_message is not None and is_storage_error(error):
            message = startup_fault_message(describe_disk_error(settings.state_dir, error))
            with suppress(ChassisError):
                publish_once(settings, client_id or name, [message], SESSION_EXPIRY_S)
        return code


def _log_failure(settings: ServiceSettings, error: Exception) -> int:
    """Log why a service cannot start or continue, and return its exit code."""
    if isinstance(error, LeaseLostError | StoreUnavailableError):
        get_logger().error("service.failed", why=str(error))
        return EXIT_RESTART
    if isinstance(error, ChassisError):
        get_logger().error("service.refused", why=str(error))
        return EXIT_USAGE
    if is_storage_error(error):
        why = describe_disk_error(settings.state_dir, error)
        get_logger().error("service.failed", why=why, cause=LogCause.UNWRITABLE.value)
    else:
        get_logger().error("service.failed", why=repr(error), exc_info=error)
    return EXIT_FAILED


class _Process:
    def __init__(
        self,
        name: str,
        settings: ServiceSettings,
        will: Publish | None,
        last_word: Callable[[Publish], Publish],
        *,
        clean: bool,
        session_id: str | None = None,
    ) -> None:
        self._log = get_logger()
        self._settings = settings
        self._failed = self._restarts = self._is_stop_requested = False
        self._next: Sequence[str] = ()
        self._stopping = threading.Event()
        self._metrics = Metrics()
        rng = random.Random()  # noqa: S311 - jitter, not secrets
        self._will, self._last_word = will, last_word
        self._session = Session(settings, session_id or name, rng=rng, will=will, clean=clean)
        self._rng = rng
        self._ca_watcher = CAWatcher(settings, lambda: self._session.peer, rng)
        self._runner: Runner | None = None
        self._name = name
        self._health: HealthServer | None = None
        self._background: Sequence[BackgroundComponent] = ()
        self._standby_status: str | None = None
        self._files = create_file_storage(name, settings)

    def run(self, build: Callable[[ServiceContext], ServiceComponents]) -> int:
        backend = self._acquire_state()
        if backend is None:
            self._log.info("service.stopped")
            return 0
        self._metrics.leader.set(1)
        clock = SteadyClock(self._settings.state_dir, not_before=backend.clock_floor)
        wiring = build(self._context(clock, backend))
        if isinstance(self._settings, StatefulServiceSettings) and self._settings.generated_acl:
            self._session.redacted_topics = topics_with_copies(wiring.topics)
        core = wiring.core
        if wiring.problems is not None:
            core = ProblemReportingCore(core, wiring.problems)
        kinds = {**core.kinds, **KINDS}
        store = backend.open_store(kinds, core.effects, migrations_of(core), clock)
        self._files.open(store)
        self._metrics.outbox.set_function(backend.reader.outbox_size)
        self._runner = runner = Runner(
            core,
            store,
            self._session,
            wiring.decode,
            wiring.performers,
            clock,
            self._metrics,
            workers=wiring.workers,
            pause=self._stopping.wait,
            before_commit=wiring.before_commit,
            files=self._files,
            tell_trouble=DiskFaultReporter(self._name, self._session),
            batch_writes=self._session.batch_writes,
        )
        runner.intake.read_clock_steps = clock.steps
        runner.disk.on_local_fault = partial(backend.lease.yield_to_standby, store.folder)
        self._session.on_fatal = self._fatal
        self._files.start(backend.lease.is_held, self._restart)
        if wiring.auditor is not None:
            store.open_audit_trail(self._settings.audit_days, clock)
            runner.intake.auditor = wiring.auditor
        runner.intake.serves_clients = bool(wiring.user_requests)
        attributed = attributed_filters(wiring.user_requests)
        runner.subscribe(
            [*wiring.subscriptions, *attributed], [*wiring.request_filters, *attributed]
        )
        runner.subscribe_live(wiring.live_filters)
        place = f"{socket.gethostname()}:{self._settings.state_dir.absolute()}"[:MAX_LOCATION_CHARS]
        level = self._settings.log_level
        LogLevelController(
            self._name,
            level,
            self._session,
            self._metrics,
            place=place,
            denied_topics=self._session.denied_topics,
            probe=self._session,
        )
        try:
            with closing(store):
                self._run(runner, wiring.background)
        except Exception as error:  # noqa: BLE001 - as in ``serve``
            return self._end(_log_failure(self._settings, error))
        flush_tunnels()
        self._log.info("service.stopped")
        code = self._exit_code()
        if sys.platform != "win32" and self._next and not code:
            signal.pthread_sigmask(
                signal.SIG_BLOCK, _STOP_SIGNALS
            )  # until the new program handles them
            os.execv(self._next[0], list(self._next))  # noqa: S606 - no shell
        return self._end(code)

    def _acquire_state(self) -> StateBackend | None:
        """Get exclusive access to the state. Return None if the process is stopped as a standby."""
        settings = self._settings
        if not isinstance(settings, StatefulServiceSettings) or not settings.store_url:
            # A device that runs as root starts programs as other users, who pass through it.
            is_private = isinstance(settings, StatefulServiceSettings) or not is_root()
            lock_state(settings.state_dir, is_private=is_private)
            require_local_state(settings.state_dir)
            return SqliteBackend(settings.state_dir)
        from roost.chassis.storage.postgres.backend import wait_for_state  # noqa: PLC0415 - only with the URL

        self._set_standby_status("standby")
        self._start_health()
        self._watch_signals()
        return wait_for_state(
            settings, self._name, self._stopping, self._set_standby_status, self._lease_lost
        )

    def _set_standby_status(self, status: str) -> None:
        self._standby_status = status

    def _lease_lost(self, why: str) -> None:
        """Exit immediately: even a final message could overwrite the new leader's."""
        try:
            self._log.error("lease.lost", why=why)
        finally:
            os._exit(EXIT_RESTART)

    def _exit_code(self) -> int:
        fault = self._session.fault
        if fault is not None and fault.lasts:
            return EXIT_USAGE
        if self._failed:
            return EXIT_FAILED
        return EXIT_RESTART if self._restarts else 0

    def _context(self, clock: Clock, backend: StateBackend) -> ServiceContext:
        blobs = BlobFolder(self._settings.blobs_dir)
        partials = PartialFiles(self._settings.state_dir / PARTIALS_NAME)
        partials.prune()
        if isinstance(self._settings, StatefulServiceSettings):  # A device fails the task instead.
            partials.on_error = self._download_failed
        return ServiceContext(
            session=self._session,
            fetcher=RetainedFetcher(self._session, blobs, reader=self._name, partials=partials),
            blobs=blobs,
            metrics=self._metrics,
            clock=clock,
            rng=self._rng,
            post=lambda event: self._require_runner().post(event),
            subscribe_requests=lambda names: self._require_runner().subscribe(names, names),
            subscribe_live=lambda names: self._require_runner().subscribe_live(names),
            subscribe_states=lambda names: self._require_runner().subscribe(names, ()),
            stopping=self._stopping,
            refresh_ca=self._ca_watcher.refresh,
            trouble=lambda: self._require_runner().storage_error,
            is_disk_full=lambda: self._require_runner().is_disk_full,
            set_will=self._leave,
            restart=self._restart,
            exec_program=self._become,
            is_first_start=backend.is_first_start,
            state=backend.reader,
            files=self._files.files,
            is_stop_requested=lambda: self._is_stop_requested,
            state_dir=self._settings.state_dir,
        )

    def _download_failed(self, error: Exception) -> None:
        if isinstance(error, InsufficientSpaceError) or is_storage_error(error):
            self._require_runner().disk.failed(error)

    def _leave(self, will: Publish) -> None:
        self._will = will
        self._session.set_will(will)

    def _run(self, runner: Runner, background: Sequence[BackgroundComponent]) -> None:
        self._background, self._standby_status = background, None
        self._start_health()
        self._watch_signals()
        if self._stopping.is_set():  # A signal arrived during the takeover.
            runner.stop()
        threading.excepthook = self._thread_failed
        try:
            for component in background:
                component.start()
            self._ca_watcher.start()
            self._session.start()
            self._log.info("service.started", broker=self._settings.broker, version=roost_version())
            runner.run()
        finally:
            self._stopping.set()
            self._ca_watcher.stop()
            for component in reversed(background):
                component.stop()
            if not self._next:
                publish_final_message(self._session, self._will and self._last_word(self._will))
            self._session.stop()
            if self._health is not None:
                self._health.stop()

    @staticmethod
    def _end(code: int) -> int:
        """Exit immediately. Effect threads may block forever, and their effects are journaled."""
        with suppress(OSError):  # They may be redirected to a full disk.
            sys.stderr.flush()
            sys.stdout.flush()
        os._exit(code)

    def _require_runner(self) -> Runner:
        assert self._runner is not None, "the runner has not been created yet"
        return self._runner

    def _thread_failed(self, failed: threading.ExceptHookArgs) -> None:
        """Stop the process when a thread dies, because it would otherwise appear healthy."""
        name = failed.thread.name if failed.thread is not None else "?"
        self._fatal(f"thread '{name}' crashed: {failed.exc_value!r}", failed.exc_value)

    def _fatal(self, reason: str, error: BaseException | None = None) -> None:
        fault = self._session.fault
        cause = {"cause": fault.cause.value} if fault is not None and fault.cause else {}
        self._log.error("service.failed", why=reason, exc_info=error, **cause)
        self._failed = True
        self._stop()

    def _become(self, argv: Sequence[str]) -> None:
        self._next = argv
        self._stop()

    def _restart(self) -> None:
        self._restarts = True
        self._stop()

    def _stop(self) -> None:
        self._stopping.set()
        if self._runner is not None:
            self._runner.stop()

    def _watch_signals(self) -> None:
        def handle(_signal: int, _frame: object) -> None:
            self._next, self._is_stop_requested = (), True
            # The interrupted thread may hold a lock that stopping needs.
            threading.Thread(target=self._stop, name="stop", daemon=True).start()

        for number in _STOP_SIGNALS:
            signal.signal(number, handle)
        if sys.platform != "win32":  # Windows has no idle program that blocks signals.
            signal.pthread_sigmask(
                signal.SIG_UNBLOCK, _STOP_SIGNALS
            )  # An idle program left them blocked.

    def _problem(self) -> str | None:
        if self._standby_status is not None:
            return self._standby_status
        if not self._session.connected:
            return "not connected to the broker"
        problems = (self._files.problem(), *(part.problem() for part in self._background))
        return self._require_runner().storage_error or next(filter(None, problems), None)

    def _start_health(self) -> None:
        settings = self._settings
        if settings.http_port and self._health is None:
            self._health = HealthServer(
                settings.http_host, settings.http_port, self._metrics.registry, self._problem
            )
            self._health.start()


def publish_final_message(session: SessionPort, message: Publish | None) -> None:
    """Publish a service's shutdown message, as a clean disconnect does not send the last will."""
    if message is not None and session.connected:
        try:
            publish_all(session, [message], FINAL_MESSAGE_TIMEOUT_S)
        except ChassisError as error:
            get_logger().info("goodbye.unsaid", why=str(error))
