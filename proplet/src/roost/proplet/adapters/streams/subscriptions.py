"""The connection of streaming tasks' standard input and output to their MQTT topics."""

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from roost.chassis.background import PeriodicTask
from roost.chassis.logs import get_logger
from roost.chassis.ports import SUBSCRIBE_TIMEOUT_S, AckToken, SessionPort
from roost.chassis.received_message import ReceivedMessage
from roost.proplet.adapters.streams.broker_link import BrokerLink
from roost.proplet.adapters.streams.first_message import FirstMessageWatch
from roost.proplet.adapters.streams.load_balancing import PRESENCES, StreamLoadBalancer
from roost.proplet.adapters.streams.local_broker import LocalBroker
from roost.proplet.adapters.streams.spool import DEFAULT_MAX_BYTES, Spool
from roost.proplet.adapters.streams.spool_file import SPOOL_DIR
from roost.proplet.adapters.streams.stdio_lines import StdoutSplitter, StreamStats, format_line
from roost.proplet.adapters.streams.stream_input import HeldInputs, StreamInput
from roost.proplet.guest.output_capture import OnProgress, StdioPipes
from roost.protocol.task.request import Readers, TaskStream
from roost.protocol.task.stream_topics import LOCAL_PREFIX, is_local

STATS_INTERVAL_S: Final = 10.0


