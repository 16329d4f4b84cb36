"""The tutorial on boosted trees: from CSV files, through a crash, to a served model."""

import json
import shlex
from dataclasses import replace

import pandas as pd
import pytest
from roost.client import connect
from roost.site.broker_config.mosquitto import find_mosquitto

from tests.support.ports import free_port
from tests.support.tutorial import Page, Tutorial
from tests.support.waiting import DEADLINE_S, wait_until
from tests.system.docs.test_statistics import Study

pytestmark = [pytest.mark.extra, pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]
RISK = "probability of died = yes"
INPUTS = ["age", "bmi", "sex", "smoker", "treatment"]


def test_the_served_risks_equal_those_of_xgboost_after_a_crash(learner):
    user, port, local_port = replace(learner, timeout_s=4 * DEADLINE_S), free_port(), free_port()
    typed = {
        "1884": str(local_port),  # First, since the other ports may contain these digits.
        "listen 127.0.0.1": f"listen 127.0.0.1:{free_port(others=2)} --port {port}",
        "mosquitto -p": f"{find_mosquitto()} -p",
    }
    with Tutorial(Page("boosted-trees.md"), user, typed) as tutorial:

        def run_server():
            script = f"trap 'kill $!; wait' INT\n{tutorial.command('server')}wait"
            return user.running(script, "round start")

        with run_server(), tutorial.running_jobs("devices"), tutorial.running_jobs("broker"):
            Study(user.home).wait_for_presences(b'"sums"', 3)
            tutorial.run("import", "train")
            experiment = connect(f"mqtt://127.0.0.1:{port}").experiments("risk")
            wait_until(
                lambda: experiment.state().fit,
                "three trees are grown",
                accept=lambda fit: fit and fit.trees >= 3,
                deadline_s=2 * DEADLINE_S,
                max_pause_s=0.02,
            )
            tutorial.run("progress", "kill")  # The progress shows that the fit is still running.
            with run_server():
                tutorial.run("watch", "serve")
                user.run_until(tutorial.command("ask"), RISK)
                answer = json.loads(tutorial.run("ask"))
                tutorial.save("risk.py")
                exported = float(tutorial.run("export").splitlines()[-1])
                assert answer[RISK] == pytest.approx(exported, abs=1e-4)

                rows = pd.read_csv(user.home / "west.csv")[INPUTS].head(60)
                assert rows.bmi.isna().any()
                lines = rows.to_json(orient="records", lines=True)
                (user.home / "west.json").write_text(lines)
                ask = tutorial.command("ask").splitlines()[-1].rpartition(" -m ")[0]
                script = "\n".join(f"{ask} -m {shlex.quote(row)}" for row in lines.splitlines())
                served = [json.loads(line)[RISK] for line in user.run(script).splitlines()]
                expected = [*map(float, user.run("python risk.py west.json").split())]
                assert served == pytest.approx(expected, abs=1e-4)
                assert len(set(served)) > 10
