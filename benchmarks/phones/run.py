"""Measure a phone's tab while it fine-tunes pretrained models, also over an unreliable link."""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np
from PIL import Image
from roost.client import connect
from roost.client_wasm import guest_path
from roost.datasets import ModelInput, import_images, import_text
from roost.protocol.round.formats.model import digest, parse_model

from benchmarks.large.cases import Row, row
from benchmarks.phones.link import BYTES_PER_S, OUTAGE_S, PERIOD_S, UnreliableLink
from benchmarks.phones.tab import Tab
from tests.system.browser.conftest import Phone
from tests.system.browser.deployment import LINUX, Deployment, running_site
from tests.system.browser.webdriver import running

METHOD = (
    "The phone page and two proplets train a new head in secure rounds, on 30 texts or 8 photos "
    "each. Memory is the peak resident size (`VmHWM`) of the browser's whole content process. "
    "Growth compares its excess over the idle page after ten rounds with that "
    "after three, and after 50 "
    "predictions with that after ten. The browser's storage process is not counted. The "
    f"unreliable link carries {BYTES_PER_S * 8 // 10**6} Mbit/s, and is down for {OUTAGE_S} of "
    f"every {PERIOD_S} seconds. WebKit is WebKitGTK; no physical phone was measured."
)
BROWSERS = {"webkit": "WebKit", "chromium": "Chromium"}
LABELS = ("card", "loan")
MAX_TAB_MB, MAX_GROWTH_PERCENT = 700, 10


@dataclass(frozen=True)
class Case:
    """A pretrained model, and WebKit's memory target as a multiple of its size."""

    name: str
    source: str
    shape: str
    rounds: int
    max_ratio: int


TEXT = Case("e5-small-v2", "intfloat/e5-small-v2", "32", rounds=10, max_ratio=3)
PHOTOS = Case("ResNet-50", "microsoft/resnet-50", "3,224,224", rounds=3, max_ratio=4)


@dataclass
class Result:
    """The tab's idle memory and peaks in MB, and the digest of the trained parameters."""

    idle_mb: float
    rounds: list[float] = field(default_factory=list)
    predictions: list[float] = field(default_factory=list)
    digest: str = ""


def run_command(site: Deployment, *args: str | Path) -> Any:
    """Run a `roost` command, and return its first JSON object."""
    argv = [Path(sys.executable).with_name("roost"), *args, "--broker", site.broker.url, "--json"]
    output = subprocess.run(argv, cwd=site.folder, check=True, stdout=subprocess.PIPE).stdout
    return json.loads(output.splitlines()[0])


def convert(site: Deployment, case: Case) -> Path:
    """Convert a pretrained model, and return its file."""
    file, classes = site.folder / "base.safetensors", ",".join(LABELS)
    options = ["--pretrained", case.source, "--classes", classes, "--shape", case.shape]
    run_command(site, "model", "init", *options, "--model", "base")
    run_command(site, "model", "pull", "--model", "base", "-o", file)
    return file


def write_samples(site: Deployment, case: Case, model: Path) -> None:
    """Write the phone's samples, and import them on the proplets."""
    folder, random = site.folder / "samples", np.random.default_rng(0)
    for label in LABELS:
        (folder / label).mkdir(parents=True)
        for n in range(15 if case is TEXT else 4):
            if case is TEXT:
                (folder / label / f"{n}.txt").write_text(f"My {label} is {n} days late. Why?")
            else:
                pixels = random.integers(0, 256, (300, 400, 3), np.uint8)
                Image.fromarray(pixels).save(folder / label / f"{n}.png")
    model_input = ModelInput.from_metadata(parse_model(model.read_bytes()).metadata)
    for name in LINUX:
        importer = import_text if case is TEXT else import_images
        importer(folder, site.folder / name / "data" / "train", model_input)


def enroll(phone: Phone, case: Case, model: str, link: UnreliableLink | None) -> None:
    """Open an invitation for a model, and add the samples."""
    site = phone.site
    url = run_command(site, "phone", "invite", phone.device, "--model", model)["link"]
    port = site.settings["ROOST_PHONE_PORT"]
    phone.browser.open(url.replace(f":{port}", f":{link.port}") if link else url)
    phone.accept()
    kind = "text" if case is TEXT else "photo"
    for label in LABELS:
        files = sorted((site.folder / "samples" / label).iterdir())
        phone.fill(f"{kind}-label", label)
        phone.choose_files(f"{kind}-files", files)
        phone.await_text("data-text", f"{label} ({len(files)})")
    phone.plug_in()


