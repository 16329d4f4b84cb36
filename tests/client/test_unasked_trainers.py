"""A survey may shrink a model's scales only if it asked every trainer (TABLE-081)."""

from types import SimpleNamespace

import pytest
from roost.client.requests.partial_request import PartialRequest
from roost.client.tabular import model_extension
from roost.protocol.round.messages import Among

FLEET = [
    SimpleNamespace(proplet_id=name, mounts=mounts, labels={"site": site})
    for name, mounts, site in [("a", ("t",), "north"), ("b", ("t",), "south"), ("c", (), "north")]
]


@pytest.mark.parametrize(
    ("fields", "is_lacking"),
    [
        ({}, True),
        ({"test_on": "b"}, False),
        ({"participants": ("a",)}, False),
        ({"participants": ("a", "b")}, True),
        ({"participants": ("a",), "selector": Among(labels={"site": "north"})}, False),
        ({"participants": ("a",), "selector": Among()}, True),
    ],
)
def test_an_offline_device_counts_if_the_request_may_select_it(monkeypatch, fields, is_lacking):
    monkeypatch.setattr(model_extension, "list_labeled_presences", lambda _wire: FLEET)
    request, context = PartialRequest().replace(**fields), SimpleNamespace(wire=None)
    draft = SimpleNamespace(request=request, participants=request.participants, context=context)
    assert model_extension._lacks_holders(draft, "t", ["a"]) == is_lacking
