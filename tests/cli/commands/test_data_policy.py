"""`roost data allow` and `roost data policy`: the owner's file, lengthened and shown."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest
from roost.chassis.installed_purposes import load_purposes
from roost.client_wasm import guest_digest, guest_path
from roost.proplet.adapters.logs.egress_log import EgressLog, EgressRecord
from roost.proplet.core.data_grants import DataAccessGrant, read_grants
from roost.proplet.core.mount_rules import MountRules
from roost.site.device import mount_rules
from roost.site.device.mount_rules import read_rules
from roost.site.state_dir import StateDir

from tests.conftest import Mosquitto
from tests.support.cli import CommandResult
from tests.support.tutorial import Page

A = "a" * 64
TRAINING = load_purposes()["training"]
RELEASED = [f"sha256:{digest}" for digest in TRAINING.released]
"""The released training guests, oldest first."""
Roost = Callable[..., CommandResult]
MakeBroker = Callable[..., Mosquitto]


@pytest.fixture
def place(state: StateDir) -> Path:
    """The file of p1, which has data in one mount."""
    state.mount("p1", "fruit").mkdir(parents=True)
    return state.mount_rules("p1")


def test_allow_writes_a_valid_grant_and_is_idempotent(
    roost: Roost, state: StateDir, place: Path
) -> None:
    """GUEST-041."""
    args = ["data", "allow", "--on", "p1", "--dataset", "fruit", "--state", state.root]
    image = ["--image", f"blob:operator/{A}", "--topic", "out/+/p1", "--topic", 'say "hi"/#']
    first = roost(*args, *image, "--json")
    assert (first.code, first.json[0]["new"]) == (0, True)
    [grant] = read_grants("m", place.read_bytes())
    assert grant == DataAccessGrant("fruit", frozenset({A}), ("out/+/p1", 'say "hi"/#'))
    written = place.read_bytes()
    assert roost(*args, *image, "--json").json[0]["new"] is False
    assert place.read_bytes() == written
    assert roost(*args, "--topic", "t", "--reports").code == 0
    more = read_grants("m", place.read_bytes())
    purposes = frozenset({TRAINING.image, load_purposes()["auc"].image})
    assert more[1] == DataAccessGrant("fruit", purposes, ("t",), reports=True)


def test_sum_of_restricts_output_to_secure_sums(roost: Roost, state: StateDir, place: Path) -> None:
    """A rule for arbitrary programs on the same mount is rejected (SUM-030)."""
    args = ["data", "allow", "--on", "p1", "--dataset", "fruit", "--state", state.root]
    only = "leaves the device only in a secure sum of at least 5 devices"
    done = roost(*args, "--image", "program:count", "--sum-of", 5, "--numbers", 1)
    assert only in done.out
    [grant] = read_grants("m", place.read_bytes())
    assert grant == DataAccessGrant(
        "fruit", frozenset({"program:count"}), ("#",), sum_of=5, numbers=1
    )
    assert "over the network" not in done.err
    counts = ["program", "allow", "count", "--network", "--state", state.root, "--", "echo", 1]
    assert roost(*counts).code == 0
    again = roost(*args, "--image", "program:count", "--sum-of", 5, "--numbers", 1)
    assert "count can send the data it reads" in again.err
    shown = roost("data", "policy", "--state", state.root)
    assert f"'fruit' of p1: program output {only}" in shown.out + shown.err
    refused = roost(*args, "--image", "any", "--topic", "out")
    assert refused.code == 2
    assert "from arbitrary programs" in refused.err
    assert read_grants("m", place.read_bytes()) == (grant,)


def test_unrestricted_rule_on_a_sum_only_mount_warns_with_a_fix(
    roost: Roost, state: StateDir, place: Path
) -> None:
    """SUM-030."""
    at = ["--state", state.root]
    args = ["data", "allow", "--on", "p1", "--dataset", "fruit", *at]
    for topic in ("a", "b"):
        five = ("--image", "program:count", "--sum-of", 5, "--topic", topic)
        assert "not restricted to secure sums" not in roost(*args, *five).err
    shown = roost("data", "policy", *at)
    assert "sum_of" in shown.out
    assert "totals alone: a" in shown.out
    assert shown.err.count("'fruit' of p1") == 1
    opened = roost(*args, "--image", "program:leak", "--topic", "out/#", "--reports")
    warned = (
        "program:leak is not restricted to secure sums: what it reads from 'fruit' can leave p1"
    )
    assert warned in opened.err
    shown = roost("data", "policy", *at)
    assert warned in shown.err
    assert "program output" not in shown.err
    assert "program:count" in shown.err
    fix = re.search("`roost (data allow .*)`", opened.err)
    assert fix is not None
    closed = roost(*shlex.split(fix[1]), *at)
    assert (closed.code, "not restricted to secure sums" in closed.err) == (0, False)
    assert "program output leaves the device only" in roost("data", "policy", *at).err


def test_sum_only_rule_warns_about_an_existing_unrestricted_program(
    roost: Roost, state: StateDir, place: Path
) -> None:
    """SUM-030."""
    args = ["data", "allow", "--file", place, "--dataset", "fruit", "--state", state.root]
    assert (
        "restricted to secure sums"
        not in roost(*args, "--image", "program:leak", "--topic", "out").err
    )
    told = roost(*args, "--image", "program:count", "--sum-of", 5).err
    assert "program:leak is not restricted to secure sums" in told


def test_allow_preserves_comments_order_and_file_mode(
    roost: Roost, state: StateDir, place: Path
) -> None:
    place.write_text("# mine, all mine\n[[allow]]\nmount = 'x'\nimages = []\ntopics = []")
    place.chmod(0o640)
    args = ["data", "allow", "--on", "p1", "--dataset", "fruit", "--state", state.root]
    assert roost(*args, "--image", guest_path(), "--image", "any").code == 0
    text = place.read_text()
    assert text.startswith("# mine, all mine\n[[allow]]\nmount = 'x'\n")
    assert place.stat().st_mode & 0o777 == 0o640
    assert read_grants("m", text.encode())[1].images == {guest_digest(), "*"}
    files = {path.name for path in place.parent.iterdir() if path.is_file()}
    assert files == {"mounts.toml", ".decisions.jsonl"}


def test_policy_shows_open_and_guarded_mounts(roost: Roost, state: StateDir, place: Path) -> None:
    assert "no local proplet has data" in roost("data", "policy", "--state", "none").out
    rows = roost("data", "policy", "--json", "--state", state.root).json
    assert rows == [
        {"proplet": "p1", "mount": "fruit", "images": "any", "topics": "any", "reports": True,
         "guarded": False, "terms": "trusted", "readers": "any"}
    ]  # fmt: skip
    place.write_text(
        f"[[allow]]\nmount = 'loft'\nimages = []\ntopics = []\n"
        f"[[allow]]\nmount = 'fruit'\nimages = ['sha256:{A}', '*']\ntopics = ['a', 'b/#']\n"
    )
    text = roost("data", "policy", "--file", place).out
    assert f"any, sha256:{A}" in text
    assert "a, b/#" in text
    rows = roost("data", "policy", "--on", "p1", "--json", "--state", state.root).json
    assert [(row["mount"], row["images"], row["guarded"]) for row in rows] == [
        ("fruit", f"any, sha256:{A}", True), ("loft", "none", True)
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("args", "said"),
    [
        (["--dataset", "fruit"], "exactly one of --dir"),
        (["--dataset", "fruit", "--on", "p1", "--file", "f"], "--on and --file"),
        (["--dataset", "../fruit", "--on", "p1"], "invalid dataset id"),
        (["--dataset", "fruit", "--on", "a/b"], "invalid proplet id"),
        (["--dataset", "fruit", "--on", "p1", "--topic", "a/#/b"], "is not an MQTT filter"),
        (["--dataset", "m", "--on", "p1", "--image", "oci://x/y:1"], "oci://x/y:1 can change"),
        (["--dataset", "m", "--on", "p1", "--image", "no.wasm"], "cannot read no.wasm"),
    ],
)
def test_invalid_allow_options_fail_and_write_nothing(
    roost: Roost, state: StateDir, place: Path, args: list[str], said: str
) -> None:
    """GUEST-041, GUEST-042."""
    answer = roost("data", "allow", *args, "--state", state.root)
    assert answer.code == 2
    assert said in answer.err
    assert not place.exists()


def test_non_utf8_topic_filter_is_rejected(roost: Roost, state: StateDir, place: Path) -> None:
    """GUEST-041."""
    args = ["data", "allow", "--on", "p1", "--dataset", "fruit", "--state", state.root]
    answer = roost(*args, "--topic", os.fsdecode(b"out/\xff"))
    assert (answer.code, "is not valid UTF-8" in answer.err) == (2, True), answer
    assert not place.exists()


def test_invalid_rules_file_is_reported_with_its_line_and_left_unchanged(
    roost: Roost, state: StateDir, place: Path
) -> None:
    """GUEST-041."""
    place.write_text("[[allow]]\nmount = 7\n")
    for args in (["allow", "--dataset", "fruit"], ["policy"]):
        answer = roost("data", *args, "--on", "p1", "--state", state.root)
        assert answer.code == 2
        assert f"{place}:2: 'mount' is not a dataset name; fix the file by hand" in answer.err
    assert place.read_text() == "[[allow]]\nmount = 7\n"


def test_doctor_suggests_renew_if_only_an_older_training_guest_is_allowed(
    roost: Roost,
    state: StateDir,
    place: Path,
    make_broker: MakeBroker,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("ROOST_MDNS", "off")
    url = make_broker().url
    released = RELEASED[0]
    at = ["--state", state.root]
    allow = ["data", "allow", *at, "--on", "p1", "--dataset", "fruit"]
    assert roost(*allow, "--image", released, "--topic", "out/+/p1").code == 0

    def found() -> list[str]:
        told = roost("doctor", "--json", *at, "--broker", url).json
        return [each["found"] for each in told if each["what"] == "data of p1"]

    [said] = found()
    fix = "roost data allow --on p1 --dataset fruit --renew"
    assert f"`{fix}`" in said
    assert roost(*shlex.split(fix)[1:], *at).code == 0
    assert found() == []
    assert [grant.images for grant in read_rules(place)] == [{TRAINING.image}]


@pytest.mark.parametrize(
    "terms", [("--topic", "a/#", "--reports"), ("--sum-of", 5, "--numbers", 7), ("--epsilon", 2)]
)
def test_renewing_keeps_the_owners_terms(roost, state, place, terms):
    """The new guest gets exactly the earlier guest's terms, not another program's."""
    allow = ["data", "allow", "--state", state.root, "--on", "p1", "--dataset", "fruit"]
    assert roost(*allow, "--image", "program:other", "--topic", "other/#").code == 0
    refused = roost(*allow, "--renew")
    assert (refused.code, "nothing to renew" in refused.err) == (2, True)
    assert roost(*allow, "--image", RELEASED[0], *terms).code == 0
    assert roost(*allow, "--renew", *terms).code == 2
    assert "may now" in roost(*allow, "--renew", "--image", f"sha256:{A}").out
    assert "could already" in roost(*allow, "--renew", "--image", f"sha256:{A}").out
    _, earlier, renewed = read_grants("m", place.read_bytes())
    assert renewed == replace(earlier, images=frozenset({A}))
    assert "copying samples into its update" in roost(*allow, "--renew").err
    assert read_rules(place)[1] == replace(earlier, images=frozenset({TRAINING.image}))


def test_data_sent_lists_egress_records_sums_and_log_gaps(roost: Roost, state: StateDir) -> None:
    """SUM-034."""
    ask = ["data", "sent", "--state", state.root]
    folder = state.proplet("p1") / "state"
    folder.mkdir(parents=True)
    assert "nothing has left p1" in roost(*ask).out
    for at, boot, what in (
        (1e9, "before", EgressRecord("output", "t1", "program:disk", "out/t1", 12)),
        (
            2e9,
            "now",
            EgressRecord("part of a sum", "t2", f"{A}", "tasks/sums/s/parts/p1", 900, "s", 5),
        ),
    ):
        EgressLog(folder, lambda at=at: at, lambda boot=boot: boot).add(what)
    first, gap, second, _ = roost(*ask).out.splitlines()
    assert "p1 t1 of program:disk: output, 12 bytes, to out/t1; requester not identified" in first
    assert "lost power" in gap
    assert f" t2 of {A[:12]}…: part of a sum, 900 bytes" in second
    assert "parts/p1; masked for a sum planned with 5 devices; requester" in second
    found = roost(*ask, "--on", "p1", "--since", "2020-01-01 00:00", "--json").json
    assert [each["sum"] for each in found if "sum" in each] == ["s"]
    assert "t1" not in {each.get("task") for each in found}


def test_a_rule_without_topics_prints_the_command_that_permits_training(
    roost: Roost, state: StateDir, place: Path
) -> None:
    """The rule alone makes the device refuse every round."""
    allow = ["data", "allow", "--on", "p1", "--dataset", "fruit", "--state", state.root]
    [command] = re.findall(r"`roost (.*--training)`", roost(*allow).err)
    assert roost(*shlex.split(command), "--state", state.root).code == 0
    guard = (
        MountRules(read_grants("m", place.read_bytes()), catalog=load_purposes())
        .guard(["fruit"])
        .admit(guest_digest())
    )
    guard.check(["fl/rounds/r1/updates/p1", "fl/tables/t1/p1", f"blobs/p1/{A}/0"])
    guard.check(["fl/rounds/r1/total", "outputs/sum-server/table-1"])
    assert "--training" not in roost(*allow).err


@pytest.mark.parametrize("reports", [False, True])
def test_a_program_that_can_send_nothing_gets_a_warning(
    roost: Roost, place: Path, reports: bool
) -> None:
    """A program that only prints needs no topic."""
    allow = ["data", "allow", "--file", place, "--dataset", "fruit", "--image", "program:count"]
    result = roost(*allow, *(["--reports"] if reports else []))
    assert ("--topic" in result.err) is not reports


@pytest.mark.parametrize(
    "layout",
    [
        "\ufeff# ours\r\n[[allow]]\r\nmount = 'other'\r\nimages = []\r\ntopics = []",
        "allow = [ # ours\n  {mount = 'other', images = [], topics = []},\n]\n",
    ],
    ids=["notepad", "inline"],
)
def test_owners_guide_runs_as_printed(roost: Roost, tmp_path: Path, layout: str) -> None:
    device, rules = tmp_path / "ward", tmp_path / "ward/data/mounts.toml"
    rules.parent.mkdir(parents=True)
    rules.write_bytes(layout.encode())
    (device / "state").mkdir()
    (device / "proplet.env").write_text("ROOST_PROPLET_ID=ward\n")
    page = Page("../guides/privacy/data-owners.md")
    blocks = page.commands

    def run(commands: str) -> str:
        lines = commands.splitlines()
        results = [roost(*line.split()[1:], "--dir", device, merge=True) for line in lines]
        assert not any(result.code for result in results), results
        return "".join(result.out for result in results)

    for user in ("ada", "ben"):
        terms = run(blocks["terms"].replace("ada", user))
        if user == "ada":
            page.check("terms", terms)
        run(blocks["audit"].replace("ada", user))
        assert [(grant.topics[:1], grant.requesters) for grant in read_rules(rules)] == [
            ((), None), (("stats/#",), (user,)), (("fl/#",), (user,)),
        ]  # fmt: skip
    page.check("trees", run(blocks["trees"]))
    _, statistics, _, trees = read_rules(rules)
    assert (trees.settings, trees.requesters) == ({"analyses": ["trees"]}, ("ben",))
    assert statistics.requesters == ("ben",)
    assert "# ours" in rules.read_text()
    assert "no device is enrolled" in roost("data", "policy", "--dir", "typo").err
    (device / "data/cohort").mkdir()
    steps = ("withdraw", "remove a dataset", "decision history")
    for line in "".join(blocks[step] for step in steps).splitlines():
        assert roost(*shlex.split(line)[1:], "--dir", device).code == 0
    assert "the study has ended" in Path("record.csv").read_text("utf-8")


@pytest.mark.parametrize("is_widened", [False, True])
def test_renewing_copies_the_newest_terms_in_one_write(roost, state, place, is_widened):
    """An older guest's topics and reports do not return, but its limits still bind."""
    allow = ["data", "allow", "--state", state.root, "--on", "p1", "--dataset", "fruit"]
    older, newer, *_ = RELEASED
    wide, narrow = (newer, older) if is_widened else (older, newer)
    roost(*allow, "--image", wide, "--topic", "fl/#", "--topic", "lab/#", "--reports")
    roost(*allow, "--image", narrow, "--topic", "fl/#", "--requester", "ana")
    with patch.object(mount_rules, "write_atomic", wraps=mount_rules.write_atomic) as write:
        assert (roost(*allow, "--renew").code, write.call_count) == (0, 1)
    renewed = [grant for grant in read_rules(place) if TRAINING.image in grant.images]
    assert any("lab/#" in grant.topics for grant in renewed) == is_widened
    assert any(grant.reports for grant in renewed) == is_widened
    assert ("ana",) in {grant.requesters for grant in renewed}
