"""The audit summary of an analysis, and the explanation of a refusal."""

from types import SimpleNamespace

from roost.protocol.task.privacy_budgets import Budget
from roost.protocol.task.refusals import DATA_REFUSED
from roost.protocol.task.state import TaskStatus
from roost.stats import transport
from roost.stats.options import Options
from roost.stats.policies import Policies

from tests.stats.fleet import DATA, presence


def test_the_audit_summary_keeps_the_options_that_affect_disclosure():
    assert transport.summarize_request("describe", "", Options(DATA)) == "describe"
    noisy = Options(DATA, epsilon=0.5, max_rows=3)
    assert transport.summarize_request("describe", "age", noisy) == (
        "describe age --epsilon 0.5 --max-rows 3"
    )
    summary = transport.summarize_request("glm", "x" * 300, Options(DATA, min_count=1))
    assert (len(summary), summary[-15:]) == (200, "… --min-count 1")


def test_a_refusal_is_explained_by_the_latest_presence(monkeypatch):
    """STAT-061."""
    known = {name: presence(name, {"min_subset": 5}) for name in "abc"}
    policies = Policies.select(known.values(), Options(DATA))
    pending = transport._PendingSum(None, "s", policies, known, "digest")
    pending._tasks["a"] = SimpleNamespace(
        state=TaskStatus.FAILED, reason=DATA_REFUSED.name, message="refused", message_code=None
    )

    def explain():
        return str(pending.explain_failure("describe", {"op": "discover"}, 1))

    assert "Possible causes" in explain()
    assert "changed the policy" in explain()
    assert "--where" not in explain()

    changed = presence("a", {"min_subset": 5}, budgets={DATA: Budget(epsilon=1, delta=1e-5)})
    monkeypatch.setattr(
        transport,
        "decode_received",
        lambda _t, _m, kind: changed if kind is type(changed) else None,
    )
    pending._handle(SimpleNamespace(topic="proplets/a/presence", payload=b"{}"), 1)
    assert "add --epsilon" in explain()
    assert "min_subset" not in explain()
