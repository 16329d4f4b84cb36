"""The example app's logic against a running Roost, following the guide's steps."""

import json
from dataclasses import replace

import numpy as np
from roost.client_wasm import guest_digest
from roost.protocol.round.formats.model import encode_model

from tests.support.frozen_models import frozen_mlp
from tests.support.network import Network

from .test_command import roost  # noqa: F401 - a fixture
from .test_preparation import as_json
from .world import WITH_SWIFT, AppDriver

pytestmark = WITH_SWIFT
CLASSES = ["fern", "moss", *"abcdefgh"]


def photo(label):
    pixels = np.zeros((20, 20, 3), int)
    pixels[slice(10) if label == "fern" else slice(10, 20)] = 255
    return as_json(pixels, label)


def test_app_joins_trains_on_photos_and_tries_the_model(roost, tmp_path, request):  # noqa: F811
    model, declared = frozen_mlp(), {"v": 1, "kind": "image", "classes": CLASSES}
    metadata = {**model.metadata, "input": json.dumps(declared), "output_shape": "[10]"}
    size = (tmp_path / "m.safetensors").write_bytes(encode_model(replace(model, metadata=metadata)))
    roost.run("model", "push", tmp_path / "m.safetensors", "--model", "plants")
    folder, network = tmp_path / "app", Network(roost.port)
    app = AppDriver(folder)
    request.addfinalizer(network.close)
    request.addfinalizer(app.kill)
    plain = roost.run("phone", "invite", "other")["link"]
    assert "trains image classifiers" in app.request("open", link=plain)["error"]
    link = roost.run("phone", "invite", "garden", "--model", "plants")["link"]
    shown = app.request("open", link=link.replace(f":{roost.port}/", f":{network.port}/"))
    assert "asks for photos of: fern, moss" in shown["detail"]
    assert app.request("accept")["error"] is None
    app.request("add", images=[photo("fern"), photo("moss")] * 4)
    app.kill()
    app = AppDriver(folder)
    request.addfinalizer(app.kill)
    app.request("activate")
    presence = roost.operator.wait("proplets/garden/presence", lambda state: state["mounts"])
    assert (presence["mounts"], presence["built_in_images"]) == (["train"], [guest_digest()])

    settings = ("--hyperparams", '{"lr": 0.5, "epochs": 20}')
    roost.run(
        "experiment", "start", "--model", "plants", "--on", "garden", "--rounds", 2, *settings
    )
    assert size < network.carried < size + 100_000, "the backbone is downloaded once"
    assert "if training starts again" in app.request("await-end")["detail"]
    for label in ("fern", "moss"):
        assert app.request("predict", images=[photo(label)])["prediction"].startswith(label)
    roost.run("model", "pull", 2, "--model", "plants", "-o", tmp_path / "last.safetensors")
    assert (folder / "trainer/model").read_bytes() == (tmp_path / "last.safetensors").read_bytes()

    assert (folder / "trainer/cache/features").stat().st_size > 0
    app.request("delete")
    assert not (folder / "trainer/cache").exists()
    assert app.request("leave")["error"] is None
    assert [path.name for path in folder.rglob("*") if path.is_file()] == ["task.json"]
