"""A proplet and a phone download a frozen backbone once, and compute its features once."""

import json
import shutil
from dataclasses import replace

import numpy as np
import pytest
from PIL import Image
from roost.client import connect
from roost.client_wasm import guest_path
from roost.datasets import ModelInput, import_images
from roost.protocol.round.formats.model import encode_model

from tests.support.frozen_models import GraphSketch, N
from tests.support.media_models import image_model
from tests.support.waiting import wait_until

from .deployment import LINUX
from .test_phone_media import mount, phone, stored  # noqa: F401 - a fixture

# ruff: noqa: F811
pytestmark = [pytest.mark.system, pytest.mark.thorough]

_COUNT_DOWNLOADS = """
window.downloaded = 0;
window.countDownload ??= ({ data }) => (window.downloaded += data.downloaded ?? 0);
const { postMessage } = Worker.prototype;
Worker.prototype.postMessage = function (request) {
  this.addEventListener("message", window.countDownload);
  postMessage.call(this, request);
};
"""


def classifier(width, repeats=1):
    """Return a model for 4 x 4 photos, whose head needs memory in proportion to `repeats`."""
    g = GraphSketch(3, 4, 4)
    hidden = g.add("tanh", g.linear(g.add("reshape", 0, shape=[N, 48]), 48, width))
    scores = g.linear(g.linear(hidden, width, 16), 16, 3, trained=True)
    copies = g.add("take", scores, shape=[N, 3, repeats], strides=[3, 1, 0], offset=0)
    g.add("reshape", g.add("mean", copies, axis=2), shape=[N, 3])
    return replace(g.model(), metadata={**image_model().metadata, **g.model().metadata})


@pytest.fixture(scope="module")
def photos(phone, tmp_path_factory):
    """Give the phone and the proplet the same photos."""
    folder, random = tmp_path_factory.mktemp("photos"), np.random.default_rng(0)
    for label in ("blue", "red"):
        (folder / label).mkdir()
        paths = [folder / label / f"{n}.png" for n in range(3)]
        for path in paths:
            Image.fromarray(random.integers(0, 256, (4, 4, 3), np.uint8)).save(path)
        phone.add_photos(label, paths)
    import_images(folder, mount(phone), ModelInput.from_metadata(image_model().metadata))
    return paths


def run_round(phone, name, version, action="start"):
    """Run a round from a plain message; return the downloads of the proplet and the phone."""
    site, devices, round_id = phone.site, [LINUX[0], phone.device], f"{name}-{version}"
    phone.browser.run(_COUNT_DOWNLOADS)
    request = {
        "round_id": round_id, "model_uri": f"fl/models/{name}_v{version}", "participants": devices,
        "task_wasm_image": f"file:{guest_path()}", "k_of_n": 2, "hyperparams": {"seed": 1},
        **({"measure_on": "all"} if action == "evaluate" else {}),
    }  # fmt: skip
    site.operator.publish(f"fl/rounds/{action}", json.dumps(request).encode())
    received = site.operator.collect_until(f"fl/rounds/{round_id}/complete")
    outcome = json.loads(received[f"fl/rounds/{round_id}/complete"][0])
    assert outcome["verdicts"] == dict.fromkeys(devices, "accepted"), outcome
    assert len({received[f"fl/rounds/{round_id}/updates/{device}"][0] for device in devices}) == 1
    requests = received.get(f"blobs/{LINUX[0]}/requests/model-server", [])
    requested = sum(json.loads(request)["length"] for request in set(requests))
    downloads = requested, phone.browser.run("return window.downloaded")
    if version:
        reported = outcome["traffic"] - outcome["cached_traffic"]
        assert reported == pytest.approx(sum(downloads), abs=10_000)
    return downloads


@pytest.mark.parametrize("megabytes", [2, 91])
def test_later_rounds_download_only_the_head(phone, photos, megabytes, tmp_path):
    """BLOB-030, MODEL-065, MODEL-066, PHONE-090, PHONE-091."""
    name, file = f"frozen{megabytes}-{phone.device}", tmp_path / "model.safetensors"
    file.write_bytes(encode_model(classifier(4000 * megabytes)))
    connect(phone.site.broker.url, state=tmp_path).models.push(file, name=name)
    assert run_round(phone, name, 0)[1] > megabytes * 10**6
    for version in (1, 2):
        assert all(0 < size < 10_000 for size in run_round(phone, name, version))
    assert all(0 < size < 10_000 for size in run_round(phone, name, 3, "evaluate"))
    phone.choose_files("trial-photo", photos[:1])
    phone.await_text("trial-answer", "%")


@pytest.mark.usefixtures("photos")
def test_devices_grant_the_memory_that_the_graph_needs(phone):
    """GUEST-039: a batch of this small model exceeds the default limit of 256 MiB."""
    phone.site.publish_model(name := f"hungry-{phone.device}", classifier(64, 2**22))
    run_round(phone, name, 0)


@pytest.mark.usefixtures("photos")
def test_deleting_data_deletes_its_features(phone):
    """GUEST-076, PHONE-092."""
    site, name = phone.site, f"deleted-{phone.device}"
    site.publish_model(name, classifier(64))
    run_round(phone, name, 0)
    derived = site.folder / "state" / LINUX[0] / "derived"
    assert list(derived.rglob("features"))
    assert [file["name"] for file in stored(phone, "derived")[0]["files"]] == ["features"]
    shutil.rmtree(mount(phone))

    phone.hold_guest()
    site.start_round(f"{name}-1", [phone.device], model_uri=f"fl/models/{name}_v1")
    report = f"proplets/{phone.device}/tasks/{name}-1:{phone.device}/report"
    site.operator.wait(report, lambda fields: fields["status"] == "running")
    phone.browser.click("item-delete")
    phone.await_text("data-text", "5 photos")
    assert stored(phone, "derived") == []
    phone.release_guest()
    site.operator.wait(f"fl/rounds/{name}-1/complete")
    assert stored(phone, "derived") == []
    wait_until(lambda: not list(derived.iterdir()))
