"""The owner's page, without a browser: who may use it, what it shows, and what it changes."""

import asyncio
import csv
import html
import io
import json
import re
import shlex
import signal
import socket
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from zipfile import ZipFile

import httpx
import pytest
from roost.chassis.installed_purposes import load_purposes
from roost.cli.owner_page import model_files
from roost.cli.owner_page.access import MAX_BODY_BYTES, Session
from roost.cli.owner_page.views import create_app
from roost.client.errors import NoBroker, RoostError
from roost.client.models import create_model
from roost.client_wasm import guest_digest
from roost.modeling.onnx_export import export_model
from roost.proplet.adapters.logs.egress_log import EgressLog, EgressRecord
from roost.protocol.round.formats.model import encode_model, parse_model
from roost.protocol.round.messages import ModelIndex, ModelLine, ModelVersion
from roost.site.device import device_models, project_decisions, start_advice
from roost.site.device.local_proplets import find_local_proplets, require_enrolled_device
from roost.site.device.mount_rules import add_grant, read_rules
from roost.site.state_dir import StateDir

from tests.projects.conftest import device, index  # noqa: F401 - fixtures
from tests.support.enrolled_devices import command
from tests.support.package_index import write_files
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S

PORT = 8123
ORIGIN = f"http://127.0.0.1:{PORT}"
SANDBOX_PROBLEM = "roost.site.device.allowed_programs.sandbox_unavailable_reason"
SECTIONS = ("", "datasets", "projects", "history", "export")


class Visitor:
    """A browser with its own cookies, which sends requests to the page in this process."""

    def __init__(self, app, session):
        self.app, self.session, self.cookies = app, session, httpx.Cookies()

    def request(self, method, url, **options):
        """Send a request, and follow its redirects."""

        async def send():
            transport = httpx.ASGITransport(self.app)
            async with httpx.AsyncClient(
                transport=transport, cookies=self.cookies.jar, follow_redirects=True
            ) as client:
                return await client.request(method, url, **options)

        return asyncio.run(send())

    def get(self, path, **fields):
        """Follow a link of the page."""
        return self.request("GET", f"{ORIGIN}{self.session.root}/{path}", params=fields)

    def post(self, path, fields, headers=(("Origin", ORIGIN),)):
        """Submit a form of the page."""
        url = f"{ORIGIN}{self.session.root}/{path}"
        return self.request("POST", url, data=fields, headers=headers)

    def review(self, digest):
        """Open a review, and return the hidden fields of its form."""
        page = self.get("review", digest=digest).text
        return dict(re.findall(r'type="hidden" name="(\w+)" value="(.*?)"', page))


def text_of(response):
    """Return what a person reads on a page."""
    body = response.text.partition("<main")[2].partition(">")[2]
    return " ".join(html.unescape(re.sub(r"<[^>]*>", "", body)).split())


@pytest.fixture
def stranger(device, tmp_path, monkeypatch):  # noqa: F811
    """A browser that has not opened the link."""
    monkeypatch.chdir(tmp_path)
    (proplet,) = find_local_proplets(StateDir.at(tmp_path / "none"))
    session = Session(PORT)
    return Visitor(create_app(proplet, session), session)


@pytest.fixture
def owner(stranger):
    """The browser that opened the link."""
    visitor = Visitor(stranger.app, stranger.session)
    assert visitor.request("GET", visitor.session.link).status_code == 200
    return visitor


@pytest.fixture
def clinic(device):  # noqa: F811
    return device


def test_nothing_is_shown_or_changed_without_the_token(owner, stranger, clinic):
    """OWNER-030."""
    digest = clinic.send({})
    form, [cookie] = owner.review(digest), owner.cookies
    for value in (None, "", "0" * 64):
        if value is not None:
            stranger.cookies.set(cookie, value)
        for response in (*map(stranger.get, SECTIONS), stranger.post("approve", form)):
            assert response.status_code == 403
            assert not re.search(f"clinic|{owner.session.root}", response.text)
    assert clinic.state(digest) == "pending"
    assert [owner.get(path).status_code for path in SECTIONS] == [200] * len(SECTIONS)


