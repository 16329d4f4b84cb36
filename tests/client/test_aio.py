"""`roost.client.aio`: the client for asyncio, and the notebook that uses it."""

import asyncio
import getpass
import inspect
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pytest
from roost.chassis.effects import Publish
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings
from roost.client import NoBroker, NotFound, aio, deployment, experiments, model_api, rounds, tasks
from roost.client.mqtt.asyncio_session import AsyncioSession

from tests import conftest
from tests.conftest import Mosquitto, mosquitto_path
from tests.support.cli import PROPLETS, RunningRoost
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S

NOTEBOOK = Path(__file__).parents[2] / "examples/digits.ipynb"
LEAVES = """
import asyncio, sys
from roost.client import aio

async def main():
    roost = await aio.connect(state=sys.argv[1])
    task = await roost.tasks.launch(sys.argv[2], proplet="never-comes", deadline_s=3600)
    changes = roost.tasks.watch(task.task_id)
    await anext(changes)
    global waiting
    waiting = asyncio.ensure_future(anext(changes))
    await roost.proplets()

asyncio.new_event_loop().run_until_complete(main())
"""
needs_mosquitto = pytest.mark.skipif(mosquitto_path() is None, reason="SKIPPED LOUDLY: mosquitto")


@pytest.mark.parametrize(
    "plain",
    [tasks.Tasks, rounds.Rounds, model_api.Models, experiments.Experiments, experiments.Experiment],
)
def test_async_client_mirrors_every_sync_method(plain: type) -> None:
    for name, method in inspect.getmembers(plain, inspect.isfunction):
        if name == "__call__" or not name.startswith("_"):
            same = vars(getattr(aio, plain.__name__))[name]
            each = inspect.isgeneratorfunction(method)
            assert (inspect.isasyncgenfunction if each else inspect.iscoroutinefunction)(same), name
    there = aio.Roost(deployment.Roost("mqtt://127.0.0.1"))
    assert {name for name in dir(there.plain) if name[0] != "_"} - {*dir(there)} == {
        "connect",
        "wire",
    }


def test_connect_without_a_broker_raises_no_broker() -> None:
    with pytest.raises(NoBroker, match="is Roost running"):
        asyncio.run(aio.connect(f"mqtt://127.0.0.1:{free_port()}"))


@pytest.mark.system
def test_calls_run_concurrently_and_cancellation_leaks_no_threads_or_tasks(
    running: RunningRoost,
) -> None:
    async def main() -> None:
        roost = await aio.connect(state=running.state.root)
        task = await roost.tasks.launch(running.ready["image"], proplet="never-comes")
        heard = asyncio.Event()

        async def watch() -> None:
            async for _ in roost.tasks.watch(task.task_id):
                heard.set()

        watching = asyncio.create_task(watch())
        await heard.wait()
        devices, round_id = await asyncio.gather(roost.proplets(), roost.rounds.start())
        assert [each.name for each in devices if each.online] == list(PROPLETS)
        *_, last = [change async for change in roost.rounds.watch(round_id)]
        assert (await roost.models.pull()).version.topic == last.model_topic
        with pytest.raises(NotFound):
            await roost.tasks.cancel("nobody-knows")
        assert not any("paho" in each.name for each in set(threading.enumerate()) - before)
        watching.cancel()
        for thread in set(threading.enumerate()) - before:
            if thread.name.startswith("roost-client"):
                await asyncio.to_thread(thread.join, DEADLINE_S)
                assert not thread.is_alive()
        if others := asyncio.all_tasks() - {asyncio.current_task()}:
            assert not (await asyncio.wait(others, timeout=DEADLINE_S))[1]

    before = set(threading.enumerate())
    asyncio.run(main())


@pytest.mark.system
def test_concurrent_calls_log_nothing(
    running: RunningRoost, caplog: pytest.LogCaptureFixture
) -> None:
    """Each call closes its connection while broker responses are in flight."""

    async def main() -> None:
        roost = await aio.connect(state=running.state.root)
        await asyncio.gather(*(roost.proplets() for _ in range(50)))

    asyncio.run(main())
    assert caplog.messages == []


@pytest.mark.system
def test_interpreter_exits_while_a_watch_is_active(running: RunningRoost) -> None:
    """A notebook kernel exits without cancelling its asyncio tasks."""
    words = (str(running.state.root), running.ready["image"])
    subprocess.run([sys.executable, "-c", LEAVES, *words], check=True, timeout=DEADLINE_S)


async def _published(session: AsyncioSession, message: Publish) -> str | None:
    loop = asyncio.get_running_loop()
    answer: asyncio.Future[str | None] = loop.create_future()
    session.publish(message, answer.set_result)
    return await asyncio.wait_for(answer, DEADLINE_S)


@pytest.mark.system
@needs_mosquitto
def test_session_reports_rejections_and_reconnects_after_a_broker_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Plain aiomqtt treats a rejection as an acknowledgement and never reconnects."""
    (tmp_path / "acl").write_text("topic readwrite site/open/#\n")
    stricter = f"user {getpass.getuser()}\nacl_file {tmp_path / 'acl'}\nmax_packet_size 1000\n"
    monkeypatch.setattr(conftest, "CONFIG", conftest.CONFIG + stricter)
    broker = Mosquitto(tmp_path)

    async def main() -> None:
        settings = BrokerSettings(broker=broker.url, topic_prefix="site")
        session = AsyncioSession(settings, "test", asyncio.get_running_loop())
        came: asyncio.Queue[ReceivedMessage] = asyncio.Queue()
        session.subscribe("open/#", lambda received, _token: came.put_nowait(received))
        session.start()
        refused = await _published(session, Publish("shut", b"x"))
        assert refused == "shut: the broker refused it: Not authorized"
        assert "allows 1000" in (session.too_large(Publish("open/a", bytes(1000))) or "")
        broker.kill()
        again = asyncio.create_task(_published(session, Publish("open/a", b"x", content_type="t")))
        await asyncio.to_thread(broker.start)
        assert await again is None
        found = await asyncio.wait_for(came.get(), DEADLINE_S)
        assert (found.topic, found.payload, found.content_type) == ("open/a", b"x", "t")
        session.stop()

    broker.start()
    try:
        asyncio.run(main())
    finally:
        broker.kill()


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.extra
def test_the_notebook_draws_the_curve(running: RunningRoost) -> None:
    """The seed is fixed because 1 in 150 random seeds misses 80% in four rounds."""
    nbclient, nbformat = pytest.importorskip("nbclient"), pytest.importorskip("nbformat")
    notebook = nbformat.read(NOTEBOOK, as_version=4)
    ours = next(cell for cell in notebook.cells if "parameters" in cell.metadata.get("tags", ()))
    ours.source += f"\nstate, rounds = {str(running.state.root)!r}, 4"
    ours.source += "\nHYPERPARAMS = {**HYPERPARAMS, 'seed': 0}"
    checked = (
        "assert len(frame) == 4, frame\n"
        "assert frame.accuracy.iloc[-1] > max(0.8, frame.accuracy.iloc[0]), frame.accuracy"
    )
    notebook.cells.append(nbformat.v4.new_code_cell(checked))
    limit_s = round(2 * DEADLINE_S)
    nbclient.NotebookClient(notebook, timeout=limit_s, startup_timeout=limit_s).execute()
    shown: list[Any] = [each for cell in notebook.cells for each in cell.get("outputs", ())]
    assert any("image/png" in each.get("data", ()) for each in shown)
