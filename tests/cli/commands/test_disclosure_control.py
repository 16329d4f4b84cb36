"""The owner's commands: `roost stats allow`, and partners in `roost data`."""

import json
from collections.abc import Callable
from pathlib import Path

import pytest
from roost.chassis.installed_purposes import load_purposes
from roost.proplet.adapters.logs.egress_log import EgressLog, EgressRecord
from roost.proplet.adapters.secure_sum.key_store import SumKeys
from roost.proplet.core.data_grants import DataAccessGrant, read_grants
from roost.site.state_dir import StateDir
from roost.sums.partners import format_partner

from tests.support.cli import CommandResult

Roost = Callable[..., CommandResult]
P1, P2, P3, NEW_P2 = (f"p{n}:{digit * 32}" for n, digit in zip("1232", "abcd", strict=True))
STATISTICS = load_purposes()["statistics"].image
DEFAULTS = {"min_count": 5, "min_subset": 5}


@pytest.fixture
def rules(state: StateDir) -> Path:
    state.mount("p1", "patients").mkdir(parents=True)
    return state.mount_rules("p1")


@pytest.fixture
def run(roost: Roost, state: StateDir, rules: Path) -> Roost:
    del rules
    return lambda *args: roost(*args, "--on", "p1", "--state", state.root)


@pytest.fixture
def allow(run: Roost) -> Roost:
    return lambda *args: run("stats", "allow", "--dataset", "patients", *args)


def grants(rules: Path) -> tuple[DataAccessGrant, ...]:
    return read_grants("rules", rules.read_bytes())


def test_the_defaults_require_sums_and_warn_of_missing_partners(allow: Roost, rules: Path) -> None:
    done = allow()
    [grant] = grants(rules)
    assert (grant.images, grant.topics, grant.sum_of) == ({STATISTICS}, ("stats/#",), 3)
    assert grant.settings == DEFAULTS
    assert "no results for this device alone" in done.out
    assert "without --partner, the operator can isolate" in done.err
    written = rules.read_bytes()
    assert (allow("--json").json[0]["new"], rules.read_bytes()) == (False, written)


def test_repeating_the_command_changes_only_the_given_terms(
    allow: Roost, run: Roost, rules: Path
) -> None:
    allow("--partner", f"{P1}\n{P2},{P3}", "--columns", "age, größe", "--sum-of", 4, "--epsilon", 2)
    rules.write_text(rules.read_text("utf-8") + "# Reviewed in May.\n", "utf-8")
    run("data", "allow", "--dataset", "patients", "--image", "program:x", "--sum-of", 3)
    assert allow("--min-subset", 3, "--per-device", "--partner", NEW_P2).code == 0
    grant, other = grants(rules)
    assert (other.images, grant.images) == ({"program:x"}, {STATISTICS})
    assert (grant.partners, grant.sum_of, grant.budget.epsilon) == ((NEW_P2, P3), 4, 2)
    assert grant.settings == {
        "columns": ["age", "größe"], "min_subset": 3, "min_cell": 5, "per_device": True,
        "min_count": 5,
    }  # fmt: skip
    assert "# Reviewed in May." in rules.read_text("utf-8")
    shown = run("data", "policy").err
    assert "only these columns: age, größe" in shown
    assert "fewer than" not in shown, "noise replaces the thresholds under a budget"
    assert "every secure sum must include p2, p3" in shown
    allow("--reset")
    grant, _ = grants(rules)
    assert (grant.partners, grant.settings, grant.budget.epsilon) == ((), DEFAULTS, 2)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (("--analyses", "glm,anova"), "unknown analysis 'anova'"),
        (("--columns", "age,"), "empty name"),
        (("--partner", "p2"), "must be NAME:FINGERPRINT"),
        (("--partner", P1), "other than this one"),
        (("--partner", ""), "other than this one"),
        (("--partner", f"{P2},{NEW_P2}"), "two different fingerprints"),
    ],
)
def test_invalid_terms_change_nothing(
    allow: Roost, rules: Path, options: tuple[str, ...], message: str
) -> None:
    refused = allow(*options)
    assert (refused.code, rules.exists()) == (2, False)
    assert message in refused.err


