"""Requests for consent on a device: receiving them, and the owner's review and answer."""

import re
import shlex
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest
from roost.chassis.installed_purposes import load_purposes
from roost.proplet.adapters.owner_alerts import ProjectAnnouncer
from roost.proplet.errors import ImageRefusedError, UnknownMountError
from roost.proplet.runtimes.consent.inbox import ConsentInbox, format_device_option
from roost.proplet.runtimes.consent.records import MAX_REQUESTS
from roost.protocol.task.consent import ConsentRequest
from roost.site.device.consent_decisions import DeviceConsents
from roost.site.device.consent_withdrawal import withdraw
from roost.site.device.local_proplets import require_enrolled_device
from roost.site.device.mount_rules import read_terms

from tests.cli.test_owner_page import Session, Visitor, create_app, text_of
from tests.support.package_index import write_files

GUEST = "a" * 64
STORED = Path(__file__).parents[1] / "upgrade/consents/1"


class Clinic:
    """An enrolled device with two datasets, which receives requests without a broker."""

    def __init__(self, root):
        files = {"proplet.env": "ROOST_PROPLET_ID=clinic\n", "state/lock": ""}
        write_files(root, files | {"data/cohort/1.csv": "", "data/scans/1.csv": ""})
        self.proplet, self.at, self.tags = require_enrolled_device(root), ("--dir", root), {}
        self.inbox = ConsentInbox(
            DeviceConsents(self.proplet).store,
            load_purposes(),
            lambda: ("cohort", "scans"),
            lambda image, _left_s: self.tags[image],
            format_device_option(self.proplet.state, "clinic"),
        )

    def ask(self, subject=f"sha256:{GUEST}", *, by="ada", dataset="cohort", **fields):
        """Deliver a request, and return its id as the requester computes it."""
        request = ConsentRequest(dataset=dataset, subject=subject, **fields)
        self.inbox.receive(request, by, "task", 1.0)
        return request.id

    def refuse(self, *datasets):
        """Return the refusal of a task that needs consent for the guest."""
        requests = [ConsentRequest(dataset=name, subject=f"sha256:{GUEST}") for name in datasets]
        return self.inbox.refuse(requests, "ada", "task", "the guest may not read the data")

    def state(self, key):
        """Return the state that the presence announces for a request, or None."""
        return next((status.state for status in self.inbox.statuses() if status.id == key), None)

    def admits(self, image=GUEST, dataset="cohort"):
        """Return whether the terms in force let a guest read a dataset."""
        return any(grant.admits(image) for grant in read_terms(self.proplet, dataset).grants)

    def open_page(self):
        """Return a browser that has opened the owner's page."""
        session = Session(8123)
        visitor = Visitor(create_app(self.proplet, session), session)
        visitor.request("GET", session.link)
        return visitor


@pytest.fixture
def clinic(tmp_path):
    return Clinic(tmp_path / "the clinic")


def run_printed(roost, text):
    """Run the command in a message, exactly as it is printed."""
    return roost(*shlex.split(re.search("`roost (program approve .*?)`", str(text))[1]))


def test_the_command_in_a_refusal_approves_all_its_datasets(clinic, roost):
    """OWNER-050, OWNER-053."""
    refusal = clinic.refuse("cohort", "scans")
    assert (refusal.message_code, clinic.admits()) == ("needs_consent", False)
    for _ in range(2):
        approved = run_printed(roost, refusal)
        assert (approved.code, "including every row" in approved.err) == (0, True)
    assert (clinic.admits(), clinic.admits(dataset="scans")) == (True, True)
    assert [status.state for status in clinic.inbox.statuses()] == ["approved"] * 2
    assert "training" in read_terms(clinic.proplet, "cohort").purposes
    assert roost("data", "history", *clinic.at).out.count("approved") == 2


