"""An update, and its rollback, widen no owner's terms (GUEST-110, GUEST-111).

`record_owner_terms` records the files of each release.
"""

import json
import os
import shlex
import subprocess
import sys
from dataclasses import replace

import pytest
from roost.chassis.installed_purposes import load_purposes
from roost.client_wasm import AUC, STATISTICS, TRAINING, TREES_PURPOSE
from roost.proplet.core.data_grants import read_grants
from roost.proplet.core.effective_terms import TermsKind, effective_terms
from roost.protocol.task.consent import ConsentRequest
from roost.site.device.consent_terms import grant_consent
from roost.site.device.local_proplets import require_enrolled_device
from roost.wire.purposes import is_reserved_image

from tests.support.cli import roost
from tests.support.releases import LAST_RELEASE, RELEASES, TRAINING_GUESTS, export_release
from tests.upgrade.record_owner_terms import FOLDER

__all__ = ["roost"]

PURPOSES = load_purposes()
PIN, STRANGER = "7" * 64, "8" * 64
FILES = [*RELEASES, "handwritten"]
READ_IN_RELEASE = """
import json, sys
from roost.proplet.core.data_grants import read_grants

grants = read_grants("mounts.toml", sys.stdin.buffer.read())
print(json.dumps([[grant.mount, sorted(grant.images)] for grant in grants]))
"""


def read_recorded(name):
    return read_grants(name, (FOLDER / f"{name}.toml").read_bytes())


def terms(entries, dataset, *, trusts_site=False):
    return effective_terms(entries, dataset, PURPOSES, trusts_site=trusts_site)


def conditions(grant):
    return replace(grant, images=frozenset(), purposes=(), peers=frozenset(), min_count=None)


@pytest.mark.parametrize("trusts_site", [False, True])
@pytest.mark.parametrize("name", FILES)
def test_every_entry_keeps_its_conditions_and_gains_only_the_current_guest(name, trusts_site):
    entries = read_recorded(name)
    for dataset in {entry.mount for entry in entries}:
        listed = [entry for entry in entries if entry.mount == dataset]
        found = terms(entries, dataset, trusts_site=trusts_site)
        assert found.kind is TermsKind.OWN
        assert set(map(conditions, found.grants)) == set(map(conditions, listed))
        named = {image for entry in listed for image in entry.images}
        served = [purpose for image in named for purpose in PURPOSES.served_by(image)]
        shipped = {guest for purpose in served for guest in (purpose.guest, *purpose.peers)}
        admitted = {image for grant in found.grants for image in grant.images}
        assert admitted <= named | shipped
        assert {purpose.guest for purpose in served} <= admitted


@pytest.mark.parametrize("release", RELEASES)
def test_terms_for_training_cover_what_their_release_could_send(release):
    digest, found = TRAINING_GUESTS[release], terms(read_recorded(release), "topics")
    has_auc = RELEASES[release] in ("0.5.0", "0.6.0")
    assert found.purposes.keys() == ({TRAINING, AUC} if has_auc else {TRAINING})
    assert found.purposes[TRAINING] == PURPOSES[TRAINING].released[digest]
    # The previous guest knows no levels, so it must not run for an older digest.
    admitted = {image for grant in found.grants for image in grant.images}
    assert admitted == {PURPOSES[TRAINING].guest, *([digest] if release == LAST_RELEASE else [])}


def test_terms_of_the_last_release_need_no_renewal():
    entries = read_recorded(LAST_RELEASE)
    expected = {
        "training": [TRAINING, AUC],
        "statistics": [STATISTICS],
        "limited": [STATISTICS],
        "trees": [TRAINING, AUC, TREES_PURPOSE],
        "pinned": [],
    }
    for dataset, names in expected.items():
        assert terms(entries, dataset).purposes == {name: PURPOSES[name].level for name in names}


def test_a_dataset_without_terms_gets_the_defaults_and_the_owners_programs():
    found = terms(read_recorded(LAST_RELEASE), "unlisted")
    assert (found.kind, found.purposes.keys()) == (TermsKind.DEFAULT, {TRAINING, STATISTICS})
    assert any(grant.admits(PIN, is_program=True) for grant in found.grants)
    for guest in (STRANGER, PIN):
        assert not any(grant.admits(guest) for grant in found.grants)


@pytest.fixture
def device(tmp_path):
    """An enrolled device with the terms of the last release, and three datasets without terms."""
    names = {entry.mount for entry in read_recorded(LAST_RELEASE)} | {"a", "b", "c"}
    for folder in ("state", *(f"data/{name}" for name in names)):
        (tmp_path / "ward" / folder).mkdir(parents=True)
    (tmp_path / "ward/proplet.env").write_text("ROOST_PROPLET_ID=ward\n")
    found = require_enrolled_device(tmp_path / "ward")
    found.rules.write_bytes((FOLDER / f"{LAST_RELEASE}.toml").read_bytes())
    return found


@pytest.fixture(scope="module")
def run_last_release(tmp_path_factory):
    """Return a function that runs Python with the last release's code, and returns its output."""
    folder = tmp_path_factory.mktemp(LAST_RELEASE)
    environment = os.environ | {"PYTHONPATH": export_release(folder, release=LAST_RELEASE)}
    return lambda *args, stdin=None: subprocess.check_output(
        [sys.executable, *map(str, args)], env=environment, cwd=folder, input=stdin
    )


@pytest.mark.slow
def test_terms_that_the_previous_command_writes_after_an_update_bind(device, run_last_release):
    """An update over the air leaves that command, and an owner may use both commands."""
    grant_consent(device, ConsentRequest(dataset="b", subject=f"sha256:{PIN}"))
    for dataset in ("a", "b"):
        command = ["stats", "allow", "--dataset", dataset, "--min-cell", 30, "--file", device.rules]
        run_last_release("-m", "roost.cli", *command)
        entries = read_grants("mounts.toml", device.rules.read_bytes())
        for trusts_site in (False, True):
            found = terms(entries, dataset, trusts_site=trusts_site)
            assert (found.kind, found.purposes.keys()) == (TermsKind.OWN, {STATISTICS})
            assert [g.settings["min_cell"] for g in found.grants if g.serves(STATISTICS)] == [30]


@pytest.mark.slow
def test_a_rollback_reads_the_new_terms_and_opens_nothing(device, roost, run_last_release):
    def read_in_last_release():
        output = run_last_release("-c", READ_IN_RELEASE, stdin=device.rules.read_bytes())
        readers = {}
        for dataset, images in json.loads(output):
            readers.setdefault(dataset, set()).update(images)
        return readers

    before = read_in_last_release()
    for subject in (TREES_PURPOSE, AUC):
        grant_consent(device, ConsentRequest(dataset="a", subject=subject))
    grant_consent(device, ConsentRequest(dataset="requesters", subject=STATISTICS, sum_of=3))
    for command in (
        "stats allow --dataset b --min-count 10",
        "data allow --dataset b --training",
        "data withdraw --dataset c statistics",
        "data withdraw --dataset training training",
        f"data withdraw --dataset pinned sha256:{PIN}",
        "stats allow --dataset statistics --min-cell 10",
        "data allow --dataset partners --trees",
        "data allow --dataset topics --renew",
        "data allow --dataset summed --epsilon 5",
    ):
        done = roost(*shlex.split(command), "--dir", device.data.parent, merge=True)
        assert done.code == 0, done.out
    after = read_in_last_release()
    assert after.keys() == before.keys() | {"a", "b", "c"}
    for dataset, readers in after.items():
        gained = readers - before.get(dataset, set())
        assert all(map(is_reserved_image, gained)), dataset
