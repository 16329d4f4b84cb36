"""Shell completion: commands, flags and names, and silence when the site does not answer."""

import asyncio
import os
import shutil
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import click
import pytest
from roost.cli import app
from roost.cli.completion import candidates
from roost.cli.completion.candidates import NAMED_ARGUMENTS, print_completions
from roost.cli.options import CommandContext
from roost.client.mqtt import broker_discovery
from roost.client.mqtt.connection import BrokerConnection
from roost.protocol.task.services.deployment import Deployment
from roost.site.broker.embedded.__main__ import _ClientProtocol
from roost.site.broker.embedded.router import Router

from tests.cli.test_help import COMMANDS, ROOT
from tests.dashboard import messages
from tests.support.environment import minimal_environment
from tests.support.platforms import linux_only
from tests.support.ports import free_port, wait_open
from tests.support.waiting import DEADLINE_S

LAUNCHER = """#!/bin/sh
exec "{python}" -c '
from roost.cli import app
from roost.cli.completion import candidates
candidates.DEADLINE_S = {deadline_s}
raise SystemExit(app.main())' "$@"
"""
BASH_SCRIPT = """
eval "$(roost completion bash)"
COMP_WORDS=(roost "$@") COMP_CWORD=$#
_roost_completion roost
echo "${COMPREPLY[@]}"
"""


@pytest.fixture(scope="module")
def site():
    """Yield the URL of a broker in this process that retains one object of each kind, or two."""
    port, finished = free_port(), threading.Event()

    async def run():
        router, buffer = Router(time.monotonic), memoryview(bytearray(65536))
        loop = asyncio.get_running_loop()
        server = await loop.create_server(
            lambda: _ClientProtocol(router, buffer), "127.0.0.1", port
        )
        async with server:
            await asyncio.to_thread(finished.wait)

    with ThreadPoolExecutor(1) as pool:
        pool.submit(asyncio.run, run())
        try:
            assert wait_open("127.0.0.1", port, DEADLINE_S)
            with BrokerConnection.connect(url := f"mqtt://127.0.0.1:{port}") as connection:
                for message in (
                    messages.presence("attic"),
                    messages.presence("barn", "offline"),
                    messages.index(0),
                    messages.experiment("first"),
                    messages.task("once"),
                    messages.task("meter", deployment=Deployment(desired=1)),
                    messages.task("meter:attic", group="meter"),
                    messages.schedule("nightly"),
                ):
                    connection.publish(message.topic, message.payload, retain=True, expiry_s=None)
            yield url
        finally:
            finished.set()


@pytest.fixture
def listener():
    """Yield a bound socket, which refuses connections until it listens."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield bound


def url_of(listener):
    return f"mqtt://127.0.0.1:{listener.getsockname()[1]}"


@pytest.fixture
def complete(site, monkeypatch, capfd, tmp_path):
    """Return a function that completes the last word of a line, as a shell has split it."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(candidates, "DEADLINE_S", 60)
    monkeypatch.setenv("ROOST_BROKER", site)
    monkeypatch.setenv("ROOST_MDNS", "off")

    def run(line, shell="bash"):
        words = ["roost", *line.split(" ")]
        monkeypatch.setenv("_ROOST_COMPLETE", f"{shell}_complete")
        monkeypatch.setenv("COMP_WORDS", " ".join(words))
        monkeypatch.setenv("COMP_CWORD", words[-1] if shell == "fish" else str(len(words) - 1))
        capfd.readouterr()
        print_completions(app.cli)
        output = capfd.readouterr()
        assert output.err == ""
        return [line.removeprefix("plain,") for line in output.out.splitlines()]

    return run


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("exp", "experiment"),
        ("nod", ""),
        ("device j", "join"),
        ("node j", "join"),
        ("device phone i", "invite"),
        ("task can", ""),
        ("nope ", ""),
        ("--v", "--version"),
        ("round start --data", "--dataset"),
        ("up --ready", ""),
        ("completion z", "zsh"),
        ("user add ada --role an", "analyst"),
        ("data import fr", "file,fr"),
        ("task run hel", "file,hel"),
        ("status --state .r", "file,.r"),
        ("program allow p -- df --", "file,--"),
        ("model show ", "m"),
        ("model predict new.csv --model ", "m"),
        ("experiment start --model m@b", "m@best"),
        ("experiment start --model m @ b", "@best"),
        ("device show ", "attic barn"),
        ("device show --timeout 3 b", "barn"),
        ("device show attic ", ""),
        ("task run --on attic,b", "attic,barn"),
        ("task run --on = b", "barn"),
        ("task run --on =", "attic barn"),
        ("task run --on room = ", ""),
        ("experiment show ", "first"),
        ("experiment compare first f", "first"),
        ("task logs ", "meter once"),
        ("service stop ", "meter"),
        ("schedule pause ", "nightly"),
    ],
)
def test_completions(complete, line, expected):
    assert complete(line) == expected.split()


