"""A model without privacy options is built from protected summaries (TABLE-015, TABLE-095)."""

import json
from unittest.mock import Mock

import pytest
from roost.client.errors import RoostError
from roost.client.formatting.notices import NoticePrinter
from roost.client.formatting.reporter import NoticeReporter
from roost.client.privacy_protection import NO_PROTECTION
from roost.client.requests.draft import QueryContext
from roost.client.tabular import device_queries, left_out, schema_builder
from roost.client.tabular.withheld_values import warn_of_skipped_rows
from roost.client_wasm.images import PREVIOUS_TRAINING_DIGEST, guest_files
from roost.protocol.round.request_notices import decode_notices, encode_notices

from tests.client_wasm import runner
from tests.client_wasm.test_tables import imported


@pytest.fixture
def build(tmp_path, monkeypatch):
    """Return a function that builds a schema from CSV tables, each read by the real guest."""
    wire, notices, replies_sent = Mock(), [], []
    for module in (device_queries, left_out, schema_builder):
        monkeypatch.setattr(module, "list_retained", lambda *_: [])
    monkeypatch.setattr(schema_builder, "online_proplets", lambda *_: [])

    def build_from(**tables):
        files = {name: imported(tmp_path / name, text) for name, text in tables.items()}

        def answer(_wire, replies, *_):
            for _, request in (call.args for call in wire.publish.call_args_list):
                schema = request.inputs[0].text.encode() if request.inputs else None
                job = runner.Job(
                    schema, files[request.proplet], None, request.args, request.env, input="schema"
                )
                replies_sent.append(runner.run(job).files["table"])
                replies.answers[request.proplet] = json.loads(replies_sent[-1])
            wire.publish.reset_mock()

        monkeypatch.setattr(device_queries, "_collect", answer)
        context = QueryContext(wire, 1, notices.append)
        builder = schema_builder.SchemaBuilder(context, "m", "train", NO_PROTECTION)
        schema, fitting = builder.build([*tables], None)
        return schema, fitting, " ".join(map(str, notices)), b" ".join(replies_sent).decode()

    return build_from


@pytest.fixture
def previous_guest(monkeypatch):
    """Make the devices run the guest of 0.6.0."""
    monkeypatch.setattr(runner, "guest_path", lambda: guest_files()[PREVIOUS_TRAINING_DIGEST])
    monkeypatch.setattr(runner, "_compiled", runner.functools.cache(runner._compiled.__wrapped__))


def cohort(*extra, rows=32, classes=("ill", "well")):
    lines = (f"{n % 2 * 2}.25,3025,,{classes[n // 2 % 2]}" for n in range(rows))
    return "\n".join(["dose,altitude,viral_load,kind", *lines, *extra, ""])


UNIQUE = "1.25,3025,51234,huntington"


def test_the_model_holds_nothing_of_a_unique_person_and_the_run_reports_it(build):
    """Regression: the model stored one patient's viral load as a mean, and the diagnosis."""
    schema, fitting, notices, sent = build(north=cohort(UNIQUE), south=cohort())
    assert ([c.name for c in schema.inputs], fitting) == (["altitude", "dose"], ["north", "south"])
    assert (schema.output.classes, schema.source) == (("ill", "well"), None)
    assert "the model does not use viral_load" in notices
    assert "a class of kind is left out" in notices
    assert "skips its rows on north." in notices
    assert not [secret for secret in ("51234", "huntington") if secret in notices + sent]


def test_the_warning_of_a_left_out_class_is_not_repeated_as_the_coordinators_notice():
    printed = []
    note = NoticeReporter(printed.append)
    warn_of_skipped_rows(note, "kind", ["north"])
    NoticePrinter(printed.append, note.notices).show(decode_notices(encode_notices(note.notices)))
    assert len(printed) == 1


def test_a_class_that_another_device_names_is_not_reported_as_left_out(build):
    schema, _, notices, _ = build(north=cohort(UNIQUE), south=cohort(*[UNIQUE] * 5))
    assert (len(schema.output.classes), "left out" in notices) == (3, False)


def test_a_device_with_only_rare_unknown_classes_is_left_out(build):
    assert build(north=cohort(rows=4, classes=("a", "b")), south=cohort())[1] == ["south"]


def test_tables_without_a_common_class_suggest_a_sample(build):
    with pytest.raises(RoostError, match=r"too few common classes.*--table SAMPLE"):
        build(north=cohort(rows=8))


def test_only_a_constant_gets_the_scale_one(build):
    """TABLE-083."""
    altitude, dose = build(north=cohort())[0].inputs
    assert (altitude.mean, altitude.is_unscaled) == (3025, True)
    assert (dose.scale, dose.is_unscaled) == (pytest.approx(1), False)


@pytest.mark.slow
@pytest.mark.usefixtures("previous_guest")
def test_the_previous_guest_is_never_asked_for_its_plain_summary(build):
    schema, _, _, sent = build(north=cohort(UNIQUE, classes=("no", "no")))
    assert not [secret for secret in ("51234", "huntington") if secret in sent]
    assert schema.output.classes == ("no",)
    assert (schema.inputs[0].mean, schema.inputs[0].scale) == (3072, 768)
