"""When a request extends its table model, and which devices it asks (TABLE-071, TABLE-077)."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from roost.client import models, training_requests
from roost.client.errors import UsageError
from roost.client.requests.draft import Draft, QueryContext
from roost.client.tabular import model_extension
from roost.client.tabular.device_queries import TableQuery, TableQueryReplies
from roost.protocol.round.messages import ModelIndex, ModelLine, ModelVersion
from roost.protocol.round.planning.steps import Step
from roost.protocol.round.promotion import Promotion
from roost.protocol.round.topics import MODEL
from roost.tables import Schema
from roost.tables.schemas.schema import InputColumn, OutputColumn, schema_from_json

from tests.support.audit import ADA, CLEO
from tests.support.partial_requests import partial_request


class _Site:
    """A model `m` with the classes no and yes, and devices with the given classes."""

    def __init__(self, monkeypatch, **tables):
        self.tables, self.versions, self.classes, self.promotions = tables, [], [], ()
        self.surveyed, self.notes = [], []
        self.add(None, ("no", "yes"), "init")
        cards = [
            SimpleNamespace(proplet_id=name, mount_tags=None, mounts=["m"], budgets={}, sums_of={})
            for name in tables
        ]
        self.cards = cards
        fakes = {
            "fetch_header": lambda _, version, __: Mock(metadata={"schema": self.schema(version)}),
            "find_version": lambda *_: self.versions[-1],
            "model_index": lambda _: self.index(),
            "experiment_states": lambda _: [],
            "online_proplets": lambda *_, **__: [*tables],
            "list_retained": lambda *_: cards,
            "find_incompatible_devices": self.check,
            "query_devices": self.survey,
            "_publish": lambda _, source, extension, __: self.add(
                source.version, (*self.classes[source.version], *extension.classes), "extend-1"
            ),
        }
        for name, fake in fakes.items():
            monkeypatch.setattr(model_extension, name, fake)
        monkeypatch.setattr("roost.client.requests.draft.fetch_header", fakes["fetch_header"])
        monkeypatch.setattr(models, "model_index", fakes["model_index"])
        self.complete = Mock()
        monkeypatch.setattr(Draft, "complete", lambda draft: self.complete(draft.request))
        monkeypatch.setattr(training_requests, "fetch_common_dictionary", lambda *_: None)
        monkeypatch.setitem(training_requests._TABLE_STEPS, Step.CHECK_TABLES, Mock())

    def add(self, parent, classes, publish_id):
        number, sha = len(self.versions), "11" * 32
        self.classes.append(classes)
        self.versions.append(
            ModelVersion(
                version=number, topic=MODEL.format(name="m", version=number), digest=sha,
                sha256=sha, size=1, form="safetensors", parent=parent, publish_id=publish_id,
                architecture="mlp",
            )
        )  # fmt: skip
        return self.versions[-1]

    def index(self):
        versions = tuple(self.versions)
        line = ModelLine(latest=len(versions) - 1, versions=versions, promotions=self.promotions)
        is_protected = any(version.proposed_by for version in versions) or None
        return ModelIndex(models={"m": line.model_copy(update={"protected": is_protected})})

    def schema(self, version):
        output = OutputColumn("state", self.classes[version.version])
        return Schema((InputColumn("lux", scale=2.0),), output).to_json()

    def check(self, _wire, _query, _mount, devices, _timeout_s, schema, evaluators=()):
        known = {*schema_from_json(schema).output.classes}
        return {
            name: "unfit"
            for name in devices
            if name == "other_columns" or not (name in evaluators or {*self.tables[name]} <= known)
        }

    def survey(self, _wire, query, _mount, devices, _timeout_s, **_options):
        self.surveyed.append((query, devices))
        label = {"name": "state", "kind": "classes"}
        return TableQueryReplies(
            {n: {"inputs": [], "output": {**label, "classes": self.tables[n]}} for n in devices}
        )

    def base_of(self, **request):
        """Run a request's plan, and return the version that it has moved to, if any."""
        context = QueryContext(Mock(), 1, self.notes.append)
        draft = Draft.of(context, partial_request({"data": "m", "model_uri": "m", **request}))
        training_requests._plan_tables(draft, "m").run()
        return None if draft.model == "m" else draft.model


def test_a_table_with_other_columns_causes_no_survey(monkeypatch):
    site = _Site(monkeypatch, a=["no"], other_columns=["jam"])
    assert (site.base_of(), site.surveyed, len(site.versions)) == (None, [], 1)


def test_only_fitting_tables_are_surveyed_and_only_for_classes(monkeypatch):
    site = _Site(monkeypatch, a=["no", "worn"], other_columns=["jam"])
    assert site.base_of() == "fl/models/m_v1"
    assert (site.surveyed, site.classes[1][2:]) == ([(TableQuery.CLASSES, ["a"])], ("worn",))


