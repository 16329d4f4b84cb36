"""What the README and the pages that it leads to print, run as printed, from a fresh copy.

Blocks marked ``<!-- run: name -->`` run in order; those marked ``background`` keep running.
Only the port is replaced, because 1883 may be taken on the machine that tests.
"""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from importlib.util import find_spec
from pathlib import Path

import pytest
from roost.ios_bridge.simulator.client import pair
from roost.modeling.architectures import init_mlp
from roost.protocol.round.formats.model import encode_safetensors

from tests.support.bytecode import reuse_bytecode
from tests.support.processes import Process, forks_of
from tests.support.tutorial import Page
from tests.support.waiting import DEADLINE_S, wait_until

ROOT = Path(__file__).parents[3]
README = ROOT / "README.md"
PAGES = tuple(ROOT / name for name in (
    "README.md", "docs/getting-started/quickstart.md",
    "docs/getting-started/add-a-device.md", "docs/getting-started/csv.md",
    "docs/getting-started/coming-from-propeller.md", "docs/guides/training/experiments.md",
    "docs/guides/training/evaluation.md", "docs/guides/training/stragglers.md",
    "docs/guides/training/strategies.md",
    "docs/guides/devices/phones.md", "docs/guides/tasks/workloads.md",
    "docs/guides/tasks/wasm-guests.md",
    "docs/guides/privacy/secure-aggregation.md", "docs/guides/privacy/data-owners.md",
    "docs/guides/operations/deployment.md",
    "examples/README.md", "examples/mixed/README.md", "examples/jobs/README.md",
))  # fmt: skip
INFERENCE = ROOT / "docs/guides/training/inference.md"
HIGHEST_PORT = 65_000


def free_port() -> int:
    """Return a loopback port that is free now."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        port: int = server.getsockname()[1]
        return port


def blocks() -> dict[str, str]:
    """Return the marked blocks of all pages, by their names."""
    return {step: code for page in PAGES for step, code in Page(page).commands.items()}


def accuracies(printed: str) -> list[float]:
    """Return the accuracy after each round, in percent."""
    return [
        100 * float(share)
        for share in re.findall(r"(?m)^round +\d+ of .*?accuracy ([\d.]+)", printed)
    ]


@dataclass
class Reader:
    """Someone who types what the README says."""

    home: Path
    port: int
    background: list[Process[bytes]]
    settings: dict[str, str] = field(default_factory=dict)
    instead: dict[str, str] = field(default_factory=dict)
    forks: dict[str, str] = field(default_factory=dict)
    cleanup: ExitStack = field(default_factory=ExitStack)

    def code(self, name: str) -> str:
        """Return a block as printed, with this test's port."""
        text = blocks()[name].replace("mqtt://host", "mqtt://127.0.0.1")
        text = text.replace("1883", str(self.port))
        for printed, typed in self.instead.items():
            text = text.replace(printed, typed)
        return re.sub(
            r"^make (demo|up)$", rf'make \1 ARGS="--port {self.port}"', text, flags=re.MULTILINE
        )

    @property
    def environment(self) -> dict[str, str]:
        """Return an ordinary user's environment, with this copy's programs first."""
        kept = {k: v for k, v in os.environ.items() if not k.startswith(("ROOST_", "VIRTUAL_ENV"))}
        places = [p for p in kept["PATH"].split(":") if not (Path(p) / "roost").exists()]
        path = ":".join([str(self.home / ".venv/bin"), *places])
        python = self.home / ".venv/bin/python"
        if not self.forks and python.exists():  # The first block has installed Roost.
            self.forks = self.cleanup.enter_context(forks_of(python, kept))
        return {**kept, **self.forks, **self.settings, "PATH": path, "ROOST_MDNS": "127.0.0.1"}

    def run(self, name: str, stderr: int = subprocess.PIPE) -> str:
        """Run a block and return what it printed; it must end with exit code 0."""
        run = subprocess.run(
            ["bash", "-euo", "pipefail", "-c", self.code(name)],
            cwd=self.home,
            env=self.environment,
            stdout=subprocess.PIPE,
            stderr=stderr,
            timeout=4 * DEADLINE_S,
            check=False,
        )
        printed = run.stdout.decode(errors="replace")
        assert run.returncode == 0, f"{name}:\n{printed}\n{run.stderr!r}"
        return printed

    def check(self, name: str) -> str:
        """Run a block, compare its output with the page, and return the output."""
        (page,) = (page for page in map(Page, PAGES) if name in page.commands)
        return page.check(name, self.run(name, subprocess.STDOUT))

    def start(self, name: str) -> Path:
        """Start a background block and return the file that gets what it prints."""
        log = self.home / f"{name}.log"
        with log.open("wb") as out:
            process = Process(
                ["bash", "-c", self.code(name)],
                cwd=self.home,
                env=self.environment,
                stdout=out,
                stderr=out,
                start_new_session=True,
            )
        self.background.append(process)
        return log

    def run_until(self, name: str, pattern: str) -> str:
        """Type a block until it shows this: what was begun before it takes its time."""
        return wait_until(
            lambda: self.run(name),
            f"{name} prints {pattern!r}",
            accept=lambda printed: re.search(pattern, printed),
        )

    def await_text(self, log: Path, text: str) -> str:
        """Wait until a background block printed a line with this, and the line is whole."""

        def has_line(printed: str) -> bool:
            if "\n" in printed.partition(text)[2]:
                return True
            assert all(process.poll() is None for process in self.background), (
                f"it ended: {printed}"
            )
            return False

        return wait_until(
            lambda: log.read_text(errors="replace"),
            f"a line contains {text!r}",
            accept=has_line,
            deadline_s=4 * DEADLINE_S,
        )


