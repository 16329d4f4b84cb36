"""The Prometheus alert rules fire when they should."""

import re
import subprocess
from pathlib import Path

import pytest
from roost.chassis.metrics import Metrics
from roost.chassis.problems import gauge
from roost.coordinator.adapters import learning_metrics
from roost.coordinator.core.problems import ExperimentProblemCode
from roost.protocol.task.problem_codes import ProblemCode

from tests.support.programs import require_program

CASES = Path(__file__).with_name("alert_cases.yml")
MONITORING = Path(__file__).parents[2] / "deploy" / "monitoring"


@pytest.mark.extra
@pytest.mark.parametrize(
    "arguments", [("check", "config", MONITORING / "prometheus.yml"), ("test", "rules", CASES)]
)
def test_promtool_accepts_the_rules_and_their_cases(arguments) -> None:
    """Debian's promtool cannot check prometheus-kubernetes.yml: it lacks Kubernetes discovery."""
    command = [require_program("promtool"), *arguments]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr


def test_the_cases_use_series_that_services_export() -> None:
    """`make test-helm` also finds these series in the /metrics of running services."""
    metrics = Metrics()
    model = dict.fromkeys(learning_metrics.GAUGES, 1.0)
    metrics.register_gauges(learning_metrics.GAUGES, learning_metrics.LABEL, lambda: {"m": model})
    metrics.events.labels("round.failed", "").inc()
    metrics.register_gauges(gauge.GAUGES, gauge.LABEL, lambda: {"c": {gauge.NAME: 0.0}})
    exported = {
        sample.name: {*sample.labels, "instance", "service"}  # Prometheus adds these two.
        for family in metrics.registry.collect()
        for sample in family.samples
    }
    exported["up"] = {"instance", "job"}
    series = re.findall(r"series: (\w+)\{(.*)\}", CASES.read_text())
    assert series
    for name, labels in series:
        assert set(re.findall(r"(\w+)=", labels)) <= exported[name]
    codes = {*ProblemCode, *ExperimentProblemCode}
    assert set(re.findall(r'code="(\w+)', CASES.read_text())) <= codes
