"""Trying graph models on the dashboard's page."""

from pathlib import Path

import pytest
from PIL import Image

from tests.support.media_models import image_model, series_model, text_model

from .dashboards import FITS, SAID, fill, open_dashboard, visit
from .deployment import Deployment

pytestmark = [pytest.mark.system, pytest.mark.thorough]
ANSWER = "[data-testid=answer]"


def test_image_text_and_series_models_each_have_an_inference_form(
    site: Deployment, tmp_path: Path, pictures: Path
) -> None:
    """API-048."""
    models = {"colors": image_model(), "words": text_model(), "pump": series_model()}
    for name, model in models.items():
        site.publish_model(name, model)
    Image.new("RGB", (4000, 3000), "blue").save(tmp_path / "sky.jpg")
    with open_dashboard(tmp_path, site.broker.url) as (page, _):

        def expect(name: str, text: str) -> None:
            page.when(SAID, ANSWER, text)
            assert page.run(FITS)
            page.screenshot(pictures / f"dashboard-{name}.png")

        visit(page, "models/colors/latest")
        page.when("document.querySelector('[data-testid=photo]')")
        page.type("photo", str(tmp_path / "sky.jpg"))
        expect("colors", "blue")
        (tmp_path / "cut.jpg").write_bytes((tmp_path / "sky.jpg").read_bytes()[:5000])
        page.type("photo", str(tmp_path / "cut.jpg"))
        page.when(SAID, ".trial", "it is truncated")
        visit(page, "models/words/latest")
        fill(page, text="Oh, sweet")
        expect("words", "prince")
        visit(page, "models/pump/latest")
        fill(page, readings="3 20\n4 28")
        expect("pump", "more unusual")
        fill(page, readings="Heat;Flow\n20;3\n28;4,5")
        page.when(SAID, ANSWER, "3.25")
        fill(page, readings="heat,speed\n20,3\n28,4")
        page.when(SAID, ".trial", "no numeric column 'flow'")