def fine_tune(
    site: Deployment, case: Case, base: Path, engine: str, link: UnreliableLink | None = None
) -> Result:
    """Train a copy of the base model with a new browser, and then predict with it."""
    name = f"{engine}-cut" if link else engine
    roost = connect(site.broker.url, state=site.folder / "client")
    roost.models.push(base, name=name)
    with running(engine, site.folder / name) as browser:
        phone = Phone(browser, site, f"phone-{name}")
        enroll(phone, case, name, link)
        tab = Tab()
        result = Result(tab.idle_mb)
        if link:
            link.start_cutting()
        for number in range(case.rounds):
            round_id = roost.rounds.start(
                model=name, participants=[*LINUX, phone.device], k=3, update_type="sum",
                hyperparams={"seed": number}, timeout_s=600, image=f"file:{guest_path()}",
                sum_encoding="wide",
            )  # fmt: skip
            *_, outcome = roost.rounds.watch(round_id)
            assert outcome.outcome == "completed", outcome
            result.rounds.append(tab.take_peak_mb())
        for number in range(50 if case is TEXT and not link else 0):
            phone.fill("trial-input", "")
            browser.when("document.getElementById('trial-said').hidden")
            phone.fill("trial-input", f"I lost {number} cards")
            phone.await_text("trial-answer", "confidence")
            result.predictions.append(tab.take_peak_mb())
    trained = site.folder / f"{name}.safetensors"
    run_command(site, "model", "pull", "--model", name, "-o", trained)
    result.digest = digest(parse_model(trained.read_bytes()).tensors)
    print(case.name, name, result, file=sys.stderr)
    return result


def memory_rows(case: Case, engine: str, result: Result, model_mb: float) -> Iterator[Row]:
    """Yield the rows of an undisturbed run. Only WebKit has targets."""
    name, has_target = f"{case.name} in {BROWSERS[engine]}", engine == "webkit"
    yield row(
        f"{name}: three rounds, above the idle page; idle: {result.idle_mb:.0f} MB",
        max(result.rounds[:3]) - result.idle_mb, "MB", ("the model", model_mb),
        max_ratio=case.max_ratio if has_target else None,
    )  # fmt: skip
    growths = {}
    for span, peaks, first in (
        ("from round 3 to round 10", result.rounds, 3),
        ("over 50 predictions", result.predictions, 10),
    ):
        if len(peaks) > first:
            growth = (max(peaks) - result.idle_mb) / (max(peaks[:first]) - result.idle_mb) - 1
            growths[f"{span}: {growth:.0%}, whole process {max(peaks):.0f} MB"] = 100 * growth
    if growths:
        title = "; ".join([f"{name}: growth of the peak", *growths])
        limit = MAX_GROWTH_PERCENT if has_target else None
        yield row(title, max(growths.values()), "%", at_most=limit)


def unreliable_link_rows(site: Deployment, base: Path, undisturbed: Result) -> Iterator[Row]:
    """Repeat WebKit's run over the unreliable link, and compare the models."""
    link = UnreliableLink(int(site.settings["ROOST_PHONE_PORT"]))
    try:
        result = fine_tune(site, TEXT, base, "webkit", link)
    finally:
        link.stop()
    name = f"{TEXT.name} in WebKit, ten rounds with {link.cuts} outages"
    yield row(f"{name}: whole process", max(result.rounds), "MB", at_most=MAX_TAB_MB)
    model = ("the model", base.stat().st_size / 1e6)
    yield row(f"{name}: traffic", link.relayed_bytes / 1e6, "MB", model)
    is_same = result.digest == undisturbed.digest
    comparison = row(f"{name}: model against an undisturbed run", "same" if is_same else "differs")
    yield {**comparison, "budget": "same", "met": is_same}


def measure() -> list[Row]:
    """Return the rows of both models in both browsers."""
    os.environ.setdefault("ROOST_LOG_LEVEL", "warning")
    rows: list[Row] = []
    for case in (TEXT, PHOTOS):
        with ExitStack() as stack:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            site = stack.enter_context(running_site(folder))
            base = convert(site, case)
            write_samples(site, case, base)
            for engine in BROWSERS:
                result = fine_tune(site, case, base, engine)
                rows += memory_rows(case, engine, result, base.stat().st_size / 1e6)
                if (case, engine) == (TEXT, "webkit"):
                    rows += unreliable_link_rows(site, base, result)
    return rows
