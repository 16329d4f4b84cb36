"""The wire form of a request for an owner's consent."""

import pytest
from pydantic import ValidationError
from roost.protocol.task.consent import ConsentRequest
from roost.protocol.task.runtimes import CONSENT_IMAGE, CONSENTS, can_run_image

DIGEST = "a" * 64


def test_id_covers_all_that_an_approval_allows_and_nothing_else():
    """OWNER-051."""
    request = ConsentRequest(dataset="cohort", subject=f"sha256:{DIGEST}")
    same = ConsentRequest(dataset="cohort", subject=f"blob:ada/{DIGEST}", label="x", settings={})
    assert (same.id, same.is_purpose) == (request.id, False)
    changes = {"dataset": "scans", "subject": "trees", "settings": {"min_count": 1}, "sum_of": 3}
    assert (
        len({request.id, *(request.model_copy(update={k: v}).id for k, v in changes.items())}) == 5
    )


@pytest.mark.parametrize(
    "fields",
    [{"subject": "*"}, {"subject": "oci://a b"}, {"settings": {"a": "x" * 3000}}, {"sum_of": 0}],
)
def test_an_invalid_request_is_rejected(fields):
    with pytest.raises(ValidationError):
        ConsentRequest(**{"dataset": "cohort", "subject": "trees", **fields})


def test_only_a_proplet_with_the_capability_receives_requests():
    assert can_run_image(CONSENT_IMAGE, [CONSENTS])
    assert not can_run_image(CONSENT_IMAGE, ["program"], ["roost-consent"])