def test_a_refused_request_publishes_no_extension(monkeypatch):
    site = _Site(monkeypatch, a=["no", "jam"])
    site.complete.side_effect = UsageError("invalid hyperparameters")
    with pytest.raises(UsageError, match="invalid hyperparameters"):
        site.base_of(hyperparams={"lr": -1, "class_weight": {"jam": 2}})
    assert len(site.versions) == 1
    checked = site.complete.call_args.args[0]
    assert checked.hyperparams == {"dataset": "m", "lr": -1}  # Version 0 lacks the class jam.


def test_a_third_class_does_not_block_an_auc_objective(monkeypatch):
    site = _Site(monkeypatch, a=["no"], b=["no", "jam"])
    assert (site.base_of(objective="max:auc"), len(site.versions)) == (None, 1)
    assert "AUC needs two classes" in site.notes[0]


@pytest.mark.parametrize("pinned", [{"fresh": True}, {"model_uri": "fl/models/m_v0"}])
def test_a_pinned_version_is_replaced_only_if_it_lacks_a_class(monkeypatch, pinned):
    site = _Site(monkeypatch, a=["no"])
    site.add(0, ("jam", "no", "yes"), "extend-1")
    assert site.base_of(**pinned) == pinned.get("model_uri")
    site.tables["a"].append("jam")
    assert (site.base_of(**pinned), len(site.versions)) == ("fl/models/m_v1", 2)


def test_a_private_request_gains_the_classes_of_the_devices_dictionary(monkeypatch):
    """TABLE-071."""
    site = _Site(monkeypatch, a=["no", "secret"])
    dictionary = SimpleNamespace(columns=[SimpleNamespace(name="state", levels=("no", "jam"))])
    for module in (training_requests, model_extension):
        monkeypatch.setattr(module, "fetch_common_dictionary", lambda *_: dictionary)
    assert site.base_of(update_type="sum") == "fl/models/m_v1"
    assert (site.surveyed, site.classes[1][2:]) == ([], ("jam",))


def test_a_manual_extension_includes_the_version_in_production(monkeypatch):
    site = _Site(monkeypatch)
    site.add(0, ("no", "yes"), "rejected")
    site.promotions = (Promotion(sequence=1, version=0, sha256="11" * 32, time=""),)
    model_extension.publish_extension(Mock(), "m", None, ["jam"], {}, 1, tell=site.notes.append)
    assert [version.parent for version in site.versions[2:]] == [0, 1]
    assert site.notes == ["published fl/models/m_v2, which extends the version in production"]
    with pytest.raises(UsageError, match="already has the classes"):
        model_extension.publish_extension(Mock(), "m", None, ["jam"], {}, 1)


@pytest.mark.parametrize(("user", "parent"), [(CLEO, 0), (ADA, 1)])
def test_only_an_analysts_manual_extension_builds_on_a_proposal(monkeypatch, user, parent):
    """MODEL-107. Otherwise, an administrator's experiments would ignore their own extension."""
    site = _Site(monkeypatch)
    site.versions[1] = site.add(0, ("no", "yes"), "r1").model_copy(update={"proposed_by": "ada"})
    extended = model_extension.publish_extension(Mock(requester=user), "m", None, ["jam"], {}, 1)
    assert extended.parent == parent


@pytest.fixture
def trees(monkeypatch):
    """A regression with trees, whose device has the new category east. Extensions are recorded."""
    site = _Site(monkeypatch, a=[])
    site.versions[0] = site.versions[0].model_copy(update={"architecture": "trees"})
    schema = Schema((InputColumn("ward", "words", words=("west",)),), OutputColumn("pay"))
    ward = {"name": "ward", "kind": "words", "words": ["east", "west"]}
    replies = TableQueryReplies({"a": {"inputs": [ward], "output": {"name": "pay"}}})
    site.schema, site.publish = lambda _: schema.to_json(), Mock(return_value=site.versions[0])
    monkeypatch.setattr(model_extension, "_publish", site.publish)
    answers = {("categories", "ward"): replies}
    monkeypatch.setattr(
        model_extension, "query_devices", lambda _, query, *__, inputs: answers[query, *inputs]
    )
    return site


def test_a_refit_gains_a_new_category(trees):
    """TABLE-078."""
    trees.base_of(fresh=True)
    assert trees.publish.call_args.args[2].categories == {"ward": ("east",)}


def test_a_refit_without_a_survey_names_the_manual_step(trees):
    """TABLE-078."""
    trees.cards[0].sums_of["m"] = 3
    trees.base_of()
    assert "`roost model extend m --category COLUMN=NAME`" in trees.notes[0]
    for pair, problem in ((("wing", "a"), "one of ward"), (("ward", "West"), "would not change")):
        with pytest.raises(UsageError, match=problem):
            model_extension.publish_extension(Mock(), "m", None, [], {}, 1, categories=[pair])
    model_extension.publish_extension(Mock(), "m", None, [], {}, 1, categories=[("ward", "east")])
    assert trees.publish.call_args.args[2].categories == {"ward": ("east",)}
