"""Series and text are read under their stored mapping, and unusable image folders are named."""

import numpy as np
import pytest
from roost.datasets import SeriesOptions, import_images, import_series, import_text
from roost.datasets.detection import detect_kind
from roost.tables import TableError


def import_windows(folder, text, **options):
    (folder / "t.csv").write_text(text)
    import_series(
        folder / "t.csv", folder / "out", None, SeriesOptions(window=2, holdout=0, **options)
    )
    return np.load(folder / "out/x.npy").reshape(-1, 2).tolist()


@pytest.mark.parametrize("periods", ["2021-W01|2020-W53|2020-W52", "Q1 2021|Q4 2020|Q3 2020"])
def test_an_unrecognized_time_column_is_asked_once(tmp_path, periods):
    text = "period,cases\n{},9\n{},7\n{},4\n".format(*periods.split("|"))
    with pytest.raises(TableError, match="--time-column COLUMN"):
        import_windows(tmp_path, text)
    assert import_windows(tmp_path, text, time="period") == [[4, 7], [7, 9]]
    assert import_windows(tmp_path, text) == [[4, 7], [7, 9]]
    import_windows(tmp_path, text, time="none")
    assert import_windows(tmp_path, text) == [[9, 7], [7, 4]]


def test_the_source_column_is_stored(tmp_path):
    text = "Chick,Day,weight\n1,0,44\n1,1,50\n2,0,40\n2,1,47\n"
    import_windows(tmp_path, text, time="Day", source="Chick")
    assert import_windows(tmp_path, text) == [[44, 50], [40, 47]]


def test_the_text_column_is_stored(tmp_path):
    file, out = tmp_path / "t.csv", tmp_path / "out"
    file.write_text("title,body\nab,some words\ncd,other words\n")
    first = import_text(file, out, text_column="body")
    assert import_text(file, out).preview == first.preview
    with pytest.raises(TableError, match="specify the text column"):
        import_text(file, out, reset_mapping=True)


@pytest.mark.extra
def test_segmentation_masks_are_not_a_class(tmp_path):
    for name in ("images", "Masks"):
        (tmp_path / "in" / name).mkdir(parents=True)
        (tmp_path / "in" / name / "1.pgm").write_bytes(b"P5 1 1 255 a")
    with pytest.raises(TableError, match="Masks/ holds segmentation masks"):
        import_images(tmp_path / "in", tmp_path / "out")
    assert import_images(tmp_path / "in", tmp_path / "out", leave_out=["Masks"]).samples == 1


@pytest.mark.parametrize("name", ["1.dcm", "IM0001", "1.2.840.7"])
def test_dicom_files_are_named(tmp_path, name):
    (tmp_path / name).write_bytes(bytes(128) + b"DICM")
    with pytest.raises(TableError, match="has DICOM files"):
        detect_kind([tmp_path])


def test_only_a_column_that_contradicts_the_row_order_raises_the_question(tmp_path):
    with pytest.raises(TableError, match="among 'Day'"):
        import_windows(tmp_path, "Day,g\n0,44\n1,50\n2,57\n0,40\n1,47\n2,49\n")
    assert import_windows(tmp_path, "x,y\n0.3,12\n-0.1,17\n0.8,11\n")  # as in 0.3.0
