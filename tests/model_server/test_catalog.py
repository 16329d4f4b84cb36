"""The index for devices (MODEL-111)."""

from roost.model_server.adapters.catalog import build_catalog
from roost.protocol.round.messages import ModelIndex, ModelLine, ModelVersion
from roost.protocol.round.promotion import Promotion


def test_catalog_names_the_production_version_without_any_score():
    version = ModelVersion(
        version=1, topic="fl/models/m_v1", digest="a" * 64, sha256="b" * 64, size=9, form="json",
        publish_id="p", metrics={"marked": 1.0}, evaluation={"marked": 1.0}, test={"marked": 1.0},
    )  # fmt: skip
    promotion = Promotion(sequence=1, version=1, sha256="b" * 64, time="now", reason="marked")
    line = ModelLine(latest=1, versions=(version,), promotions=(promotion,))
    catalog = build_catalog(ModelIndex(models={"m": line}).encode().decode())
    assert b"marked" not in catalog
    assert ModelIndex.decode(catalog).models["m"].production.topic == "fl/models/m_v1"
    assert ModelIndex.decode(build_catalog(ModelIndex().encode().decode())).models == {}