def test_link_works_once_and_a_wrong_code_does_not_use_it(stranger):
    link, second = stranger.session.link, Visitor(stranger.app, stranger.session)
    for wrong in (link[:-1], f"{link}é", link.partition("=")[0]):
        assert stranger.request("GET", wrong).status_code == 403
    assert stranger.request("GET", link).status_code == 200
    assert "The link works once" in text_of(second.request("GET", link))
    assert "Waiting for your decision" in text_of(stranger.request("GET", link))


def test_cookie_is_hidden_from_scripts_pages_and_other_local_servers(stranger):
    cookie = stranger.request("GET", stranger.session.link).headers["set-cookie"]
    assert cookie.split("; ")[1:] == [
        "HttpOnly",
        f"Path={stranger.session.root}/",
        "SameSite=strict",
    ]
    [token] = stranger.cookies.values()
    assert token not in stranger.session.link + stranger.get("").text


@pytest.mark.parametrize("host", [f"rebound.example:{PORT}", "127.0.0.1:1", "127.0.0.1"])
def test_another_host_is_refused(owner, host):
    response = owner.request("GET", owner.session.link, headers={"Host": host})
    assert response.status_code == 421


def test_forms_of_other_origins_are_refused(owner, clinic):
    """OWNER-031."""
    digest = clinic.send({})
    form = owner.review(digest)
    for origin in (None, "null", "http://127.0.0.1:1", f"{ORIGIN}0", "https://site.example"):
        assert owner.post("approve", form, {"Origin": origin} if origin else {}).status_code == 403
    assert owner.get("approve", **form).status_code == 404
    assert owner.post("approve", {**form, "note": "x" * MAX_BODY_BYTES}).status_code == 413
    assert clinic.state(digest) == "pending"


def test_every_response_forbids_frames_scripts_and_caches(owner, stranger):
    for response in (owner.get(""), owner.get("export"), owner.get("other"), stranger.get("")):
        policy = response.headers["content-security-policy"]
        assert policy.startswith("default-src 'none'; style-src 'sha256-")
        assert "frame-ancestors 'none'" in policy
        assert response.headers["cache-control"] == "no-store"
        assert response.headers["referrer-policy"] == "same-origin"


def test_code_names_and_notes_are_shown_as_text(owner, clinic):
    """OWNER-032."""
    markup = '<img src=x onerror="alert(1)">'
    manifest = f"tool.roost.args = ['{markup}']"
    digest = clinic.send({"main.py": f"# {markup}\u202e\x1b\n=== a\n", "pyproject.toml": manifest})
    review = owner.get("review", digest=digest)
    owner.post("reject", {"digest": digest, "note": f"{markup}\u202e\x1b"})
    for page in (review, owner.get("history"), owner.get("removal", dataset=markup)):
        assert not re.search("<img|\u202e|\x1b", page.text)
    for page in (review, owner.get("history")):
        assert f"{markup}<U+202E><U+001B>" in text_of(page)
    assert '<div class="added">+=== a</div>' in review.text


def test_review_shows_all_that_the_command_shows_and_names_what_it_omits(owner, clinic, roost):
    owner.post("approve", owner.review(clinic.send({"same.py": "unchanged\n"})))
    digest = clinic.send({"main.py": "".join(f"step({n})\n" for n in range(500))})
    changes = text_of(owner.get("review", digest=digest))
    assert "Only the changes since the approved version study" in changes
    assert "unchanged" not in changes
    whole = text_of(owner.get("review", digest=digest, full="yes")).lower()
    for line in roost("program", "review", "--full").out.splitlines()[1:]:
        assert re.sub(r"^=== |: +", "", line.strip(), count=1).lower() in whole