class TaskStreamManager:
    """The streams that connect tasks' stdin and stdout to MQTT topics."""

    def __init__(
        self,
        session: SessionPort,
        filters_file: Path,
        sharing: StreamLoadBalancer,
        spool_bytes: int = DEFAULT_MAX_BYTES,
        local_broker_file: Path | None = None,
    ) -> None:
        """Start without streams.

        Args:
            session: The proplet's broker connection.
            filters_file: A file that lists the current filters. The broker session outlives a
                killed proplet and would otherwise keep them forever. The spool is stored beside it.
            sharing: Decides which messages other devices handle.
            spool_bytes: The size limit of each broker's spool.
            local_broker_file: The owner's declaration of a local broker, which need not exist.
        """
        self.session, self.sharing, self._filters_file = session, sharing, filters_file
        spools = filters_file.with_name(SPOOL_DIR)
        spool = Spool(spools / "site.db", session, spool_bytes)
        self._site = BrokerLink(session, spool, self._record_filters)
        self.local = LocalBroker(local_broker_file, spools / "local.db", spool_bytes)
        self.held = HeldInputs()
        self._recorded: frozenset[str] = frozenset()
        self._shared_streams = 0
        self._stats: dict[str, StreamStats] = {}
        self._lock = threading.RLock()

    @property
    def has_backlog(self) -> bool:
        """Whether spooled lines wait for either broker."""
        return any(link and link.spool.has_backlog for link in (self._site, self.local.link))

    def line_counts(self) -> dict[str, dict[str, int]]:
        """Return the counts of each open stream by task id, even those that must stay private."""
        return {task_id: stats.line_counts() for task_id, stats in self._stats.copy().items()}

    def sweep(self) -> None:
        """Remove the subscriptions of an earlier process, and publish the lines that it spooled."""
        with suppress(FileNotFoundError):
            stale_filters = self._filters_file.read_text(encoding="utf-8").splitlines()
            if stale_filters:
                self.session.unsubscribe(stale_filters)
        self._site.spool.resume()
        self.local.resume()

    @contextmanager
    def open(
        self,
        task_id: str,
        stream: TaskStream,
        on_progress: OnProgress | None,
        *,
        is_held: bool = False,
        first_message: FirstMessageWatch | None = None,
    ) -> Iterator[StdioPipes]:
        """Connect a task's stdin and stdout to its topics for the duration of the context.

        The context begins once the broker has acknowledged the subscriptions. It also begins after
        a timeout, and immediately while the proplet is offline. For local topics, the caller
        must be inside ``local.hold``.

        Args:
            task_id: The task's id.
            stream: The topics to read and the topic to publish to.
            on_progress: Called every ten seconds with the stream's statistics, if they changed.
                None if they must stay on the device.
            is_held: Whether the site's messages that this run does not read wait for the task's
                next run. Local messages always do.
            first_message: Is notified of the run's input and output, if given.
        """
        site_topics = tuple(topic for topic in stream.topics if not is_local(topic))
        links = [self._link_for(group[0]) for group in (site_topics, stream.local_topics) if group]
        spool = self._link_for(stream.to).spool
        # An unrestricted version of the task must not report the counts of a restricted one.
        name = task_id if on_progress else f"{task_id} (private)"
        watch = first_message or FirstMessageWatch()

        def publish(payloads: Sequence[bytes]) -> None:
            spool.append(name, stream.to.removeprefix(LOCAL_PREFIX), payloads)
            watch.record_output(len(payloads))
            if writer is not None:
                writer.record_output(len(payloads))

        def report() -> dict[str, Any]:
            gaps = sum(link.interruptions for link in links) - connections
            counts = {"spooled": spool.backlog(name), "gaps": gaps + (local.gaps if local else 0)}
            return stats.to_progress() | {key: count for key, count in counts.items() if count}

        with ExitStack() as stack:
            local, writer = None, None
            if stream.local_topics:
                local = stack.enter_context(self.local.use_session(task_id))
            identity = (name, stream.lines, stream.readers, site_topics, local)
            held = self.held.take(task_id, identity) if is_held else None
            stdin = held or StreamInput(identity)
            connections = sum(link.session.generation for link in links)
            stats = stack.enter_context(spool.attach(name))
            self._stats[task_id] = stats
            stack.callback(self._forget_stats, task_id, stats)
            stats.on_first_read = stack.enter_context(watch).record_input
            stack.enter_context(_reporting(report, on_progress))
            stack.callback(spool.wait_for_broker, name)
            if is_held:
                stack.callback(self.held.hold, task_id, stdin)
            if local is None:
                read_end = stack.enter_context(stdin.attach(stats, is_held=is_held))
                receive = partial(self._receive, task_id, stream, stdin)
            else:
                writer = stack.enter_context(local.attach(stream, stats))
                read_end, receive = writer.read_end, partial(local.add)
                if not is_held:
                    stack.enter_context(stdin.subscriptions)
            stdout = StdoutSplitter(publish, stream.lines, stats)
            with self._sharing(task_id, stack) if stream.readers is Readers.ONE else nullcontext():
                if site_topics and not stdin.is_subscribed:
                    stdin.subscriptions.enter_context(self._site.read(site_topics, receive))
                    stdin.is_subscribed = True
                    _wait_subscribed(self.session, task_id)
            on_exit: Callable[[bool], None] = writer.record_exit if writer else lambda _: None
            yield StdioPipes(read_end, stdout.take, (writer or stdin).end_input, on_exit)
            stdout.flush()

    def _forget_stats(self, task_id: str, stats: StreamStats) -> None:
        if self._stats.get(task_id) is stats:  # The task's next run may have begun.
            del self._stats[task_id]

    def _receive(
        self, task_id: str, stream: TaskStream, stdin: StreamInput, message: ReceivedMessage
    ) -> None:
        if stream.readers is not Readers.ONE or self.sharing.is_assigned_here(task_id, message):
            try:
                stdin.put(format_line(message, stream.lines))
            except ValueError as error:
                stdin.drop(str(error))

    @contextmanager
    def _sharing(self, task_id: str, run: ExitStack) -> Iterator[None]:
        """Share a task's messages once the context has subscribed, until `run` ends."""
        run.enter_context(self._following_presences())
        yield
        self.sharing.begin(task_id)  # Only now may other devices leave a share to this one.
        run.callback(self.sharing.end, task_id)

    def _link_for(self, topic: str) -> BrokerLink:
        link = self.local.link if is_local(topic) else self._site
        assert link is not None
        return link

    @contextmanager
    def _following_presences(self) -> Iterator[None]:
        try:
            with self._lock:
                self._shared_streams += 1
                if self._shared_streams == 1:
                    self._record_filters(self._recorded)
                    self.sharing.clear_peers()  # devices may have been removed while unsubscribed
                    self.session.subscribe(PRESENCES, self._on_presence, queued=False)
            yield
        finally:
            with self._lock:
                self._shared_streams -= 1
                if not self._shared_streams:
                    self.session.unsubscribe([PRESENCES])

    def _record_filters(self, filters: frozenset[str]) -> None:
        with self._lock:
            self._recorded = filters
            lines = filters | {PRESENCES} if self._shared_streams else filters
            self._filters_file.write_text("\n".join(sorted(lines)), encoding="utf-8")

    def _on_presence(self, message: ReceivedMessage, token: AckToken) -> None:
        self.session.ack(token)
        self.sharing.on_presence(message)


def _wait_subscribed(session: SessionPort, task_id: str) -> None:
    if not session.wait_subscribed(SUBSCRIBE_TIMEOUT_S):
        get_logger().warning(
            "stream.unconfirmed",
            task=task_id,
            why=f"the broker did not acknowledge the subscription within "
            f"{SUBSCRIBE_TIMEOUT_S:g} s, so the task may miss its first messages",
        )


@contextmanager
def _reporting(
    sample: Callable[[], dict[str, Any]], on_progress: OnProgress | None
) -> Iterator[None]:
    """Report changed statistics periodically, and at the end of the context."""
    if on_progress is None:
        yield
        return
    last_report = StreamStats().to_progress()

    def report_changes() -> None:
        nonlocal last_report
        if (report := sample()) != last_report:
            last_report = report
            on_progress(report)

    reporter = PeriodicTask(STATS_INTERVAL_S, "stream-counts", report_changes)
    reporter.start()
    try:
        yield
    finally:
        reporter.stop()
        report_changes()
