"""Components are recognized by their bytes, wherever they are stored."""

import io
import json
from contextlib import suppress
from pathlib import Path
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.chassis.errors import BrokerUnavailableError
from roost.chassis.transfer.blobs import blob_messages, build_manifest
from roost.chassis.transfer.fetcher import RetainedFetcher, publish_all
from roost.images.errors import ImageRejectedError
from roost.images.manifest import write_manifest
from roost.images.registry import Registry
from roost.images.registry_options import RegistryOptions
from roost.images.wasm_inspection import COMPONENT_HEADER, read_component, read_module
from roost.manager.adapters import image_inspector
from roost.manager.adapters.image_inspector import ImageInspector
from roost.manager.core.effects import InspectImage
from wasmtime import Engine, wat2wasm
from wasmtime.component import Component

from tests.proplet import components, guests
from tests.support.memory_broker import MemoryBroker
from tests.support.registry import FakeRegistry

IMAGES = pytest.mark.parametrize(
    ("wasm", "expected"),
    [(components.NOTHING, True), (guests.NOTHING, False), (b"", False)],
    ids=["component", "module", "empty"],
)


@pytest.fixture
def inspector() -> ImageInspector:
    """Return an inspector on an empty broker."""
    session = MemoryBroker().session()
    session.start()
    registry = Registry(RegistryOptions(30.0, pause=lambda _s: None), 10**7)
    return ImageInspector(registry, session, RetainedFetcher(session), lambda: 0.0)


def inspect(inspector: ImageInspector, image: str, timeout_s: float = 30.0) -> bool | None:
    """Return whether an image is a component, or None if it cannot be read."""
    return inspector.inspect(InspectImage(image, timeout_s, "lane"))[0].is_component


@IMAGES
def test_a_blob_is_recognized_without_a_content_type(
    inspector: ImageInspector, tmp_path: Path, wasm: bytes, expected: bool
) -> None:
    """TASK-115."""
    file = tmp_path / "app"
    file.write_bytes(wasm)
    manifest = build_manifest("operator", file)
    publish_all(inspector.session, blob_messages(manifest, file), 30.0)
    assert inspect(inspector, f"blob:{manifest.name}") is expected


@IMAGES
def test_a_registry_image_is_recognized_by_its_layer(
    inspector: ImageInspector, registry: FakeRegistry, wasm: bytes, expected: bool
) -> None:
    """TASK-115."""
    digest = registry.push("app", "v1", wasm)
    assert inspect(inspector, f"oci://{registry.host}/app@sha256:{digest}") is expected


def test_a_missing_image_has_no_format(inspector: ImageInspector, registry: FakeRegistry) -> None:
    """TASK-116."""
    assert inspect(inspector, f"blob:operator/{0:064x}", 0.01) is None
    assert inspect(inspector, "blob:no/digest") is None
    assert inspect(inspector, f"oci://{registry.host}/app@sha256:{0:064x}") is None


def test_an_unexpected_error_still_gives_a_result(
    inspector: ImageInspector, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without a result, every task with that image would wait until its deadline (TASK-116)."""
    monkeypatch.setattr(inspector.fetcher, "fetch_manifest", Mock(side_effect=OSError))
    assert inspect(inspector, f"blob:operator/{0:064x}") is None


def test_inspection_raises_a_retryable_error_while_the_broker_is_offline(
    inspector: ImageInspector, monkeypatch: pytest.MonkeyPatch
) -> None:
    """TASK-115."""
    monkeypatch.setattr(image_inspector, "_CONNECT_TIMEOUT_S", 0.0)
    monkeypatch.setattr(inspector.session, "wait_connected", lambda _timeout_s: False)
    with pytest.raises(BrokerUnavailableError):
        inspect(inspector, f"blob:operator/{0:064x}")


def test_parsed_imports_and_exports_match_wasmtime() -> None:
    """Every sort of import and export is skipped correctly."""
    wasm = bytes(
        wat2wasm("""(component
          (import "a" (type $a (sub resource))) (import "b" (type (eq $a)))
          (import "c" (core module $c)) (import "d" (func $d)) (import "e" (instance $e))
          (export "f" (core module $c)) (export "g" (type $a) (type (eq $a))))""")
    )
    parsed = read_module(wasm)
    assert [item.kind for item in parsed.imports] == ["type", "type", "module", "func", "instance"]
    engine = Engine()
    expected = Component(engine, wasm).type
    assert [item.name for item in parsed.imports] == list(expected.imports(engine))
    assert [item.name for item in parsed.exports] == list(expected.exports(engine))


@given(st.integers(len(COMPONENT_HEADER), len(components.NOTHING)), st.binary(max_size=8))
def test_a_damaged_component_is_parsed_or_rejected(at: int, damage: bytes) -> None:
    """No other error escapes."""
    with suppress(ImageRejectedError):
        read_component(io.BytesIO(components.NOTHING[:at] + damage + components.NOTHING[at + 1 :]))


def test_a_pushed_component_is_labeled_wasip2() -> None:
    """Other tools read the OCI config."""
    config = json.loads(write_manifest(components.NOTHING)[1])
    assert (config["os"], config["component"]["exports"]) == ("wasip2", ["wasi:cli/run@0.2.0"])