def test_owner_approves_withdraws_and_exports_the_decisions(owner, clinic):
    digest = clinic.send({})
    assert "Sent by ada" in text_of(owner.get(""))
    approved = owner.post("approve", {**owner.review(digest), "note": "Ethics vote 12/4"})
    assert f"Approved study {digest[:12]}" in text_of(approved)
    assert clinic.state(digest) == "ready"
    assert "Nothing is waiting" in text_of(owner.get(""))
    assert "running tasks will stop" in text_of(owner.get("withdrawal", digest=digest))
    assert "Withdrew the approval" in text_of(owner.post("reject", {"digest": digest}))
    assert clinic.state(digest) == "rejected"
    assert re.search("Withdrawn project study.*Ethics vote 12/4", text_of(owner.get("history")))
    rows = list(csv.DictReader(io.StringIO(owner.get("export").content.decode("utf-8-sig"))))
    assert [(row["action"], row["note"]) for row in rows] == [
        ("approved", "Ethics vote 12/4"),
        ("withdrawn", ""),
    ]
    assert json.loads(owner.get("export", format="json").text.splitlines()[0]) == rows[0]


def test_approval_covers_only_the_version_on_the_screen(owner, clinic):
    """PROJ-012."""
    shown = clinic.send({})
    form, later = owner.review(shown), clinic.send({"main.py": "print(2)\n"})
    for digest in (later, shown[:12], "0" * 64, ""):
        assert "Nothing was approved" in text_of(owner.post("approve", {**form, "digest": digest}))
    assert "Waiting for you" in text_of(owner.post("approve", form))
    assert (clinic.state(shown), clinic.state(later)) == ("ready", "pending")


@pytest.mark.system
def test_nothing_is_approved_if_the_plan_changed(owner, clinic, index, roost):  # noqa: F811
    """OWNER-015."""
    index.add("alpha", tag="cp313-cp313-win_amd64")
    digest = clinic.send({"requirements.txt": "alpha"})
    index.add("alpha", "2.0")
    stale = owner.review(digest)
    index.add("alpha", "3.0")
    assert "alpha==3.0" in roost("program", "review", "--index", index.url + "/").out
    refusal = text_of(owner.post("approve", stale))
    assert "Nothing was approved" in refusal
    assert "its packages are not those that the review showed" in refusal
    assert clinic.state(digest) == "pending"
    owner.post("approve", owner.review(digest))
    assert clinic.state(digest) == "ready"


def test_update_gets_the_earlier_terms_with_its_approval(owner, clinic, roost):
    """OWNER-016: the default terms need no entry, and a withdrawal removes the entry."""
    first = clinic.send(READS_SCANS)
    assert "It can run" in text_of(owner.post("approve", owner.review(first)))
    assert not terms_of(clinic, first)
    roost("data", "allow", *SCANS, "--image", f"sha256:{first}", "--sum-of", 4)
    update = clinic.send({"main.py": ""})
    review = text_of(owner.get("review", digest=update))
    for text in ("has no dataset scans", f"on the same terms as study {first[:12]}"):
        assert text in review
    form = owner.review(update)
    for _ in range(2):
        assert f"Approved study {update[:12]}" in text_of(owner.post("approve", form))
    assert terms_of(clinic, update) == terms_of(clinic, first)
    owner.post("reject", form)
    assert update[:12] not in text_of(owner.get("datasets"))


SCANS = ("--on", "clinic", "--dataset", "scans")
READS_SCANS = {"pyproject.toml": "tool.roost.datasets = ['scans']"}


def terms_of(clinic, digest):
    """Return the conditions of the entries that name a program or its purpose."""
    (proplet,) = find_local_proplets(StateDir.at(clinic.root / "none"))
    names = {digest, *(purpose.image for purpose in load_purposes().served_by(digest))}
    return {replace(g, images=frozenset()) for g in read_rules(proplet.rules) if names & g.images}


def follow_advice(roost, text):
    """Run the command that a text prints for a project that the terms block."""
    advice = re.search("do not let this version.*?`roost (.*?)`", text)[1]
    assert roost(*shlex.split(advice)).code == 0


