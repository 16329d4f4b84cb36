"""From an empty Roost to a model that answers, over HTTP alone."""

from collections.abc import Iterator
from typing import Any

import httpx
import pytest
from roost.cli.state import StateDir

from tests.dashboard.tables import BYTES, fruit
from tests.ports import free_port

from .conftest import up

pytestmark = [pytest.mark.system, pytest.mark.slow]


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[httpx.Client]:
    """The API of a Roost with two devices, without data and models."""
    state = StateDir.at(tmp_path_factory.mktemp("up") / "state")
    with up(state, "--proplets", 2, "--port", free_port(), "--dashboard-port", 0) as ready:
        strict = {"Prefer": "handling=strict"}
        url = f"{ready['dashboard']}/api/v1/"
        with httpx.Client(base_url=url, timeout=300, headers=strict) as client:
            yield client


def told(answer: httpx.Response) -> Any:
    """What a request that succeeded was answered."""
    assert answer.is_success, answer.text
    return answer.json()


def test_one_request_learns_digits(api: httpx.Client) -> None:
    """Data, model and experiment."""
    ended = told(api.post("samples/digits?wait=240", json={"rounds": 4}))
    assert (ended["state"], ended["model_topic"]) == ("completed", "fl/models/global_model_v4")
    assert told(api.get("models/global_model"))["versions"][3]["evaluation"]["accuracy"] > 0.8


def test_a_table_is_learned(api: httpx.Client) -> None:
    """As the page does."""
    sent = {"content": fruit(120), "headers": BYTES}
    look = told(api.post("tables?file=Fruit.csv", **sent))
    given = told(api.put(f"data/{look['name']}", params={"label": look["label"]}, **sent))
    ended = told(api.post("experiments?wait=240", json={**given["experiment"], "rounds": 3}))
    assert (ended["state"], ended["model_topic"]) == ("completed", "fl/models/fruit_v3")
    assert ended["notes"] == ["fruit predicts kind from colour, weight"]
