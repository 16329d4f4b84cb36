"""`roost data allow --trees` writes terms that the preflight and the guest both accept."""

import json
import re
import shlex
from dataclasses import fields

import pytest
from roost.chassis.installed_purposes import load_purposes
from roost.client_wasm import guest_digest, stats_guest_digest
from roost.proplet.core.mount_rules import MountRules
from roost.proplet.core.terms_announcement import announce_terms
from roost.protocol.round.model_types.tree_terms import find_tree_refusal
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.site.device.mount_rules import read_rules
from roost.stats.options import Options
from roost.stats.policies import Policies

STATISTICS, TRAINING = (f"blob:operator/{d}" for d in (stats_guest_digest(), guest_digest()))
PURPOSES = load_purposes()
RELEASED = next(iter(PURPOSES["trees"].released))
PARTNER = f"b:{'0' * 32}"


@pytest.fixture
def file(state):
    state.mount("a", "t").mkdir(parents=True)
    return state.mount_rules("a")


@pytest.fixture
def owner(roost, state, file):
    return lambda command: roost(*shlex.split(command), "--on", "a", "--state", state.root)


def presence_of(file):
    terms = announce_terms(MountRules(read_rules(file), catalog=PURPOSES), {"t": ["t"]})
    return Presence(
        proplet_id="a", status=PresenceStatus.ONLINE, boot_id="b", mounts=("t",),
        runtimes=("sums", "sums-int32"), **{f.name: getattr(terms, f.name) for f in fields(terms)},
    )  # fmt: skip


def refusal(file, devices="abc", sum_of=3, columns=()):
    return find_tree_refusal(
        presence_of(file), "t", statistics_image=STATISTICS, training_image=TRAINING,
        devices=devices, sum_of=sum_of, columns=columns,
    )  # fmt: skip


def guard_of(file, digest):
    return MountRules(read_rules(file), catalog=PURPOSES).guard(["t"]).admit(digest)


@pytest.mark.parametrize("terms", ["stats allow", "data allow --training", "data allow --sum-of 3"])
def test_other_terms_do_not_cover_trees_until_the_owner_allows_them(owner, file, terms):
    """STAT-096."""
    assert owner(f"{terms} --dataset t").code == 0
    assert presence_of(file).allows_purpose("t", "trees") is False
    command = "data allow --dataset t --trees"
    done = owner(command)
    assert (done.code, refusal(file)) == (0, None)
    assert "what leaves" in done.out
    assert "a pooled cell can hold a single row" in done.out
    assert guard_of(file, stats_guest_digest()).sum_of == 3
    assert guard_of(file, guest_digest()).sum_of == (0 if "--training" in terms else 3)
    for digest in (stats_guest_digest(), guest_digest()):
        guard_of(file, digest).check(["fl/fits/id/total"])
    written = file.read_bytes()
    assert (owner(command).code, file.read_bytes()) == (0, written)


@pytest.mark.parametrize("topic", ["stats/#", "#"], ids=["command", "handwritten"])
def test_the_terms_for_an_earlier_guest_bind_trees(owner, file, topic):
    """STAT-097."""
    file.write_text(
        f'[[allow]]\nmount = "t"\nimages = ["sha256:{RELEASED}"]\ntopics = ["{topic}"]\n'
        f'sum_of = 4\npartners = ["{PARTNER}"]\nrequesters = ["ana"]\n'
        'settings = { columns = ["x"], min_subset = 9 }\n'
    )
    assert owner("data allow --dataset t --trees --training").code == 0
    for digest in (stats_guest_digest(), guest_digest()):
        guard = guard_of(file, digest)
        assert (guard.sum_of, guard.partners) == (4, (PARTNER,))
        assert {grant.requesters for grant in guard.mounts["t"]} - {None} == {("ana",)}
    assert "the column 'y'" in refusal(file, "abcd", 4, ["x", "y"])
    assert refusal(file, "abcd", 4, ["x"]) is None


def test_trees_do_not_change_which_statistics_are_allowed(owner, file):
    def refusing(analysis):
        devices = [presence_of(file).model_copy(update={"proplet_id": name}) for name in "abc"]
        return Policies.select(devices, Options(data="t")).refusing([analysis])

    owner("data allow --dataset t --trees --sum-of 3")
    assert refusing("describe")
    owner("stats allow --dataset t --analyses describe")
    assert (refusing("describe"), refusing("glm"), refusal(file)) == ("", "a, b, c", None)
    shown = owner("data policy")
    assert "histograms for boosted trees" in shown.out + shown.err


