"""The meaning of `--mlflow`. No test contacts a server."""

from unittest.mock import Mock

import pytest
from roost.cli.rounds.tracking import TrackingTargets
from roost.client.errors import UsageError
from roost.client.mlflow_destination import describe_destination, tracking_uri


@pytest.fixture(autouse=True)
def _empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MLFLOW_EXPERIMENT_NAME", "/Shared/x")


@pytest.mark.parametrize(
    "uri", ["databricks", "databricks://dev", "arn:aws:sagemaker:r:1:mlflow-tracking-server/x"]
)
def test_mlflows_own_forms_are_passed_through(tmp_path, uri):
    assert tracking_uri(uri) == uri
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    "where", ["localhost:5000", "127.0.0.1:80/mlflow", "[::1]:5000", "127.0.0.1", "http:/localhost"]
)
def test_an_incomplete_url_is_refused_before_training(where):
    with pytest.raises(UsageError, match="write http://"):
        tracking_uri(where)
    with pytest.raises(UsageError, match="write http://"):
        TrackingTargets(mlflow=where)


def test_databricks_requires_an_experiment_path(monkeypatch):
    monkeypatch.delenv("MLFLOW_EXPERIMENT_NAME")
    with pytest.raises(UsageError, match="MLFLOW_EXPERIMENT_NAME"):
        tracking_uri("databricks")


def test_the_destination_is_described_without_credentials(tmp_path):
    assert describe_destination("./databricks").startswith(f"sqlite:///{tmp_path / 'databricks'}/")
    shown = describe_destination("http://ada:secret@localhost:5000")
    assert shown == "http://localhost:5000, in the experiment /Shared/x"


def test_a_tracked_run_reports_its_destination(monkeypatch):
    for name in ("require_mlflow", "MlflowWriter", "LiveCurve"):
        monkeypatch.setattr(f"{TrackingTargets.__module__}.{name}", Mock())
    monkeypatch.setattr(f"{TrackingTargets.__module__}._MLFLOW_DEFAULTS", {})
    out = Mock()
    with TrackingTargets(mlflow="databricks").open(out, "", "e", {}):
        assert "at databricks, in the experiment /Shared/x" in out.note.call_args.args[0]
