"""A device stores followed inputs, and switches versions without losing a message."""

import os
import queue
import threading

import pytest
from roost.proplet.adapters.followed_inputs import FollowedInputs, Handover
from roost.proplet.core.effects import StopGuest
from roost.proplet.errors import InputUnavailableError

from tests.proplet.adapters.test_executor import MemoryTransport
from tests.proplet.adapters.test_streams import StreamHarness, stream
from tests.support.waiting import DEADLINE_S


def provide(folder, transport, sha256):
    FollowedInputs(folder / "tasks", transport, 0).provide("s", {"c": sha256}, folder, bool)
    return (folder / "c").read_bytes()


def test_two_verified_versions_are_available_offline(tmp_path):
    """TASK-313."""
    online, offline = MemoryTransport(), MemoryTransport()
    first, second, third = digests = [online.offer("manager", text) for text in (b"1", b"2", b"3")]
    for age, sha256 in enumerate(digests):
        provide(tmp_path, online, sha256)
        os.utime(tmp_path / "followed/s" / sha256, (age, age))
    assert [provide(tmp_path, offline, sha256) for sha256 in (third, second)] == [b"3", b"2"]
    (tmp_path / "followed/s" / third).write_text("damaged")
    for missing in (first, third):
        with pytest.raises(InputUnavailableError, match="input 'c'"):
            provide(tmp_path, offline, missing)
    FollowedInputs(tmp_path / "tasks", offline, 0).sweep()
    assert list((tmp_path / "followed").iterdir()) == []


def test_old_version_runs_until_the_download_ends_or_the_service_is_cancelled(tmp_path):
    """TASK-313."""
    link_is_up, stops = threading.Event(), queue.Queue()

    class Interrupted(FollowedInputs):
        def download(self, *arguments):
            link_is_up.wait()
            return super().download(*arguments)

    transport = MemoryTransport()
    digests = (transport.offer("manager", b"2"),)
    handover = Handover(Interrupted(tmp_path / "tasks", transport, 0), stops.put)
    handover.stop(StopGuest("updated", 1, digests))
    handover.stop(StopGuest("cancelled", 1, digests))
    handover.stop(StopGuest("cancelled", 2))
    assert [stops.get_nowait() for _ in range(2)] == [StopGuest("cancelled", n) for n in (2, 1)]
    link_is_up.set()
    assert stops.get(timeout=DEADLINE_S) == StopGuest("updated", 1, digests)
    assert handover.inputs.has_all("updated", digests)


def read_next_run(site, topic="in"):
    with site.streams.open("s", stream(topic), None, is_held=True) as pipes:
        pipes.end_input()
        return b"".join(iter(lambda: os.read(pipes.stdin, 999), b"")).split()


@pytest.mark.parametrize("bytes_read", [2, 5])
def test_next_run_gets_the_messages_that_no_run_has_begun_to_read(tmp_path, bytes_read):
    """STREAM-013."""
    site = StreamHarness(tmp_path)
    with site.streams.open("s", stream("in"), None, is_held=True) as pipes:
        site.send("in", b"read")
        site.send("in", b"unread")
        os.read(pipes.stdin, bytes_read)
        pipes.end_input()
        site.send("in", b"stopping")
    site.send("in", b"stopped")
    assert read_next_run(site) == [b"unread", b"stopping", b"stopped"]
    site.send("in", b"for-another-topic")
    assert read_next_run(site, "other") == []
    site.send("other", b"cancelled")
    site.streams.held.release("s")
    assert read_next_run(site, "other") == []


def test_next_run_subscribes_if_the_previous_one_could_not(tmp_path):
    site = StreamHarness(tmp_path)
    (filters_file := tmp_path / "streams").mkdir()
    with pytest.raises(OSError, match="streams"):
        read_next_run(site)
    filters_file.rmdir()
    read_next_run(site)
    site.send("in", b"reading")
    assert read_next_run(site) == [b"reading"]
