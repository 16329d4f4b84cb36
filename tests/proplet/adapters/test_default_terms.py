"""Tasks on a device whose owner has set no terms and does not trust the site."""

import hashlib
from dataclasses import replace

import pytest
from roost.agent.events import GuestStarted
from roost.proplet.adapters.data import rules_file
from roost.proplet.adapters.data.consent_refusals import ConsentRefusals
from roost.proplet.adapters.data.kept_services import KeptServices, read_kept_services
from roost.proplet.adapters.data.readers import DatasetReaders, record_removal
from roost.proplet.adapters.service_state import ServiceStates
from roost.proplet.file_names import RULES_FILE_NAME
from roost.proplet.runtimes.consent.coverage import find_coverage
from roost.proplet.runtimes.consent.inbox import ConsentInbox
from roost.proplet.runtimes.consent.records import ConsentDecisions, Withdrawal
from roost.proplet.runtimes.consent.store import ConsentStore
from roost.protocol.task.reason_codes import MessageCode
from roost.protocol.task.report import FailureReason
from roost.wire.purposes import DEFAULTS_IMAGE, Purpose, PurposeCatalog

from tests.proplet import guests, programs

from .test_executor import ExecutorHarness
from .test_private_data import READS, allow, digest

REFUSED = FailureReason.DATA_REFUSED
NEEDS_RANKS = guests.prints("error: no histograms [needs ranks]\n", 2, guests.exits(77))
OWN_GUEST = hashlib.sha256(NEEDS_RANKS).hexdigest()
CATALOG = PurposeCatalog(
    (
        Purpose("fit", "fitting", "", OWN_GUEST, 1, is_default=True, reports=True),
        Purpose("ranks", "histograms of ranks", "", OWN_GUEST, 1),
    )
)


class _Device(ExecutorHarness):
    """An executor with an inbox for consent, services and an egress log."""

    def __init__(self, folder, modules):
        super().__init__(folder, modules)
        self.is_trusted, self.root, self.log = False, folder, []
        mounts = self.executor.mounts
        self.store = ConsentStore(
            folder, lambda asked: find_coverage(asked, mounts.terms(asked.dataset).grants, CATALOG)
        )
        self.inbox = ConsentInbox(self.store, CATALOG, mounts.find, lambda *_: "", "--on p")
        self.states = ServiceStates(folder / "programs", self.folders.root, lambda: self.now, 1)
        self.executor = replace(
            self.executor,
            record_egress=self.log.append,
            explain_refusal=ConsentRefusals(self.inbox, lambda: self.is_trusted).explain,
            readers=DatasetReaders(self.data, folder),
            states=self.states,
        )

    def run(self, wasm, mount="attic", **spec):
        return self.outcome(self.run_effect(wasm, mounts=[mount], **spec))

    def requests(self):
        return [(status.dataset, status.subject, status.state) for status in self.inbox.statuses()]

    def withdraw(self, subject):
        allow(self.data, ("attic", [], []))
        decided = ConsentDecisions(
            withdrawals=(Withdrawal(dataset="attic", subject=subject, at=1),)
        )
        self.store.decisions_file.parent.mkdir(exist_ok=True)
        self.store.decisions_file.write_text(decided.model_dump_json())

    def start_upgraded(self):
        kept = KeptServices(self.root)
        kept.adopt(self.states.list_running_guests)
        mounts = replace(self.executor.mounts, kept_services=kept)
        self.executor = replace(self.executor, mounts=mounts)
        return kept


@pytest.fixture
def device(tmp_path, modules, monkeypatch):
    monkeypatch.setattr(rules_file, "load_purposes", lambda: CATALOG)
    return _Device(tmp_path, modules)


def test_a_foreign_guest_reads_a_dataset_only_after_the_owner_s_approval(device):
    """GUEST-040, GUEST-112."""
    order = device.run_effect(READS, mounts=["attic"], outputs=[{"file": "x", "topic": "any"}])
    refused = device.outcome(order)
    assert (refused.reason, refused.message_code) == (REFUSED, MessageCode.NEEDS_CONSENT)
    assert "`roost program approve " in refused.message
    assert (device.posted, device.requests()) == ([], [("attic", digest(order), "pending")])
    allow(device.data, ("attic", [DEFAULTS_IMAGE], []), ("attic", [digest(order)], ["#"]))
    assert (device.outcome(order).reason, device.stdout) == (None, "private")


def test_an_allowed_program_and_a_guest_without_data_need_no_consent(device):
    """GUEST-111."""
    programs.allow(device.root, x=programs.entry(device.root, [*programs.PYTHON, "print(1)"]))
    assert device.run(b"", image="program:x").stdout_tail == "1"
    assert device.run(guests.NOTHING, "missing?").reason is None
    assert device.requests() == []


