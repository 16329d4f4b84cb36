"""Code records and source snapshots that an earlier release stored stay readable."""

from roost.protocol.round.provenance import ModelCode
from roost.train.project.provenance import digest_sources
from roost.train.project.source_snapshots import SourceSnapshot

# Never change these records.
DIGEST = "7c18f1c5f1dcda2f3d3a1ac6156608f1e93f906d49dbc60ea4393c657dcdb0c8"
SNAPSHOT = b"\x81\xa9/train.py\x92\xa8__main__\xc4\x06x = 1\n"
LABEL = (
    f'{{"variants":[{{"sources":"{DIGEST}","devices":["a"],"count":1}}],'
    '"libraries":{"python":["3.11.2"]}}'
)


def test_stored_sources_have_the_digest_that_the_label_recorded(tmp_path):
    """Otherwise, devices on different releases would appear to run different code."""
    (tmp_path / "snapshot").write_bytes(SNAPSHOT)
    sources = SourceSnapshot(tmp_path / "snapshot", is_first_round=False).read()
    assert digest_sources(sources.values()) == DIGEST
    assert ModelCode.from_label(LABEL).describe() == f"{DIGEST[:12]} on a; python 3.11.2"