@pytest.fixture(scope="module")
def reader(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Reader]:
    """Return a reader with a fresh copy, and end what they started."""
    if shutil.which("mosquitto_pub") is None:
        pytest.skip(
            "SKIPPED LOUDLY: mosquitto_pub is missing (Debian: apt install mosquitto-clients)"
        )
    home = tmp_path_factory.mktemp("readme") / "roost"
    listed = subprocess.run(
        ["git", "ls-files", "-co", "--exclude-standard", "-z"],
        cwd=ROOT,
        capture_output=True,
        check=True,
    )
    for name in listed.stdout.decode().split("\0"):
        if name and (ROOT / name).is_file():
            (home / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, home / name)
    reuse_bytecode(home, [ROOT])
    reader = Reader(home, free_port(), [])
    with reader.cleanup:
        yield reader
        for process in reversed(reader.background):
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGINT)
                process.wait(DEADLINE_S)


@pytest.mark.slow
@pytest.mark.system
def test_readme_blocks_run_in_sequence(reader: Reader) -> None:
    demo = accuracies(reader.run("demo"))
    assert len(demo) == 15
    assert demo[-1] >= 95
    reader.instead["roost up\n"] = "make up\n"
    started = reader.await_text(reader.start("up"), "mosquitto_pub")
    Page("quickstart.md").check("up", started)
    # tests/system/install follows the tutorials; later blocks need this model.
    reader.run("import fruit")
    reader.run("train fruit")
    if find_spec("torch") is not None:
        reader.instead["$(which python)"] = sys.executable
        if os.geteuid() == 0:  # nobody else may read pytest's folders
            reader.instead["program allow digits"] = "program allow digits --user root"
        mixed = reader.run("mixed round")
        assert "completed, 5 of 5 rounds" in mixed
        assert re.search(r":0005:proplet-1 .*succeeded", mixed)
    assert "fl/rounds/+/updates/proplet-1" in reader.run("guarded data")
    assert "completed, 3 of 3 rounds" in reader.check("own layers")
    reader.check("dry run")
    reader.check("resume")
    assert "'layers.0.weight': (32, 64)" in reader.run("own model")
    assert '"num_samples":359' in reader.run("own test data")
    assert '"accuracy":' in reader.run("test on a device")
    assert "samples of proplet-1" in reader.check("evaluation")
    for name in ("late updates", "short updates"):
        assert re.search(r"completed, (\d) of \1 rounds", reader.run(name))
    assert '"w":[0.12,-0.05,1.01]' in reader.run("own guest").replace(" ", "")
    assert re.search(r"completed, 2 of 2 rounds(?s:.*)bit for bit", reader.check("own average"))
    assert '"words":6' in reader.run("word count")
    assert '"distinct":4' in reader.run("new workload")
    shelf, *_ = re.findall(
        r"shelf.toml`:\n\n```toml\n(.*?)```",
        (ROOT / "docs/guides/tasks/workloads.md").read_text(),
        re.DOTALL,
    )
    (reader.home / "workloads/shelf.toml").write_text(shelf)
    reader.check("shelf")
    assert re.search(r"^sum of 5 devices: [\d.]+ \(mean 2?", reader.check("sum"), re.MULTILINE)
    reader.run("wards")
    assert reader.run("ward by hand") == "11\n"
    reader.run_until("proplets", r"(?s)(patients.*){3}")
    reader.check("sum of wards")
    reader.check("images")
    reader.run("allow jobs")
    assert reader.run("on all devices").count("Filesystem") == 5
    assert re.search(r"backup .* 0 3 \* \* \*", reader.run("by the clock"))
    reader.run("alarm")
    assert "proplet-5 is in Home Assistant" in reader.run("home assistant")
    reader.run("board setup")
    reader.await_text(reader.start("board"), "broker.connected")
    reader.run_until("proplets", "board-1")


