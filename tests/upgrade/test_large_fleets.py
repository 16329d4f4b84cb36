"""Stored idle periods and a restricted phone bridge stay in effect.

``python -m tests.upgrade.test_large_fleets 1`` records both.
"""

import json
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from roost.manager.core.handle import ManagerCore
from roost.manager.core.states import IDLE_PERIOD, KNOWN_PROPLET, SINGLETON_ID
from roost.site.settings import SiteSettings

from tests.manager.core.test_pacing import paced_world
from tests.manager.world import make_world, starts
from tests.upgrade.test_waiting_states import dump, load

FOLDER = Path(__file__).parent / "large_fleets"


def record():
    world = paced_world()
    world.states[IDLE_PERIOD] = {SINGLETON_ID: 640.0}
    site = SiteSettings.parse((FOLDER.parent / "public_url/1/site.json").read_text())
    return {
        "states": [
            row for row in dump(ManagerCore, world) if row[0] in (IDLE_PERIOD, KNOWN_PROPLET)
        ],
        "site.json": replace(site, phones=("phone",)).dump(),
    }


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def test_recorded_settings_still_apply(path):
    recording, world = json.loads(path.read_text()), make_world()
    for kind, id_, state in load(ManagerCore, recording["states"]):
        world.states.setdefault(kind, {})[id_] = state
    world.wait(600)
    world.launch("t")
    assert starts(world) == [("p", 1)]
    assert json.loads(world.retained["proplets/pace"])["idle_period_s"] == 0
    assert SiteSettings.parse(recording["site.json"]).phones == ("phone",)


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    (FOLDER / f"{sys.argv[1]}.json").write_text(json.dumps(record(), indent=1) + "\n")