@pytest.mark.parametrize("approves_first", [False, True])
def test_approval_gives_a_project_the_training_terms(owner, clinic, roost, approves_first):
    """OWNER-016, OWNER-017."""
    digest, action = clinic.send(READS_SCANS), "grant" if approves_first else "approve"
    if approves_first:
        owner.post("approve", owner.review(digest))
    roost("data", "allow", *SCANS, "--training", "--sum-of", 4, "--requester", "ada")
    assert ("Approved, waiting for terms" in text_of(owner.get(""))) == approves_first
    stale = owner.review(digest)
    roost("data", "allow", *SCANS, "--epsilon", 3)
    assert "changed since the review" in text_of(owner.post(action, stale))
    assert not terms_of(clinic, digest)
    review = owner.get("review", digest=digest)
    assert f'/{action}"' in review.text
    for text in ("may ask: ada", "at least 4 devices", "only if it trains with differential"):
        assert text in text_of(review)
    done = owner.post(action, owner.review(digest))
    assert "It can run" in text_of(done)
    assert terms_of(clinic, digest) == terms_of(clinic, guest_digest())
    assert clinic.state(digest) == "ready"
    assert "Nothing is waiting" in text_of(owner.get(""))


def test_command_gives_a_project_the_terms_of_its_review(clinic, roost):
    """OWNER-016."""
    roost("data", "allow", *SCANS, "--training", "--requester", "ada")
    digest = clinic.send(READS_SCANS)
    assert "'scans' on clinic, on the same terms as built-in" in roost("program", "review").err
    roost("program", "approve", digest, "--same-data-policy")
    assert not terms_of(clinic, digest), "a released script must not open the dataset"
    roost("program", "approve")
    assert terms_of(clinic, digest) == terms_of(clinic, guest_digest())


def test_flag_opens_no_new_dataset_to_an_update_but_the_advice_does(clinic, roost):
    """OWNER-016, OWNER-017."""
    roost("data", "allow", *SCANS, "--training")
    roost("program", "approve", clinic.send({}))
    update = clinic.send(READS_SCANS)
    roost("program", "approve", update, "--same-data-policy")
    assert not terms_of(clinic, update)
    assert "blocked by the terms of scans" in roost("program", "list").out
    follow_advice(roost, roost("status", "--on", "clinic").out)
    assert terms_of(clinic, update) == terms_of(clinic, guest_digest())
    assert re.search("waiting +nothing", roost("status", "--on", "clinic").out)


def test_advice_without_training_terms_keeps_the_other_limits(clinic, roost):
    """OWNER-017: an entry without topics also blocks a project."""
    roost("stats", "allow", *SCANS, "--requester", "ada")
    digest = clinic.send(READS_SCANS)
    roost("program", "approve", digest, "--training-terms")
    assert not terms_of(clinic, digest)
    roost("data", "allow", *SCANS, "--image", f"sha256:{digest}")
    follow_advice(roost, roost("status", "--on", "clinic").out)
    (entry,) = [entry for entry in terms_of(clinic, digest) if entry.topics]
    assert (entry.sum_of, entry.requesters, "#" in entry.topics) == (3, ("ada",), True)


def test_an_old_guests_looser_terms_do_not_replace_the_stricter_ones(clinic, roost):
    """OWNER-016."""
    loose, *_, strict = load_purposes()["training"].released
    (proplet,) = find_local_proplets(StateDir.at(clinic.root / "none"))
    add_grant(proplet.rules, "scans", [f"sha256:{loose}"], ["fl/#", "lab/#"], reports=True)
    add_grant(proplet.rules, "scans", [f"sha256:{strict}"], ["fl/#"], reports=False, sum_of=5)
    digest = clinic.send(READS_SCANS)
    roost("program", "approve", digest, "--training-terms")
    terms = terms_of(clinic, digest)
    assert 5 in {entry.sum_of for entry in terms}
    assert {(entry.topics, entry.reports) for entry in terms} == {(("fl/#",), False)}


