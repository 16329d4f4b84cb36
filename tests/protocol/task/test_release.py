"""The packages of a Roost release."""

from roost.protocol.task.release import Package, packages_of


def test_a_package_that_two_platforms_share_is_listed_once():
    shared, arm, x86 = (Package(name=name, sha256=name * 64, size=1) for name in "abc")
    assert packages_of({"arm": (shared, arm), "x86": (shared, x86)}) == {shared, arm, x86}
