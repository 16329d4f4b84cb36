"""Full fine-tuning of Hugging Face checkpoints with default settings."""

import json
import math
import shutil
import subprocess
from functools import partial
from pathlib import Path
from typing import Any

from benchmarks.environments import create_environment
from benchmarks.large.cases import Case, Options, Row, memory_rows, row, run_cases
from benchmarks.large.deployment import PROGRAM, ROOT, SCRIPTS, Deployment, Event
from benchmarks.large.lineage import check_lineage
from benchmarks.large.link import OUTAGE_S
from benchmarks.large.shaped_link import ShapedLink
from benchmarks.large.sizes import DEVICES, simulate, time_row
from benchmarks.large.usage import UsageMonitor

METHOD = (
    "Two devices train all weights of distilgpt2 (float32) and SmolLM2-135M-Instruct (bfloat16) "
    "with default settings, for two SGD steps of 32 tokens per round, on text from Python's "
    "documentation. Enrolled devices start from `roost model push` of the checkpoint's directory. "
    "With SmolLM2, one of them loses its connection halfway through its first upload. The result "
    "is loaded with `from_pretrained`, and evaluated on 256 held-out tokens. With enrolled "
    "devices, every version is evaluated, and its checksum must match the parameters that both "
    "devices held at the start of the next round."
)
TRANSFORMERS = "5.27.1"
VENV = ROOT / "build" / f"transformers-{TRANSFORMERS}"
PYTHON = VENV / "bin/python"
SCRIPT = SCRIPTS / "language_model.py"
DISTILGPT2, SMOLLM2 = "distilbert/distilgpt2", "HuggingFaceTB/SmolLM2-135M-Instruct"
ROUNDS, OUTAGE_ROUNDS = 2, 10
EXPERIMENT_ID = "fine-tuning"
"""The devices' seeds derive from it, so the enrolled cases repeat exactly on one machine."""
_DOWNLOAD = """
import sys
from huggingface_hub import snapshot_download
files = ["*.json", "*.txt", "model.safetensors"]
print(snapshot_download(sys.argv[1], allow_patterns=files, ignore_patterns=["*/*"]))
"""


def measure(options: Options) -> list[Row]:
    """Run the selected cases. The first run installs Transformers and downloads the models."""
    create_environment(VENV, f"transformers=={TRANSFORMERS}")
    rounds = options.rounds or ROUNDS
    cases: dict[str, Case] = {
        "distilgpt2-try": partial(simulated, DISTILGPT2, rounds),
        "distilgpt2-enrolled": partial(enrolled, DISTILGPT2, rounds, None),
        "smollm2-try": partial(simulated, SMOLLM2, rounds),
        "smollm2-enrolled": partial(
            enrolled, SMOLLM2, options.rounds or OUTAGE_ROUNDS, options.outage_s or OUTAGE_S
        ),
    }
    return run_cases(cases, options)


def download(repository: str) -> Path:
    """Return a checkpoint's directory in the Hugging Face cache."""
    return Path(subprocess.check_output([PYTHON, "-c", _DOWNLOAD, repository], text=True).strip())


def simulated(repository: str, rounds: int, folder: Path) -> list[Row]:
    """Fine-tune with `roost try`."""
    checkpoint, name = download(repository), f"{Path(repository).name}, `roost try`"
    model, _, rows = simulate(name, folder, rounds, PYTHON, SCRIPT, checkpoint)
    result = folder / "result"
    result.mkdir()
    shutil.copy(checkpoint / "config.json", result)
    model.rename(result / "model.safetensors")
    return [loss_row(name, *evaluate(checkpoint, result)), *rows]


def enrolled(repository: str, rounds: int, outage_s: float | None, folder: Path) -> list[Row]:
    """Fine-tune on enrolled devices, with an outage in the first upload unless it is None."""
    checkpoint, name = download(repository), f"{Path(repository).name}, enrolled"
    size = (checkpoint / "model.safetensors").stat().st_size
    with (
        Deployment(folder) as server,
        ShapedLink(server.tls_port, math.inf, 0, outage_s or 0) as link,
    ):
        if outage_s:
            name += f", outage of {outage_s:g} s"
            link.up.cut_at = size // 2
        for index in range(DEVICES):
            port = link.port if outage_s and index == 0 else None
            # The snapshot's files are links into the cache.
            read = {path.resolve().parent for path in checkpoint.iterdir()} | {checkpoint}
            server.add_device([PYTHON, SCRIPT, checkpoint], read=sorted(read), port=port)
        with UsageMonitor() as usage:
            server.roost("model", "push", checkpoint, "--model", PROGRAM)
            outcomes = server.train(rounds, "--id", EXPERIMENT_ID)
            (folder / "result").mkdir()
            result = server.pull(folder / "result")
        losses = check_versions(name, server, outcomes, checkpoint, result)
    assert link.outages == bool(outage_s), f"{link.outages} outages happened"
    assert not outage_s or link.up.sent > 0.9 * rounds * size, "the link was bypassed"
    return [*losses, time_row(name, outcomes), *memory_rows(name, usage)]


def check_versions(
    name: str, server: Deployment, outcomes: list[Event], checkpoint: Path, result: Path
) -> list[Row]:
    """Assert that every version builds on the previous one, and return their held-out losses."""
    folders = [server.folder / f"version-{version}" for version in range(len(outcomes) + 1)]
    for version, folder in enumerate(folders):
        folder.mkdir()
        server.pull(folder, version)
    before, *versions, after = evaluate(checkpoint, *folders, result)
    checksums = [version["checksum"] for version in versions]
    assert checksums[0] == before["checksum"], "version 0 differs from the checkpoint"
    check_lineage(outcomes, checksums, after["checksum"])
    losses = ", ".join(f"{version['loss']:.3f}" for version in versions)
    return [loss_row(name, before, after), row(f"{name}: held-out loss by version", losses)]


def evaluate(*checkpoints: Path) -> list[dict[str, Any]]:
    """Return the held-out loss, data type and checksum of each of two or more checkpoints."""
    return json.loads(subprocess.check_output([PYTHON, SCRIPT, *checkpoints]))


def loss_row(name: str, before: dict[str, Any], after: dict[str, Any]) -> Row:
    """Compare the held-out loss before and after training."""
    assert after["dtype"] == before["dtype"], f"{before['dtype']} became {after['dtype']}"
    loss = row(f"{name}: held-out loss", after["loss"], "", ("pretrained", before["loss"]))
    return {**loss, "budget": "< 1 ×", "met": after["loss"] < before["loss"]}