def test_advice_admits_nobody_by_default_if_the_terms_admit_nobody(clinic, roost):
    """OWNER-017."""
    (proplet,) = find_local_proplets(StateDir.at(clinic.root / "none"))
    add_grant(proplet.rules, "scans", [f"sha256:{'a' * 64}"], [], reports=True, requesters=())
    clinic.send(READS_SCANS)
    assert "--requester '<USER>'" in roost("program", "review").err


def test_record_names_the_senders_and_describes_the_terms(owner, clinic, roost):
    """OWNER-014."""
    roost("data", "allow", *SCANS, "--training", "--epsilon", 3)
    digest = clinic.send(READS_SCANS)
    roost("program", "approve", digest, "--training-terms")
    (proplet,) = find_local_proplets(StateDir.at(clinic.root / "none"))
    log = EgressLog(proplet.state, lambda: 1e9)
    for task, program in (("a", digest), ("a", None), ("b", guest_digest())):
        log.add(EgressRecord("output", task, program, "results", 9))
    project = f"project study {digest[:12]}"
    for text in (text_of(owner.get("history", sent="yes")), roost("data", "history").out):
        assert text.count(f"{project}, which requested the data of scans") == 2
        assert re.search("[Ss]ent b .{,20}[Bb]uilt-in training", text)
        assert re.search(f"{project} may read it: .*model updates.*budget of epsilon 3", text)
        assert "fl/#" not in text
    rows = map(json.loads, owner.get("export", format="json").text.splitlines())
    terms = [row for row in rows if row["kind"] == "terms"][-1]
    assert json.loads(terms["details"])["allow"][1]["images"] == [f"sha256:{digest}"]
    assert project in terms["description"]


def test_a_purpose_and_a_project_are_withdrawn_on_the_datasets_page(owner, clinic, roost):
    """OWNER-043, OWNER-044."""
    roost("data", "allow", *SCANS, "--training")
    roost("program", "approve", digest := clinic.send(READS_SCANS), "--training-terms")
    assert f"Withdraw consent to the project study {digest[:12]}" in text_of(owner.get("datasets"))
    form = {"dataset": "scans", "subject": "auc", "note": "vote 7"}
    first, second = (text_of(owner.post("withdraw", form)) for _ in range(2))
    assert "AUC histograms may no longer read 'scans'" in first
    assert (first, "Withdraw consent to AUC" in first) == (second, False)
    assert "vote 7" in text_of(owner.get("history"))
    owner.post("reject", {"digest": digest})
    assert digest[:12] not in text_of(owner.get("datasets")) + roost("data", "policy").out


def test_review_names_the_command_that_starts_a_stopped_device(enrolled, monkeypatch, tmp_path):
    monkeypatch.setattr(start_advice, "SYSTEMD_UNIT_DIR", tmp_path)
    device_ = SimpleNamespace(proplet=require_enrolled_device(enrolled))
    advice = project_decisions.describe_no_plan(SimpleNamespace(device=device_))
    assert f"Start it with `set -a; . {enrolled / 'proplet.env'}; " in advice
    write_files(tmp_path, {start_advice.UNIT: ""})
    assert "`sudo systemctl start roost-proplet" in start_advice.describe_start(device_.proplet)


def test_withdrawal_names_the_versions_that_stay_approved(owner, clinic, roost):
    roost("program", "approve", first := clinic.send({}))
    assert "stays approved" not in text_of(owner.get("withdrawal", digest=first))
    roost("program", "approve", second := clinic.send({"main.py": ""}))
    for path in ("withdrawal", "review"):
        page = text_of(owner.get(path, digest=second))
        assert f"{first[:12]} of this project stays approved" in page
    assert f"{first[:12]} stays approved" in text_of(owner.post("reject", {"digest": second}))


def test_projects_have_a_date_and_keep_their_order_when_sent_again(owner, clinic):
    first, second = clinic.send({}), clinic.send({"main.py": ""})
    assert clinic.send({"main.py": "print(1)\n"}) == first
    listed = re.findall(r"study (\w{12}).*?Sent by ada on 2\d{3}-", text_of(owner.get("projects")))
    assert listed == [second[:12], first[:12]]


