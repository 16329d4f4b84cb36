"""The permissions of sensor users on launch topics."""

from roost.manager.core.bindings.topics import topics_of
from roost.site.acl import user_permissions

from tests.manager.core.test_sensor_messages import EVERY_MESSAGE_RULE, binding
from tests.manager.world import bindings_of


def test_sensors_may_publish_only_on_the_launch_topics_opened_to_them():
    """BIND-054, BROKER-017."""
    bindings = bindings_of(
        binding(f'{EVERY_MESSAGE_RULE}\nsensor = "{{$1}}"'),
        binding(f'{EVERY_MESSAGE_RULE}\nsensor = "gateway"', topic="z/#"),
        binding(topic="closed/+"),
    )
    nobody = dict.fromkeys(("proplets", "operators", "administrators", "analysts", "viewers"), ())
    sensors = ["plug", "gateway"]
    users = user_permissions(topics_of(bindings), sensors=sensors, user_prefix="", **nobody)
    assert [(users[name].write[1:], users[name].deny) for name in sensors] == [
        (["tele/plug/SENSOR"], []),
        (["tele/gateway/SENSOR", "z/#"], []),
    ]