def test_owner_is_warned_that_a_budget_disables_thresholds(allow: Roost, run: Roost) -> None:
    """The warning also appears if the budget is set later for another program (STAT-053)."""
    assert "turns off" not in allow("--min-cell", 10).err
    warning = "turns off min_subset and min_cell"
    assert warning in run("data", "allow", "--dataset", "patients", "--epsilon", 2).err
    assert warning in allow("--min-subset", 20).err


def test_an_inline_entry_is_edited_in_place(allow: Roost, rules: Path) -> None:
    text = "allow = [{mount = 'patients', images = [], topics = ['stats/#'], settings = {}}]\n"
    rules.write_text(text)
    assert allow("--min-cell", 7).code == 0
    assert rules.read_text().startswith("allow = [{mount = 'patients',")
    assert "min_cell = 7" in rules.read_text()


def test_a_partner_implies_sums_and_survives_renewal(run: Roost, rules: Path) -> None:
    """SUM-070."""
    command = ("data", "allow", "--dataset", "patients")
    run(
        *command,
        "--image",
        f"sha256:{next(iter(load_purposes()['training'].released))}",
        "--partner",
        P2,
    )
    assert run(*command, "--renew").code == 0
    assert [(grant.sum_of, grant.partners) for grant in grants(rules)] == [(3, (P2,))]
    run(*command, "--partner", NEW_P2)
    assert [grant.partners for grant in grants(rules)] == [(NEW_P2,)] * len(grants(rules))


def test_program_without_partners_gets_a_warning(allow: Roost, run: Roost) -> None:
    """An entry from before the partners were named would otherwise bypass them (SUM-070)."""
    warning = "program:x has no partners"
    command = ("data", "allow", "--dataset", "patients", "--image", "program:x")
    assert warning not in run(*command, "--sum-of", 3).err
    done = allow("--partner", f"{P2},{P3}")
    assert warning in done.err
    assert f"--image program:x --partner {P2},{P3}`" in done.err
    assert warning in run("data", "policy").err
    assert warning not in run(*command, "--partner", f"{P2},{P3}").err
    assert "has no partners" not in run("data", "policy").err


def test_fingerprint_matches_the_signing_key(run: Roost, state: StateDir) -> None:
    """SUM-070."""
    assert "p1 has no key yet" in run("data", "fingerprint").err
    key = SumKeys(state.proplet("p1") / "state/sums").public.sign
    assert run("data", "fingerprint").out.strip() == format_partner("p1", key)


def test_egress_log_shows_requesters_partners_and_refusals(run: Roost, state: StateDir) -> None:
    """SUM-034."""
    folder = state.proplet("p1") / "state"
    folder.mkdir()
    log = EgressLog(folder, lambda: 1e9)
    log.add(EgressRecord("part of a sum", "t", "g", "x", 9, "s", 5, ["p2", "p3"], ["p2"], "alice"))
    log.add(EgressRecord("refusal", "u", "g", "", requested_by="operator", reason="3\x1b[2J rows"))
    summed, refused = run("data", "sent").out.splitlines()
    assert summed.endswith(
        "5 devices (this one, p2, p3 and 2 more); can be unmasked only together with p2; "
        "requested by alice"
    )
    assert refused.endswith("refused: 3 [2J rows; requested by operator (a shared credential)")
    for options, tasks in (((), ["t"]), (("--refusals",), ["t", "u"])):
        lines = run("data", "sent", "--json", *options).out.splitlines()
        assert [json.loads(line)["task"] for line in lines] == tasks


@pytest.mark.parametrize("program", [(), ("--image", "program:x")])
def test_the_owner_is_warned_that_training_ignores_the_allowed_columns(
    allow: Roost, run: Roost, program: tuple[str, ...]
) -> None:
    assert "--leave-out" not in allow("--columns", "age").err
    training = run("data", "allow", "--dataset", "patients", "--partner", P2, *program)
    for done in (training, allow(), run("data", "policy")):
        assert "--leave-out" in done.err
    assert "--leave-out" not in allow("--reset").err


def test_owner_is_warned_that_requesters_do_not_cover_training(allow: Roost, run: Roost) -> None:
    warning = "any user may run"
    assert warning not in allow("--requester", "ada").err
    notes = run("data", "allow", "--dataset", "patients", "--sum-of", 3).err
    assert warning in notes
    assert "`roost data allow --on p1 --dataset patients --requester ada`" in notes
    assert warning not in run("data", "allow", "--dataset", "patients", "--requester", "ada").err
