"""`roost model export --background-data` reads its table as the site's dataset is read."""

from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

from roost.cli.commands.models import model, model_reading
from roost.site.context import SiteContext
from roost.tables import ReadOptions, import_table

from tests.support.tree_models import OUTPUTS, random_rows, random_trees, with_log_link, write_csv


def test_a_background_without_the_exposure_keeps_the_sites_missing_codes(roost, monkeypatch):
    """MODEL-135."""
    trees, exported = with_log_link(random_trees(OUTPUTS["regression"])), []
    version = SimpleNamespace(topic="fl/models/claims_v1")
    monkeypatch.setattr(SiteContext, "connect", lambda _: nullcontext())
    monkeypatch.setattr(model, "model_index", lambda _: None)
    monkeypatch.setattr(model_reading, "select_version", lambda *_: version)
    monkeypatch.setattr(model, "open_for_inference", lambda *_: trees)
    monkeypatch.setattr(model, "_export", lambda *arguments: exported.append(arguments[-1]))
    rows = random_rows()
    own = [{**row, "years": 1 + n / 8, "claims": n / 4} for n, row in enumerate(rows)]
    options = ReadOptions(missing=frozenset({"-99"}))
    import_table(write_csv(Path("own.csv"), own), Path("data/claims"), "claims", options)
    write_csv(Path("sample.csv"), rows)
    flags = "--background-data", "sample.csv", "--data-dir", "data"
    result = roost("model", "export", "claims", "-o", "claims.json", *flags)
    assert result.code == 0, result
    assert "-99" in exported[0].background.mapping.options["missing"]