def test_top_level_completions_are_the_documented_commands(complete):
    assert complete("") == app.cli.list_commands(ROOT)


def test_zsh_and_fish_replace_the_whole_word(complete):
    assert complete("task run --on=b", "zsh") == ["plain", "--on=barn", "_"]
    assert complete("task run --on=b", "fish") == ["--on=barn"]


def test_broker_on_the_command_line_is_used(complete, site, listener, monkeypatch):
    monkeypatch.setenv("ROOST_BROKER", url_of(listener))
    assert complete("device show a") == []
    assert complete(f"device show --broker {site.replace(':', ' : ')} a") == ["attic"]


def test_network_is_not_searched(complete, monkeypatch):
    searches = []
    monkeypatch.setattr(broker_discovery, "_discover_broker", lambda: searches.append(1) or 1 / 0)
    assert complete("device show --broker auto ") == []
    monkeypatch.setenv("ROOST_BROKER", "auto")
    assert complete("device show ") == []
    assert searches == []


def test_lookup_is_abandoned_at_the_deadline(complete, monkeypatch):
    released, returned, entered = threading.Event(), threading.Event(), threading.Event()

    def hang(_call):
        entered.set()
        released.wait(DEADLINE_S)
        returned.set()

    monkeypatch.setattr(CommandContext, "connect", hang)
    monkeypatch.setattr(candidates, "DEADLINE_S", 0.05)
    assert complete("device show ") == []
    assert entered.wait(DEADLINE_S)
    assert not returned.is_set()
    released.set()


def test_commands_that_complete_a_name_exist_and_take_an_argument():
    for noun, verbs in NAMED_ARGUMENTS.items():
        for verb in verbs.split():
            params = COMMANDS[f"roost {noun} {verb}"].command.params
            assert any(isinstance(param, click.Argument) for param in params), (noun, verb)


def test_shell_defaults_to_the_login_shell(roost, monkeypatch):
    monkeypatch.setenv("SHELL", "/usr/bin/fish")
    assert "_ROOST_COMPLETE=fish_complete" in roost("completion").out
    assert roost("completion", "zsh").out.startswith("#compdef roost\n")
    monkeypatch.setenv("SHELL", "/bin/tcsh")
    result = roost("completion")
    assert (result.code, result.out) == (2, "")
    assert "`roost completion bash`" in result.err


def complete_in_bash(folder, broker, *words, deadline_s=candidates.DEADLINE_S):
    (folder / "roost").write_text(LAUNCHER.format(python=sys.executable, deadline_s=deadline_s))
    (folder / "roost").chmod(0o755)
    path = os.pathsep.join([str(folder), os.environ["PATH"]])
    env = minimal_environment() | {"PATH": path, "ROOST_BROKER": broker}
    argv = [shutil.which("bash"), "--norc", "-c", BASH_SCRIPT, "bash", *words]
    result = subprocess.run(argv, env=env, cwd=folder, capture_output=True, text=True, check=True)
    assert result.stderr == ""
    return result.stdout.split()


@linux_only
@pytest.mark.system
def test_bash_completes_names(site, tmp_path):
    """The deadline is raised, since an overloaded machine would miss it."""
    names = complete_in_bash(tmp_path, site, "device", "show", "", deadline_s=60)
    assert names == ["attic", "barn"]


@linux_only
@pytest.mark.system
def test_bash_prints_nothing_if_the_server_accepts_and_stays_silent(listener, tmp_path):
    listener.listen()
    assert complete_in_bash(tmp_path, url_of(listener), "model", "show", "") == []