@pytest.mark.parametrize(
    ("earlier", "command", "message"),
    [
        ("--min-cell 5", "data allow --trees", "--min-cell 1"),
        ("--epsilon 1", "data allow --trees", "privacy budget"),
        ("--columns x,y", "data allow --trees", "Add --training"),
        ("--requester bob", "data allow --trees --requester carol", "no user is in all"),
        ("", "data allow --trees --reports", "combine --trees only with"),
        ("", "stats allow --analyses trees", "roost data allow --trees"),
    ],
)
def test_a_conflict_changes_nothing(owner, file, earlier, command, message):
    """STAT-097."""
    owner(f"stats allow --dataset t {earlier}")
    written = file.read_bytes()
    done = owner(f"{command} --dataset t")
    assert (done.code, message in done.err, file.read_bytes()) == (2, True, written)


def write_entry(file, digest, more=""):
    file.write_text(
        f'[[allow]]\nmount = "t"\nimages = ["sha256:{digest}"]\ntopics = ["#"]\n{more}\n'
    )


def test_restricted_columns_need_no_option_if_training_is_allowed(owner):
    owner("stats allow --dataset t --columns x,y")
    owner("data allow --dataset t --training")
    assert owner("data allow --dataset t --trees").code == 0


def test_the_note_names_the_command_that_undoes_the_consent(owner, file):
    done = owner("data allow --dataset t --trees --sum-of 3")
    assert owner(re.search("`roost (data withdraw .*?)`", done.err)[1]).code == 0
    assert presence_of(file).purposes_of("t") == {}


def test_an_earlier_training_guest_passes_on_its_terms(owner, file):
    """STAT-097."""
    write_entry(file, list(PURPOSES["training"].released)[-2])
    assert (owner("data allow --dataset t --trees").code, refusal(file)) == (0, None)
    assert guard_of(file, guest_digest()).sum_of == 0


def test_disjoint_requesters_are_refused(owner, file):
    owner("data allow --dataset t --training --requester alice")
    owner("stats allow --dataset t --requester bob")
    written = file.read_bytes()
    assert (owner("data allow --dataset t --trees").code, file.read_bytes()) == (2, written)


def test_trees_retain_their_terms_when_statistics_are_widened(owner, file):
    """STAT-097."""
    owner(f"stats allow --dataset t --requester bob --sum-of 5 --partner {PARTNER}")
    done = owner("data allow --dataset t --trees")
    assert ("at least 5 devices" in done.out, "also bind" in done.err) == (True, False)
    assert "stricter" in owner("stats allow --dataset t --reset").out
    guard = guard_of(file, stats_guest_digest())
    assert (guard.sum_of, guard.partners) == (5, (PARTNER,))
    assert {grant.requesters for grant in guard.mounts["t"]} == {None, ("bob",)}


def test_both_commands_report_terms_that_bind_statistics(owner):
    """STAT-097."""
    owner("data allow --dataset t --training --requester alice")
    owner("stats allow --dataset t")
    limit = "only these users may ask: alice"
    assert f"also bind your statistics: {limit}" in owner("data allow --dataset t --trees").err
    assert f"are stricter: {limit}" in owner("stats allow --dataset t").out


@pytest.mark.parametrize("digest", [stats_guest_digest(), RELEASED])
def test_an_entry_without_settings_still_allows_statistics(owner, file, digest):
    """STAT-097."""
    write_entry(file, digest, "sum_of = 3")
    assert owner("data allow --dataset t --trees").code == 0
    policy = guard_of(file, stats_guest_digest()).environment({}, "a")["ROOST_POLICY"]
    assert json.loads(policy) == [{}, {"analyses": ["trees"]}]
    devices = [presence_of(file).model_copy(update={"proplet_id": name}) for name in "abc"]
    assert not Policies.select(devices, Options(data="t")).refusing(["glm"])
    written = file.read_bytes()
    assert (owner("data allow --dataset t --trees").code, file.read_bytes()) == (0, written)


def test_statistics_replace_a_released_digest_and_leave_the_trees_alone(owner, file):
    """STAT-097, OWNER-041."""
    entry = f'[[allow]]\nmount = "t"\nimages = ["sha256:{RELEASED}"]\n'
    file.write_text(
        f'{entry}topics = ["stats/#"]\nsum_of = 3\nsettings = {{ min_subset = 9 }}\n'
        f'{entry}topics = ["fl/#"]\nsum_of = 4\npartners = ["{PARTNER}"]\n'
        'settings = { analyses = ["trees"] }\n'
    )
    _, trees = read_rules(file)
    assert owner("stats allow --dataset t").code == 0
    statistics, unchanged = read_rules(file)
    assert (statistics.images, unchanged) == ({PURPOSES["statistics"].image}, trees)
    assert statistics.settings == {"min_subset": 9}


def test_statistics_keep_the_terms_of_a_handwritten_entry(owner, file):
    """STAT-097."""
    write_entry(file, RELEASED, "sum_of = 7")
    assert "at least 7 devices" in owner("stats allow --dataset t").out
    assert guard_of(file, stats_guest_digest()).sum_of == 7
    written = file.read_bytes()
    assert (owner("stats allow --dataset t").code, file.read_bytes()) == (0, written)