def test_an_alias_has_the_own_terms_of_its_folder_and_a_parent_also_its_defaults(device):
    """GUEST-045."""
    (device.data / "alias").symlink_to("attic")
    (device.data / "parent").symlink_to(".")
    allow(device.data, ("attic", [digest(device.run_effect(READS))], []))
    assert device.run(READS, "alias").reason is None
    assert "dataset 'parent' may not be read" in device.run(READS, "parent").message


def test_a_guest_that_needs_another_purpose_opens_a_request_for_it(device):
    """GUEST-114."""
    refused = device.run(NEEDS_RANKS)
    assert refused.message_code is MessageCode.NEEDS_CONSENT
    assert "do not include histograms of ranks" in refused.message
    assert device.requests() == [("attic", "ranks", "pending")]


def test_a_trusting_device_refuses_without_asking_but_reports_a_withdrawal(device):
    """GUEST-112."""
    device.is_trusted = True
    allow(device.data, ("attic", [], []))
    assert (device.run(READS).message_code, device.requests()) == (None, [])
    device.withdraw(digest(device.run_effect(READS)))
    assert device.run(READS).message_code is MessageCode.CONSENT_WITHDRAWN


@pytest.mark.parametrize("spec", [{}, {"restart": "always"}])
def test_a_withdrawal_stops_a_run_and_a_typing_error_does_not(device, spec):
    """GUEST-117."""
    order = device.run_effect(guests.SLEEPS, mounts=["attic"], **spec)
    allow(device.data, ("attic", [DEFAULTS_IMAGE], []), ("attic", [digest(order)], ["#"]))

    def edit_rules(event):
        if isinstance(event, GuestStarted):
            device.executor.review_running()
            (device.data / RULES_FILE_NAME).write_text("not TOML")
            device.executor.review_running()
            device.withdraw(digest(order))
            device.executor.review_running()

    device.on_post = edit_rules
    stopped = device.outcome(order)
    assert (stopped.reason, stopped.message_code) == (REFUSED, MessageCode.CONSENT_WITHDRAWN)


def test_only_the_owner_gets_a_private_cause_or_withheld_details(device):
    """GUEST-118."""
    with_file = guests.writes("private-cause", "MRN-4471 is no number", guests.exits(1))
    with_stderr = guests.prints("MRN-4472 is no number", 2, guests.exits(1))
    images = [digest(device.run_effect(guest)) for guest in (with_file, with_stderr)]
    allow(device.data, ("attic", images, ["#"]))
    outputs = [{"file": "private-cause", "topic": "any"}]
    outcomes = [device.run(guest, outputs=outputs) for guest in (with_file, with_stderr)]
    assert "MRN" not in repr(outcomes)
    assert [record.verdict for record in device.log] == ["failed", "failed"]
    assert device.log[0].reason == "MRN-4471 is no number"
    assert device.log[1].reason.endswith("MRN-4472 is no number")


def test_a_guest_is_refused_a_removed_dataset_before_it_starts(device):
    """Regression: it started without its optional dataset, and its error counted as sent."""
    record_removal(device.root, "study")
    refused = device.run(NEEDS_RANKS, "study?")
    assert refused.reason is REFUSED
    assert "the device's owner removed the dataset 'study'" in refused.message
    assert ([record.verdict for record in device.log], device.posted) == (["refused"], [])


def test_only_a_service_that_ran_at_the_upgrade_keeps_its_access(device):
    """GUEST-119."""
    service = device.run_effect(READS, mounts=["attic"], restart="always")
    device.is_trusted = True  # as if the release had no default terms
    assert device.outcome(service).reason is None
    device.is_trusted = False
    device.start_upgraded()
    kept = device.start_upgraded()
    assert device.outcome(service).reason is None
    assert device.run(guests.NOTHING, restart="always").reason is REFUSED
    [other] = device.executor.execute(replace(service, task_id="other"))
    assert other.outcome.reason is REFUSED
    kept.retain({"other"})
    device.start_upgraded()
    assert device.outcome(service).reason is REFUSED


def test_the_record_of_kept_services_stays_readable(tmp_path):
    """This is the format that 0.7.0 stored (GUEST-119)."""
    text = f'{{"services":[{{"service":"meter:p","dataset":"attic","image":"{"a" * 64}"}}]}}'
    (tmp_path / "kept-services.json").write_text(text)
    assert [(kept.service, kept.dataset, kept.image) for kept in read_kept_services(tmp_path)] == [
        ("meter:p", "attic", "a" * 64)
    ]
