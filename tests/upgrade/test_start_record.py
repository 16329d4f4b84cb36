"""A server's `starts.json` keeps the count of its early exits."""

from roost.chassis.early_exits import FILE_NAME, EarlyExitCounter
from roost.wire.service_messages import EarlyExits

# Never change this record.
RECORD = '{"count": 5, "first_at": 1798862400.0, "last_at": 1798862460.0}'


def test_recorded_starts_are_counted(tmp_path):
    (tmp_path / FILE_NAME).write_text(RECORD)
    counter = EarlyExitCounter(tmp_path, lambda: 1798862490.0)
    assert counter.check() == EarlyExits(count=5, for_s=90)
