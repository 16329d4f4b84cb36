"""The guide to forecasting and anomaly detection on real readings, against scikit-learn."""

import json
import runpy
from contextlib import ExitStack

import numpy as np
import pytest
from paho.mqtt.publish import multiple
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.tables.series_rows import SeriesSpec
from sklearn.covariance import EmpiricalCovariance
from sklearn.ensemble import HistGradientBoostingRegressor
from sklearn.linear_model import Ridge
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler

from tests.support.collected_series import cut_samples
from tests.support.ports import free_port
from tests.support.tutorial import Page, Tutorial
from tests.support.uv import ROOT
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.extra, pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]
DEVICES, FORECAST = ("north", "bench", "south"), SeriesSpec(12, "temperature", 5)
SENSORS = ("Temperature", "Humidity", "Light", "CO2")


def publish(rows, port):
    messages = [
        (f"office/{name.lower()}", json.dumps({"value": float(row[name]), "time": row["date"]}), 1)
        for row in rows
        for name in SENSORS
    ]
    multiple(messages, hostname="127.0.0.1", port=port)


def readings(rows):
    return [{name.lower(): float(row[name]) for name in SENSORS} for row in rows]


def as_matrix(rows):
    return np.array([[*row.values()] for row in rows])


def last_answers(log, rows, count):
    """Wait for the answer to the last row, and return those to the last `count` rows."""
    ids = [f"{row['date'].replace(' ', 'T')}Z" for row in rows[-count:]]
    wait_until(lambda: ids[-1] in log.read_text())
    answers = [json.loads(line) for line in log.read_text().splitlines() if line[:1] == "{"]
    by_id = {answer.get("id"): answer for answer in answers}
    return [by_id[id_] for id_ in ids]


def check_forecasts(log, week, later):
    test = as_matrix(cut_samples(FORECAST, readings(later)))
    answers = last_answers(log, later, len(test) + FORECAST.horizon)[: len(test)]
    changes = [answer["predicted temperature"] - answer["last_value"] for answer in answers]
    pooled = np.vstack([as_matrix(cut_samples(FORECAST, readings(rows))) for rows in week])
    references = [
        np.abs(model.fit(pooled[:, :-1], pooled[:, -1]).predict(test[:, :-1]) - test[:, -1]).mean()
        for model in (make_pipeline(StandardScaler(), Ridge()), HistGradientBoostingRegressor())
    ]
    error, baseline = np.abs(changes - test[:, -1]).mean(), np.abs(test[:, -1]).mean()
    print(f"served: {error:.4f}, last value: {baseline:.4f}, scikit-learn: {references}")
    assert error < baseline
    assert error < 1.05 * min(references)


def check_anomalies(log, week, later):
    """The last reading has a sensor that is stuck at a value that is normal at other times."""
    *answers, stuck = last_answers(log, later, len(later))
    pooled = np.vstack([as_matrix(readings(rows)) for rows in week])
    test = as_matrix(readings(later[:-1]))
    reference = EmpiricalCovariance().fit(pooled).mahalanobis(test)
    # Monday's CO2 and humidity are far above those of the week before, which is no false alarm.
    is_familiar = ((pooled.min(0) <= test) & (test <= pooled.max(0))).all(1)
    scores = [answer["anomaly_score"] for answer in answers]
    false_alarms = np.array([answer["anomaly"] for answer in answers])[is_familiar].mean()
    print(f"false alarms: {false_alarms:.4f}, stuck: {stuck}")
    assert scores == pytest.approx(np.sqrt(reference), rel=0.02)
    assert false_alarms < 0.01
    assert (stuck["anomaly"], stuck["cause"]) == (True, "co2")


def test_both_loops_match_scikit_learn_on_the_following_days(learner):
    """SERIES-010, SERIES-012, SERIES-020, SERIES-021, SERIES-030."""
    learner.run("roost examples")
    read = runpy.run_path(str(ROOT / "examples/sensors/replay.py"))["read"]
    cache, ports = learner.home / "downloads", {device: free_port() for device in DEVICES}
    week = [read(device, ("wed", "thu", "fri", "sat", "sun"), cache) for device in DEVICES]
    later = read("north", ("mon", "tue"), cache)
    later[-1] |= {"Temperature": "19.5", "Light": "0", "Humidity": "20", "CO2": "1200"}
    typed = {
        "1884": "",
        "listen 127.0.0.1": f"listen 127.0.0.1:{free_port(others=2)} --port {free_port()}",
        "mosquitto -c": f"{find_mosquitto()} -c",
        "--on hall=a": "--on hall=a --monitor 1",
    }
    setup = Tutorial(Page("serving.md"), learner, typed)
    guide = Tutorial(Page("../guides/training/forecasts-and-anomalies.md"), learner, typed)
    with guide, ExitStack() as stack:
        stack.enter_context(setup.running("server", "round start"))
        for device, rows in zip(DEVICES, week, strict=True):
            typed |= {"north": device, "1884": str(ports[device])}
            typed |= {"data collect": f"data collect --interval 1 --dir {device}"}
            typed |= {"data local-broker": f"data local-broker --dir {device}"}
            setup.run("enroll")
            stack.enter_context(setup.running_jobs("start"))
            guide.run("broker", "forecast", "anomalies")
            publish(rows, ports[device])
        for device, rows in zip(DEVICES, week, strict=True):
            for name, count in {"air": len(rows) - 16, "health": len(rows)}.items():
                status = f"roost data collect --dataset {name} --dir {device}"
                learner.run_until(status, f"readings: {count} stored")
        output = guide.run("train forecast")
        assert " (last value 0." in output
        assert "anomaly_rate" in guide.run("train anomalies")
        secure = "roost experiment start --dataset health --model secure --rounds 1 --sum-of 3"
        assert "anomaly_rate" in learner.run(secure)
        refusal = learner.run("roost experiment start --dataset health --epsilon 3", code=None)
        assert "an anomaly detector with differential privacy" in refusal

        logs = {}
        for name in ("air", "health"):
            topics = f"-t {name}/predictions -t '$SYS/broker/version'"
            command = f"mosquitto_sub -p {ports['north']} -q 1 {topics}"
            logs[name] = stack.enter_context(learner.running(command, "\n"))
        publish(later, ports["north"])
        check_forecasts(logs["air"], week, later)
        check_anomalies(logs["health"], week, later)