def test_terms_are_described_for_each_program(owner, clinic, roost):
    write_files(clinic.root / "device/data", {"cohort/1.csv": "", "open/1.csv": ""})
    scope = ("--on", "clinic", "--dataset")
    roost("stats", "allow", *scope, "cohort", "--requester", "ada")
    roost("data", "allow", *scope, "cohort", "--training", "--reports")
    roost("data", "allow", *scope, "later", "--epsilon", 3)
    cohort, default, later = re.split(r" (?:open|later) ", text_of(owner.get("datasets")))
    statistics, training = cohort.split("Built-in training")[:2]
    for rule in ("Only these users may ask: ada.", "secure sum of at least 3", "fewer than 5"):
        assert (rule in statistics, rule in training) == (True, False)
    assert "may send this device's own results" in training
    assert "may also send its printed text" in training
    assert "Any user may run built-in training" in cohort
    assert "earlier release" not in statistics
    assert re.search("It has the default terms.*consent to built-in training", default)
    assert re.search("Not on this device.*a budget of epsilon 3", later)
    assert "Epsilon 3 of 3 remains" in text_of(owner.get(""))


def test_terms_name_what_bypasses_them_and_what_binds_a_link(owner, clinic, roost, monkeypatch):
    folder = write_files(clinic.root / "device/data/cohort", {"1.csv": ""})
    folder.with_name("alias").symlink_to(folder)
    digest = clinic.send({"pyproject.toml": "tool.roost.network = true"})
    roost("data", "allow", "--on", "clinic", "--dataset", "cohort", "--image", f"sha256:{digest}")
    monkeypatch.setattr(SANDBOX_PROBLEM, lambda: None)
    page = text_of(owner.get("datasets"))
    assert "Because it has network access, it can send the data anywhere" in page
    assert "the terms of cohort apply" in page
    assert "no sandbox" not in page
    monkeypatch.setattr(SANDBOX_PROBLEM, lambda: "bubblewrap is not installed")
    assert text_of(owner.get("datasets")).count("This device has no sandbox") == 2


@pytest.mark.parametrize("was_approved", [False, True])
def test_sandbox_checkbox_is_shown_only_if_it_decides(owner, clinic, monkeypatch, was_approved):
    """PROG-054: the sandbox may also vanish after an approval."""
    digest = clinic.send({})
    assert "I trust this code" not in text_of(owner.get("review", digest=digest))
    if was_approved:
        assert owner.post("approve", owner.review(digest)).is_success
    monkeypatch.setattr(SANDBOX_PROBLEM, lambda: "bubblewrap is not installed")
    review = text_of(owner.get("review", digest=digest))
    assert "Bubblewrap is not installed" in review
    assert "I trust this code" in review
    assert ("Approve again" in review) == was_approved
    assert owner.post("approve", owner.review(digest)).is_error
    assert owner.post("approve", owner.review(digest) | {"no_sandbox": "yes"}).is_success
    assert clinic.store.decisions().approved[digest].no_sandbox
    assert "I trust this code" not in text_of(owner.get("review", digest=digest))


def test_inherited_options_are_shown_and_bound_to_the_form(owner, clinic, roost):
    """OWNER-015."""
    first = clinic.send({})
    roost("program", "approve", first)
    update = clinic.send({"main.py": ""})
    stale = owner.review(update)
    options = ("--wrapper", "/bin/sh", "--index", "file:///wheels", "--python", sys.executable)
    roost("program", "approve", first, *options)
    assert "changed since the review" in text_of(owner.post("approve", stale))
    review = text_of(owner.get("review", digest=update))
    for text in ("file:///wheels", sys.executable, "can read this device's keys"):
        assert text in review
    stale = owner.review(update)
    roost("program", "approve", clinic.send({"main.py": "print(3)"}))
    assert "changed since the review" in text_of(owner.post("approve", stale))
    renamed = owner.get("review", digest=clinic.send({"pyproject.toml": "project.name = 'other'"}))
    assert "specify --wrapper" in text_of(renamed)
    assert "/approve" not in renamed.text


