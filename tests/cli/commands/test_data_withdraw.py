"""Default terms, approvals and `roost data withdraw`, on a device that does not trust its site."""

import shlex

import pytest
from roost.chassis.installed_purposes import load_purposes
from roost.client.errors import UsageError
from roost.proplet.adapters.data.kept_services import KeptService, KeptServices
from roost.proplet.core.effective_terms import TermsKind
from roost.protocol.task.consent import ConsentRequest
from roost.site.device.consent_decisions import DeviceConsents
from roost.site.device.consent_terms import grant_consent, remove_reader
from roost.site.device.local_proplets import require_enrolled_device
from roost.site.device.mount_rules import read_rules, read_terms
from roost.site.device.site_trust import set_site_trust

PURPOSES = load_purposes()
GUEST = "a" * 64
PARTNER = f"b:{'0' * 32}"


@pytest.fixture
def device(tmp_path):
    for folder in ("ward/data/t", "ward/state"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "ward/proplet.env").write_text("ROOST_PROPLET_ID=ward\n")
    return require_enrolled_device(tmp_path / "ward")


@pytest.fixture
def owner(roost, device):
    return lambda command: roost(*shlex.split(command), "--dir", device.data.parent, merge=True)


def summary(device):
    terms = read_terms(device, "t")
    return terms.kind, set(terms.purposes)


def grants_of(device, purpose):
    return [grant for grant in read_terms(device, "t").grants if grant.serves(purpose)]


def approve(device, subject, **fields):
    grant_consent(device, ConsentRequest(dataset="t", subject=subject, **fields))


def test_an_import_names_the_terms_and_every_category_that_can_leave(owner, tmp_path):
    """OWNER-046."""
    rows = [[f"c{n}" for n in range(20)]]
    rows += [
        [f"{'rare' if i == 0 else 'ab'[i % 2]}{'x' * n}" for n in range(20)] for i in range(40)
    ]
    (tmp_path / "t.csv").write_text("\n".join(map(",".join, rows)))
    shown = owner(f"data import {tmp_path / 't.csv'} --dataset wide").out
    [names] = [line for line in shown.splitlines() if "can leave the device" in line]
    assert all(f"'b{'x' * n}' in c{n}" in names for n in range(20))
    assert "rare" not in names
    assert "statistics in a secure sum of at least 3 devices about at least 5 people" in shown
    assert "added" in owner("data history").out
    assert "default" in owner("data list").out


def test_first_own_terms_replace_the_defaults_and_name_only_purposes(owner, device):
    """OWNER-040, OWNER-041."""
    assert "also allowed built-in training" in owner("stats allow --dataset t").out
    assert summary(device) == (TermsKind.OWN, {"statistics"})
    assert "replace the default" not in owner("data allow --dataset t --training").out
    assert summary(device) == (TermsKind.OWN, {"statistics", "training", "auc"})
    assert "sha256" not in device.rules.read_text()


def test_allowing_trees_adds_to_the_default_terms_until_it_is_withdrawn(owner, device):
    """OWNER-042."""
    assert owner("data allow --dataset t --trees").code == 0
    assert summary(device) == (TermsKind.DEFAULT, {"training", "statistics", "trees"})
    assert owner("data withdraw --dataset t trees").code == 0
    assert summary(device) == (TermsKind.DEFAULT, {"training", "statistics"})


def test_an_approval_loosens_only_the_requested_conditions(device):
    """OWNER-042."""
    approve(device, "statistics", sum_of=3, settings={"min_count": 1, "min_subset": 9})
    [grant] = grants_of(device, "statistics")
    assert (grant.sum_of, grant.settings) == (3, {"min_count": 1, "min_subset": 5})
    approve(device, "auc", sum_of=4)
    assert [grant.sum_of for grant in grants_of(device, "auc")] == [None]
    assert summary(device)[0] is TermsKind.DEFAULT
    with pytest.raises(UsageError, match="cannot set analyses"):
        approve(device, "statistics", settings={"analyses": ["trees"]})
    with pytest.raises(UsageError, match="built-in guest"):
        approve(device, f"sha256:{PURPOSES['statistics'].guest}")


@pytest.mark.parametrize(
    ("lowered", "min_cell"), [({}, 5), ({"min_count": 3}, 3), ({"min_count": 1}, None)]
)
def test_approved_results_per_device_have_a_smallest_cell_that_does_not_bind_trees(
    device, lowered, min_cell
):
    """OWNER-042."""
    approve(device, "statistics", sum_of=3, settings={"per_device": True, **lowered})
    approve(device, "trees", sum_of=3)
    [statistics], [trees] = grants_of(device, "statistics"), grants_of(device, "trees")
    assert (statistics.settings.get("min_cell"), "min_cell" in trees.settings) == (min_cell, False)


@pytest.mark.parametrize("subject", [f"sha256:{GUEST}", "training", "trees"])
def test_an_approval_inherits_the_conditions_of_own_terms(owner, device, subject):
    """OWNER-042."""
    owner(f"stats allow --dataset t --sum-of 4 --partner {PARTNER} --requester ada")
    approve(device, subject)
    written = device.rules.read_bytes()
    _, new = read_rules(device.rules)
    assert (new.sum_of, new.partners, new.requesters, new.reports) == (
        4,
        (PARTNER,),
        ("ada",),
        False,
    )
    approve(device, subject)
    assert device.rules.read_bytes() == written