@pytest.mark.slow
@pytest.mark.system
def test_second_machine_enrolls_as_documented(reader: Reader) -> None:
    """Only the device folder and the ports differ from the README."""
    if shutil.which("mosquitto", path=f"{os.environ['PATH']}:/usr/sbin") is None:
        pytest.skip("SKIPPED LOUDLY: mosquitto is missing (Debian: apt install mosquitto)")
    reader.run("board setup")
    port = next(port for port in iter(free_port, None) if port < HIGHEST_PORT)
    reader.settings["ROOST_STATE"] = "second"
    reader.instead["0.0.0.0"] = f"0.0.0.0:{port} --host 127.0.0.1 --port {free_port()} --proplets 0"
    reader.await_text(reader.start("listen"), "Roost is up")
    (line,) = set(re.findall(r"roost-join://\S+(?=')", reader.run("invite")))
    reader.instead |= {
        "roost-join://192.168.1.5:8885/…'": f"{line}' --dir second/attic",
        "program allow disk": "program allow disk --file second/attic/data/programs.toml",
    }
    reader.await_text(reader.start("join"), "broker.connected")
    reader.run_until("proplets", r"attic +online")
    reader.run("allow on the board")
    reader.run_until("proplets", r"attic +online.* disk\b")
    assert "Filesystem" in reader.run("run on the board")
    reader.settings.clear()


@pytest.mark.slow
@pytest.mark.system
def test_phone_is_invited_and_paired_as_documented(reader: Reader) -> None:
    """The phone's web page is tested in tests/system/browser."""
    reader.run("board setup")
    port = free_port()
    reader.settings |= {
        "ROOST_STATE": "phones", "ROOST_PHONE_HOST": "127.0.0.1", "ROOST_PHONE_PORT": str(port),
        "ROOST_PHONE_URL": f"http://127.0.0.1:{port}",
    }  # fmt: skip
    reader.instead["roost up"] = f"roost up --port {free_port()} --proplets 1"
    printed = reader.await_text(reader.start("phones"), "valid once")
    (token,) = re.findall(rf"http://127\.0\.0\.1:{port}/#t=(\S+)", printed)
    assert pair(reader.settings["ROOST_PHONE_URL"], token).device == "iphone-1"
    assert "proplet-1,iphone-1" in reader.code("phone round")
    reader.instead, reader.settings = {}, {}


def test_inference_guide_snippet_loads_the_model_into_pytorch(tmp_path: Path) -> None:
    if find_spec("torch") is None:
        pytest.skip("SKIPPED LOUDLY: PyTorch is not installed (pip install torch)")
    tensors = init_mlp((64, 32, 10), seed=1)
    (tmp_path / "model.safetensors").write_bytes(encode_safetensors(tensors, {}))
    (snippet,) = re.findall(r"```python\n(import torch\n.*?)```", INFERENCE.read_text(), re.DOTALL)
    shown = "\nprint([p.detach().numpy().tolist() for p in net.state_dict().values()])"
    run = subprocess.run(
        [sys.executable, "-c", snippet + shown], cwd=tmp_path, capture_output=True, check=True
    )
    assert json.loads(run.stdout) == [array.tolist() for array in tensors.values()]


def test_paths_and_modules_in_contributing_guide_exist() -> None:
    """`-k` is not allowed, because it selects nothing after tests are renamed."""
    text = (ROOT / "CONTRIBUTING.md").read_text()
    modules = [name.replace(".", "/") for name in re.findall(r"python -m ([\w.]+)", text)]
    paths = re.findall(r"\b(?:tests|libs)/[\w/.-]*\w", text)
    assert modules
    assert paths
    assert [each for each in (*modules, *paths) if not list(ROOT.glob(f"{each}*"))] == []
    assert " -k " not in text


def test_block_names_are_unique() -> None:
    """A block with a duplicate name would never run."""
    names = [block.step for page in PAGES for block in Page(page).blocks if block.step]
    assert sorted(names) == sorted(blocks())


def pages() -> list[Path]:
    """Return all pages that belong to the repository."""
    listed = subprocess.run(
        ["git", "ls-files", "*.md"], cwd=ROOT, capture_output=True, check=True, text=True
    )
    return [ROOT / name for name in listed.stdout.splitlines() if (ROOT / name).exists()]


def links(page: Path) -> list[tuple[Path, str]]:
    """Return the files and headings in this repository that a page leads to."""
    prose = re.sub(r"```.*?```", "", page.read_text(), flags=re.DOTALL)
    found = re.findall(r"\]\((?!http)([^)#\s]*)#?([^)\s]*)\)", prose)
    return [((page.parent / path).resolve() if path else page, part) for path, part in found]


def headings(page: Path) -> set[str]:
    """Return the anchors of a page, as GitHub makes them."""
    prose = re.sub(r"```.*?```", "", page.read_text(), flags=re.DOTALL)
    titles = re.findall(r"^#+ (.+)$", prose, flags=re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-") for title in titles}


def test_all_links_and_anchors_resolve() -> None:
    for page in pages():
        for target, heading in links(page):
            assert target.exists(), f"{page}: {target}"
            assert not heading or heading in headings(target), f"{page}: {target}#{heading}"


def test_every_page_is_reachable_from_the_readme() -> None:
    seen, ahead = set[Path](), [README]
    while ahead:
        page = ahead.pop()
        if page not in seen and page.suffix == ".md":
            seen.add(page)
            ahead += [target for target, _ in links(page)]
    assert set(pages()) - seen == set()