def test_review_on_the_page_does_not_change_what_the_command_approves(owner, clinic, roost):
    """OWNER-015."""
    reviewed = clinic.send({})
    roost("program", "review")
    owner.review(opened := clinic.send({"main.py": ""}))
    assert roost("program", "approve").code == 0
    assert (clinic.state(reviewed), clinic.state(opened)) == ("ready", "pending")


def test_datasets_without_a_folder_can_be_removed(owner, clinic):
    """OWNER-024."""
    declaration = json.dumps({"topic": "plant/pump", "leave_out": ["badge"]})
    files = {".cohort.removing/a/item/1.csv": "", "pump.sidecar.json": declaration}
    write_files(clinic.root / "device/data", files)
    assert "repeat --leave-out badge" in text_of(owner.get("removal", dataset="pump"))
    names = re.findall(r"removal\?dataset=(\w+)", owner.get("datasets").text)
    assert names == ["pump", "cohort"]
    for name in names:
        assert owner.post("remove", {"dataset": name}).is_success
    assert "This device has no datasets" in text_of(owner.get("datasets"))


def test_removal_lists_what_goes_before_it_deletes(owner, clinic):
    folder = write_files(clinic.root / "device/data/cohort", {"1.csv": ""})
    assert str(folder) in text_of(owner.get("removal", dataset="cohort"))
    assert folder.exists()
    assert "The dataset was not removed" in text_of(owner.post("remove", {"dataset": ".."}))
    removed = owner.post("remove", {"dataset": "cohort", "note": "Study ended"})
    assert "Removed the dataset cohort" in text_of(removed)
    assert not folder.exists()
    assert re.search("Removed dataset cohort.*Study ended", text_of(owner.get("history")))


def test_models_page_reports_an_unreachable_server(owner, monkeypatch):
    def fail(*_args):
        raise NoBroker("no route to the broker")

    monkeypatch.setattr(device_models, "list_models", fail)
    assert re.search("server cannot be reached.*No route", text_of(owner.get("models")))

    def ignore(*_args):
        raise RoostError("clinic does not respond")

    monkeypatch.setattr(device_models, "list_models", ignore)
    assert "The models cannot be listed. Clinic does not" in text_of(owner.get("models"))


def test_models_are_offered_in_the_formats_of_their_type(owner, monkeypatch, tmp_path):
    content = encode_model(create_model("mlp", [2, 2], 0))

    def line(name, architecture):
        version = ModelVersion(
            version=0, topic=f"fl/models/{name}_v0", digest="0" * 64, sha256="0" * 64, size=9,
            form="safetensors", publish_id="trial:0001", architecture=architecture,
        )  # fmt: skip
        return ModelLine(latest=0, versions=(version,))

    types = {"forest": "trees", "network": "mlp", "script": None}
    models = ModelIndex(models={name: line(name, kind) for name, kind in types.items()})
    for module in (device_models, model_files):
        monkeypatch.setattr(module, "list_models", lambda *_: models)
    monkeypatch.setattr(model_files, "download_model", lambda *args: args[3].write_bytes(content))
    monkeypatch.setattr("tempfile.tempdir", str(scratch := write_files(tmp_path / "t", {"a": ""})))
    assert re.findall(r'aria-label="(\w+) file of (\w+)', owner.get("models").text) == [
        ("ONNX", "forest"), ("XGBoost", "forest"), ("Parameters", "forest"),
        ("ONNX", "network"), ("Parameters", "network"), ("Parameters", "script"),
    ]  # fmt: skip
    assert "from the experiment trial," in text_of(owner.get("models"))
    exported = owner.get("download", model="network", version=0, format="onnx")
    assert exported.content == export_model(parse_model(content), "network_v0", "onnx")
    assert "network_v0.onnx" in exported.headers["content-disposition"]
    assert owner.get("download", model="script", version=0, format="parameters").content == content
    assert owner.get("download", model="script", version=0, format="onnx").status_code == 404

    def export_with_note(_model, _name, _format, options):
        options.note("it gives the probability of 'yes'")
        return b"trees"

    monkeypatch.setattr(model_files, "export_model", export_with_note)
    noted = owner.get("download", model="forest", version=0, format="xgboost")
    assert "It gives the probability of 'yes'" in text_of(noted)
    [link] = re.findall(r'href="([^"]*/download[^"]*)"', noted.text)
    assert owner.request("GET", ORIGIN + html.unescape(link)).content == b"trees"

    files = {"config.json": "{}"}
    monkeypatch.setattr(model_files, "download_model", lambda *args: write_files(args[3], files))
    folder = owner.get("download", model="script", version=0, format="parameters")
    assert ZipFile(io.BytesIO(folder.content)).namelist() == [*files]
    assert [path.name for path in scratch.iterdir()] == ["a"]