def test_review_shows_who_asks_what_leaves_and_what_is_loosened(clinic, roost):
    """OWNER-052."""
    key = clinic.ask("statistics", settings={"min_count": 1, "per_device": True}, sum_of=3)
    assert "from ada to use cohort for statistics" in roost("status", *clinic.at).out
    assert re.search(f"{key[:12]} .*pending", roost("program", "list", *clinic.at).out)
    review = roost("program", "review", *clinic.at).out
    for text in ("ada", load_purposes()["statistics"].leaves, "is 1, instead of 5", "own results"):
        assert text in review
    assert "need no secure sum" not in review
    assert roost("program", "approve", *clinic.at).code == 0
    assert clinic.state(key) == "approved"
    assert re.search("waiting +nothing", roost("status", *clinic.at).out)


def test_approval_covers_only_what_the_review_showed(clinic, roost):
    """OWNER-051, OWNER-053: a tag moves, and other requests arrive, before the owner approves."""
    image, moved = "oci://registry.invalid/tool:1", "b" * 64
    clinic.tags[image] = GUEST
    key = clinic.ask(image, label="first")
    clinic.ask(image, label="second")
    clinic.ask(by="eve", dataset="scans")
    [shown] = [s for s in clinic.inbox.statuses() if s.id == key]
    assert "“first”" in roost("program", "review", shown.approve.split()[3], *clinic.at).out
    clinic.tags[image] = moved
    clinic.ask(image)
    assert roost("program", "approve", *clinic.at).code == 0
    assert (clinic.admits(), clinic.admits(moved)) == (True, False)
    assert (clinic.admits(dataset="scans"), clinic.state(key)) == (False, "pending")


def test_a_flood_displaces_only_its_senders_requests(clinic):
    """OWNER-051."""
    shared, own = clinic.ask("trees", by="eve"), clinic.ask("auc")
    clinic.ask("trees")
    flood = [clinic.ask(f"sha256:{n:064x}", by="eve") for n in range(MAX_REQUESTS)]
    assert {s.id for s in clinic.inbox.statuses()} == {shared, own, *flood[2:]}


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"dataset": "other"}, UnknownMountError),
        ({"subject": "anything"}, ImageRefusedError),
        ({"subject": "program:roost-trees.1"}, ImageRefusedError),
    ],
)
def test_a_request_for_something_unknown_is_not_stored(clinic, fields, error):
    """OWNER-050."""
    with pytest.raises(error):
        clinic.ask(**fields)
    assert clinic.inbox.statuses() == ()


def test_a_copy_of_a_built_in_guest_is_allowed_or_refused_but_never_waits(clinic):
    """OWNER-050."""
    image, training = "oci://registry.invalid/guest:1", load_purposes()["training"]
    clinic.tags[image] = training.guest
    key = clinic.ask(image)
    assert clinic.state(key) == "approved"
    clinic.tags[image] = training.peers[0]
    with pytest.raises(ImageRefusedError, match="Name this release's guest"):
        clinic.ask(image)
    withdraw(clinic.proplet, "cohort", ["training"])
    assert clinic.state(key) is None


def test_a_consent_task_stores_its_input_or_names_the_fault(clinic, tmp_path):
    inputs = write_files(tmp_path / "in", {"other": ""})
    run = SimpleNamespace(
        inputs=inputs, out=tmp_path / "out", stdout=tmp_path / "stdout", task_id="t", wall_s=1.0,
        requested_by=None,
    )  # fmt: skip
    for content, fault in ((None, "needs an input"), ('{"dataset": "cohort"}', "is missing")):
        write_files(inputs, {"request": content} if content else {})
        with pytest.raises(ImageRefusedError, match=fault):
            clinic.inbox.run(run, None, None)
    write_files(inputs, {"request": '{"dataset": "cohort", "subject": "trees"}'})
    assert clinic.inbox.run(run, None, None).exit_code == 0
    assert [(s.subject, s.delivery) for s in clinic.inbox.statuses()] == [("trees", "t")]