@pytest.mark.parametrize("is_trusting", [False, True])
def test_withdrawing_a_default_purpose_leaves_the_rest_as_own_terms(owner, device, is_trusting):
    """OWNER-043, OWNER-044."""
    set_site_trust(device.state, trusted=is_trusting)
    device.programs[0].write_text('[program.count]\ncommand = ["/bin/true"]\nfolder = "/"\n')
    done = owner("data withdraw --dataset t training --note 'vote 7'")
    assert (done.code, summary(device)) == (0, (TermsKind.OWN, {"statistics"}))
    grants = read_terms(device, "t").grants
    assert [any(g.admits(i) for g in grants) for i in ("program:count", GUEST)] == [True, False]
    assert "training" in {w.subject for w in DeviceConsents(device).decisions().withdrawals}
    assert "vote 7" in owner("data history").out
    assert "training" not in owner("data policy").out.replace("test_withdrawing", "")
    written = device.rules.read_bytes()
    assert (owner("data withdraw --dataset t training").code, device.rules.read_bytes()) == (
        0,
        written,
    )


def test_a_service_that_kept_its_access_is_shown_and_can_be_withdrawn(owner, device):
    """OWNER-043."""
    KeptServices(device.state).adopt(lambda: [KeptService(service="s", dataset="t", image=GUEST)])
    assert GUEST in owner("data policy").out
    owner(f"data withdraw --dataset t sha256:{GUEST}")
    assert summary(device) == (TermsKind.OWN, {"training", "statistics"})
    assert GUEST not in owner("data policy").out


def test_withdrawing_the_last_reader_closes_the_dataset(owner, device):
    """OWNER-043."""
    owner("stats allow --dataset t")
    assert "allow no program" in owner("data withdraw --dataset t statistics").out
    assert summary(device) == (TermsKind.OWN, set())
    owner(f"data allow --dataset t --image sha256:{GUEST} --topic x")
    remove_reader(device, f"sha256:{GUEST}")
    assert summary(device) == (TermsKind.OWN, set())
    assert GUEST not in device.rules.read_text()


def test_trees_keep_the_limits_of_withdrawn_statistics(owner, device):
    """OWNER-045."""
    owner("stats allow --dataset t --columns x,y --min-subset 9")
    owner("data allow --dataset t --trees --training")
    owner("stats allow --dataset t --sum-of 6 --requester ada")
    assert owner("data withdraw --dataset t statistics").code == 0
    owner("data allow --dataset t --trees")
    [trees] = grants_of(device, "trees")
    assert trees.settings == {"analyses": ["trees"], "columns": ["x", "y"], "min_subset": 9}
    assert (trees.sum_of, trees.requesters) == (6, ("ada",))


def test_a_purpose_is_withdrawn_from_an_entry_that_names_a_released_guest(owner, device):
    """OWNER-040, OWNER-043."""
    digest = next(iter(PURPOSES["auc"].released))
    owner(f"data allow --dataset t --image sha256:{digest} --sum-of 4 --requester ada")
    owner("data withdraw --dataset t auc")
    [grant] = read_terms(device, "t").grants
    assert grant.purposes == (("training", PURPOSES["training"].released[digest]),)
    assert (grant.sum_of, grant.requesters) == (4, ("ada",))
    owner("data allow --dataset t --sum-of 5")
    assert summary(device) == (TermsKind.OWN, {"training"})


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--dataset t trianing", "neither a purpose"),
        ("--dataset typo training", "has no dataset 'typo'"),
        ("--dataset t training", "allow any program"),
    ],
)
def test_a_withdrawal_that_would_have_no_effect_is_refused(owner, device, arguments, message):
    """OWNER-043."""
    owner("data allow --dataset t --image any --topic x")
    written = device.rules.read_bytes()
    done = owner(f"data withdraw {arguments}")
    assert (done.code, message in done.out, device.rules.read_bytes()) == (2, True, written)


def test_reset_replaces_a_programs_conditions_and_settings(owner, device):
    allow = "data allow --dataset t --image program:count"
    owner(f"{allow} --partner {PARTNER} --numbers 1")
    owner(f"{allow} --sum-of 3 --setting min_rows=10 --setting unit=kg --reset")
    [entry] = read_rules(device.rules)
    assert (entry.partners, entry.numbers) == ((), None)
    assert entry.settings == {"min_rows": 10, "unit": "kg"}


def test_a_guest_can_be_withdrawn_by_the_abbreviation_that_displays_show(owner, device):
    approve(device, f"sha256:{GUEST}")
    assert owner(f"data withdraw --dataset t sha256:{'b' * 12}").code != 0
    assert owner(f"data withdraw --dataset t sha256:{GUEST[:12]}").code == 0
    assert not any(GUEST in grant.images for grant in read_terms(device, "t").grants)


@pytest.mark.parametrize(("terms", "sum_of"), [("", None), ("--sum-of 4", 4)])
def test_training_that_is_approved_again_gets_only_a_sum_that_the_owner_chose(
    owner, device, terms, sum_of
):
    """Regression: it inherited the default statistics' sum, so the experiment could not resume."""
    approve(device, "trees", sum_of=3)
    assert owner("data withdraw --dataset t training").code == 0
    if terms:
        assert owner(f"stats allow --dataset t {terms}").code == 0
    approve(device, "training")
    assert [grant.sum_of for grant in grants_of(device, "training")] == [sum_of]


@pytest.mark.parametrize("is_approved_again", [False, True])
def test_trust_does_not_undo_a_withdrawal(owner, device, is_approved_again):
    approve(device, f"sha256:{GUEST}")
    assert owner(f"data withdraw --dataset t sha256:{GUEST}").code == 0
    if is_approved_again:
        approve(device, f"sha256:{GUEST}")
    assert ("Trust does not apply to 't'" in owner("device trust").out) is not is_approved_again
    assert any(grant.admits(GUEST) for grant in read_terms(device, "t").grants) is is_approved_again
    assert {"training", "statistics"} <= summary(device)[1]