@pytest.fixture
def enrolled(tmp_path):
    return write_files(tmp_path / "north", {"proplet.env": "ROOST_PROPLET_ID=north\n"})


def test_link_is_not_printed_to_a_file(roost, enrolled):
    """Here, the captured output is a file."""
    result = roost("device", "page", "--dir", enrolled)
    assert (result.code, result.out) == (2, "")
    assert "in a terminal, without redirecting" in result.err


@pytest.mark.system
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_command_serves_on_loopback_until_ctrl_c_and_leaves_no_secret(enrolled, tmp_path):
    with command("device", "page", "--dir", enrolled, "--json", cwd=tmp_path) as process:
        try:
            printed = json.loads(process.stdout.readline())
            link = httpx.URL(printed["url"])
            assert f"-L {link.port}:127.0.0.1:{link.port} " in printed["tunnel"]
            with httpx.Client(trust_env=False, timeout=DEADLINE_S) as client:
                overview = client.get(link).headers["refresh"].partition("url=")[2]
                assert "Roost is stopped" in text_of(client.get(link.join(overview)))
                secrets = [link.params["code"], *client.cookies.values()]
            files = [Path(f"/proc/{process.pid}/{name}") for name in ("cmdline", "environ")]
            files += filter(Path.is_file, tmp_path.rglob("*"))
            assert not [f for f in files for secret in secrets if secret.encode() in f.read_bytes()]
        finally:
            process.send_signal(signal.SIGINT)
            log, _ = process.communicate(timeout=DEADLINE_S)
    assert (link.host, process.returncode) == ("127.0.0.1", 0)
    assert [json.loads(line)["note"][:19] for line in log.splitlines()] == ["The page was opened"]
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((link.host, link.port))


BLOCKED_PAGE = """
import sys, threading
from roost.cli import app
from roost.cli.owner_page import views

views.read_device_status = lambda _: print("waiting", flush=True) or threading.Event().wait()
sys.exit(app.main(sys.argv[1:]))
"""


@pytest.mark.system
@pytest.mark.skipif(sys.platform == "win32", reason="sends SIGINT")
def test_ctrl_c_ends_the_command_while_a_view_waits(enrolled):
    words = [sys.executable, "-c", BLOCKED_PAGE, "device", "page", "--dir", enrolled, "--json"]
    with Process(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            link = httpx.URL(json.loads(process.stdout.readline())["url"])
            cookie = httpx.get(link, trust_env=False).headers["set-cookie"].partition(";")[0]
            headers = f"Host: {link.host}:{link.port}\r\nCookie: {cookie}\r\n"
            with socket.create_connection((link.host, link.port)) as browser:
                browser.sendall(f"GET {link.path} HTTP/1.1\r\n{headers}\r\n".encode())
                assert process.stdout.readline() == "waiting\n"
                process.send_signal(signal.SIGINT)
                _, log = process.communicate(timeout=DEADLINE_S)
        finally:
            process.kill()
    assert (process.returncode, len(log.splitlines())) == (0, 1), log