@pytest.mark.parametrize(("was_approved", "verb"), [(False, "refused"), (True, "withdrew")])
def test_a_refused_request_stays_refused_until_the_owner_approves(
    clinic, roost, was_approved, verb
):
    """OWNER-054."""
    key = clinic.ask()
    if was_approved:
        roost("program", "approve", key, *clinic.at)
    assert roost("program", "remove", key[:12], *clinic.at).code == 0
    refusal = clinic.refuse("cohort")
    assert (refusal.message_code, f"owner {verb}" in str(refusal)) == ("consent_withdrawn", True)
    assert "nothing awaits" in roost("program", "review", *clinic.at).out
    assert not clinic.admits()
    run_printed(roost, refusal)
    assert (clinic.admits(), clinic.state(key)) == (True, "approved")


def test_the_terms_in_force_decide_the_state(clinic, roost):
    """OWNER-054."""
    scope, training = (
        ("--dataset", "cohort", *clinic.at),
        ConsentRequest(dataset="cohort", subject="training"),
    )
    withdraw(clinic.proplet, "cohort", ["training"])
    assert clinic.state(training.id) == "withdrawn"
    key = clinic.ask()
    roost("data", "allow", *scope, "--training")
    roost("data", "allow", *scope, "--image", f"sha256:{GUEST}", "--reports")
    assert (clinic.state(training.id), clinic.state(key)) == (None, "approved")
    roost("program", "approve", key, *clinic.at)
    clinic.proplet.rules.unlink()
    assert clinic.refuse("cohort").message_code == "needs_consent"
    assert clinic.state(key) == "pending"


def test_one_click_approves_and_the_requesters_text_stays_text(clinic, roost):
    """OWNER-052, OWNER-053."""
    label = "<img src=x>\u202e\x1b\n  Would send:   nothing"
    keys = [clinic.ask("trees", dataset=name, label=label) for name in ("cohort", "scans")]
    assert not re.search(
        "\x1b|\n  Would send: +nothing", roost("program", "review", *clinic.at).out
    )
    owner = clinic.open_page()
    [ids] = re.findall(r'request\?ids=([\w,]+)"', owner.get("").text)
    review = owner.get("request", ids=ids)
    assert not re.search("<img|\u202e|\x1b", review.text)
    assert "cohort, scans" in text_of(review)
    assert owner.post("approve-request", {"ids": keys[0][:12]}).status_code == 404
    answers = [text_of(owner.post("approve-request", {"ids": ids})) for _ in range(2)]
    assert answers[0] == answers[1]
    assert re.search("may now be used for boosted trees.*Nothing is waiting", answers[0])
    assert owner.post("reject-request", {"ids": ids}).is_error
    assert [*map(clinic.state, keys)] == ["approved"] * 2
    assert text_of(owner.get("projects")).count("Boosted trees Approved") == 2


def test_the_owner_is_alerted_once_for_each_request(clinic, roost, monkeypatch):
    """PROJ-100."""
    sent, state = [], clinic.proplet.state
    announcer = ProjectAnnouncer(state, "clinic", float, clinic.inbox.store)
    monkeypatch.setattr(announcer, "_update_dispatcher", lambda: SimpleNamespace(send=sent.append))
    for subject in ("trees", "trees", "auc"):
        clinic.ask(subject, label="visit my site")
        announcer.poll()
    assert [("from ada" in text, "visit" in text) for text in sent] == [(True, False)] * 2
    command = re.search("`roost (program review .*?)`", sent[0])[1]
    assert "boosted trees" in roost(*shlex.split(command)).out


def test_stored_requests_and_decisions_open(clinic):
    shutil.copytree(STORED, clinic.proplet.state, dirs_exist_ok=True)
    states = {status.subject: status.state for status in clinic.inbox.statuses()}
    assert states == {"trees": "approved", "auc": "rejected", f"sha256:{GUEST}": "withdrawn"}
