"""A long experiment outlives its server and then its broker, without any intervention."""

from pathlib import Path

import pytest

from .site import running_site
from .training import Training

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.extra, pytest.mark.thorough]

ROUNDS = 50


def test_fifty_rounds_survive_the_loss_of_the_server_and_of_the_broker(tmp_path: Path) -> None:
    """Both hosts are lost in mid-round; PostgreSQL, S3 and HAProxy run on a third host."""
    with running_site(tmp_path, devices=3) as site:
        expected = Training(site, "undisturbed").run(ROUNDS)
        assert len(set(expected)) == ROUNDS + 1

        training = Training(site, "disturbed")
        server, (broker,) = site.leader(), site.brokers_in_use()
        training.start(ROUNDS)
        for machine, rounds in ((server, 15), (broker, 30)):
            training.await_rounds(rounds)
            with training.held_in_mid_round():
                machine.host.cut_off()
        assert training.finish() == expected
        assert site.leader() is site.other(server)
        assert site.brokers_in_use() == [site.other(broker)]
