"""Directories of images, as people have them."""

import io
import itertools
import os
import struct
import sys
import tracemalloc
import zlib
from pathlib import Path

import numpy as np
import pytest
from PIL import Image
from roost.datasets import DatasetError, images, import_images, prepare_image
from roost.tables import import_table

from .graphs import linear, load, spec

RED, BLUE = (255, 0, 0), (0, 0, 255)


def encoded(image, kind="PNG", **options):
    file = io.BytesIO()
    image.save(file, kind, **options)
    return io.BytesIO(file.getvalue())


def pixels(image, shape, kind="PNG", **options):
    values = prepare_image(encoded(image, kind, **options), shape)
    return np.frombuffer(values, np.uint8).reshape(shape)


def write_images(root, *names):
    """Write a gray image for each name; image n has the level n."""
    for level, name in enumerate(names):
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        Image.new("L", (3 + level, 5), level).save(root / name, "PNG")
    return root


@pytest.mark.parametrize("kind", ["JPEG", "PNG", "TIFF", "WEBP"])
def test_exif_orientation_is_applied(kind):
    """DATASET-011. Orientation 6 turns the left half into the top."""
    image, exif = Image.new("RGB", (64, 64), BLUE), Image.Exif()
    image.paste(RED, (0, 0, 32, 64))
    exif[0x0112] = 6
    red = pixels(image, (3, 8, 8), kind, exif=exif)[0]
    assert red[:3].min() > 230
    assert red[5:].max() < 25


def _palette():
    image = Image.new("P", (4, 4), 1)
    image.putpalette([0, 0, 0, *RED])
    return image


@pytest.mark.parametrize(
    ("image", "options", "expected"),
    [
        (_palette(), {}, RED),
        (_palette(), {"transparency": 1}, (255, 255, 255)),
        (Image.new("RGBA", (4, 4), (0, 0, 0, 51)), {}, (204, 204, 204)),
        (Image.new("LA", (4, 4), (0, 0)), {}, (255, 255, 255)),
        (Image.new("CMYK", (4, 4), (0, 255, 255, 0)), {"kind": "JPEG"}, RED),
        (Image.new("I;16", (4, 4), 257 * 100), {}, (100, 100, 100)),
        (Image.new("I;16B", (4, 4), 257 * 100), {"kind": "TIFF"}, (100, 100, 100)),
        (Image.new("F", (4, 4), 0.2), {"kind": "TIFF"}, (51, 51, 51)),
        (Image.new("1", (4, 4), 1), {}, (255, 255, 255)),
    ],
)
def test_every_mode_becomes_opaque_rgb(image, options, expected):
    """DATASET-011."""
    assert tuple(pixels(image, (3, 2, 2), **options)[:, 0, 0]) == expected


def test_image_is_converted_and_cropped_to_the_requested_shape():
    """DATASET-010, DATASET-012."""
    values = np.random.default_rng(0).integers(0, 256, (4, 4, 3), np.uint8)
    image = Image.fromarray(values)
    np.testing.assert_array_equal(pixels(image, (4, 4, 3)), values)
    np.testing.assert_array_equal(pixels(image, (48,)), values.transpose(2, 0, 1).ravel())
    gray = values @ [0.299, 0.587, 0.114]
    np.testing.assert_allclose(pixels(image, (4, 4)), gray, atol=0.51)
    np.testing.assert_allclose(pixels(image, (1, 4, 2))[0], gray[:, 1:3], atol=0.51)
    with pytest.raises(DatasetError, match=r"shape \(2, 4, 4\) is not an image's"):
        pixels(image, (2, 4, 4))


def _bomb(side):
    png = encoded(Image.new("1", (1, 1))).getvalue()
    header = b"IHDR" + struct.pack(">II", side, side) + png[24:29]
    return png[:12] + header + struct.pack(">I", zlib.crc32(header)) + png[33:]


def test_stray_and_damaged_files_are_skipped_and_reported(tmp_path):
    """DATASET-013, DATASET-040."""
    root = write_images(tmp_path / "in", "cafe\u0301/A.JPG", "dog/2025/b.png", "dog/c", "loose.png")
    noise = np.random.default_rng(0).integers(0, 256, (64, 64), np.uint8)
    jpeg = encoded(Image.fromarray(noise), "JPEG").getvalue()
    strays = {"dog/.DS_Store": b"x", "dog/._b.png": b"x", "dog/Thumbs.db": b"x", "README": b"x"}
    strays |= {"dog/notes.txt": b"x", "dog/cut.jpg": jpeg[:-500], "dog/empty.png": b""}
    strays |= {"dog/big.png": _bomb(8_000), "dog/huge.png": _bomb(50_000), "docs/a.txt": b"x"}
    for name, content in strays.items():
        (root / name).parent.mkdir(exist_ok=True)
        (root / name).write_bytes(content)
    (root / "dog/loop").symlink_to(root / "dog")
    imported = import_images(root, tmp_path / "out", shape=(1, 2, 2))
    x, y = load(tmp_path / "out")
    assert (x.shape, x.dtype, x[:, 0, 0, 0].tolist()) == ((3, 1, 2, 2), np.uint8, [0, 1, 2])
    assert y.tolist() == [0, 1, 1]
    assert imported.description["classes"] == ["caf\xe9", "dog"]
    assert sorted(imported.notes) == [
        "skipped 1 file (not an image): dog/notes.txt",
        "skipped 1 file (not in a class directory): in/loose.png",
        "skipped 2 files (corrupt or truncated): dog/cut.jpg, dog/empty.png",
        "skipped 2 files (larger than 50 megapixels): dog/big.png, dog/huge.png",
    ]


@pytest.mark.parametrize(
    ("names", "classes", "labels", "held_out"),
    [
        (["set/Train/a/1.png", "set/Train/b/1.png", "set/val/b/1.png", "set/test/a/1.png"],
         ["a", "b"], [0, 1, 1], 1),
        (["train/a/1.png", "train/b/1.png"], ["a", "b"], [0, 1], 0),
        (["car/1.png", "test/1.png", "train/1.png"], ["car", "test", "train"], [0, 1, 2], 0),
        (["10/1.png", "2/1.png"], [*map(str, range(11))], [10, 2], 0),
    ],
)  # fmt: skip
def test_directory_layout_determines_classes_labels_and_holdout(
    tmp_path, names, classes, labels, held_out
):
    imported = import_images(write_images(tmp_path / "in", *names), tmp_path / "out")
    assert (imported.description["classes"], imported.held_out) == (classes, held_out)
    assert load(tmp_path / "out")[1].tolist() == labels


def test_labels_are_stored_in_the_models_order(tmp_path):
    root, out = write_images(tmp_path / "in", "Cat/1.png", "fox/1.png"), tmp_path / "out"
    import_images(root, out, spec(linear((1, 2, 2), (3,), classes=["fox", "dog", "cat"])))
    assert load(out)[1].tolist() == [2, 0]
    pets = spec(linear((1, 2, 2), (2,), classes=["dog", "cat"]))
    with pytest.raises(DatasetError, match="no class 'fox', only 'dog', 'cat'"):
        import_images(root, out, pets)
    for count in (2, 3):
        with pytest.raises(DatasetError, match=f"{count} classes without names"):
            import_images(root, out, spec(linear((1, 2, 2), (count,))))
    assert load(out)[1].tolist() == [2, 0]
    assert import_images(root, out, pets, leave_out=["fox"]).class_counts == {"cat": 1}
    import_images(root, out, spec(linear((4,), (4,), "mse")))
    assert load(out)[1] is None


def test_missing_decoder_error_names_the_package_to_install(tmp_path, monkeypatch):
    root = write_images(tmp_path / "in", "cat/1.png")
    (root / "cat/2.HEIC").write_bytes(b"\0\0\0\x18ftypheic" + bytes(40))
    monkeypatch.setattr(images, "_load_formats", images._load_formats.__wrapped__)
    monkeypatch.setitem(sys.modules, "pillow_heif", None)
    monkeypatch.delitem(Image.OPEN, "HEIF", raising=False)
    with pytest.raises(DatasetError, match=r"2\.HEIC .* `pip install pillow-heif`"):
        import_images(root, tmp_path / "out")
    monkeypatch.setitem(sys.modules, "PIL", None)
    with pytest.raises(DatasetError, match="`pip install pillow`"):
        import_images(root, tmp_path / "out")
    assert [path.name for path in tmp_path.iterdir()] == ["in"]


def test_memory_does_not_grow_with_the_images(tmp_path):
    root = write_images(tmp_path / "in", *(f"{n % 2}/{n}.png" for n in range(60)))
    prepare_image(root / "0/0.png", (3, 2, 2))  # loads the decoders
    tracemalloc.start()
    try:
        import_images(root, tmp_path / "out", shape=(3, 200, 200))
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < (tmp_path / "out/x.npy").stat().st_size / 4


def test_an_interrupted_import_never_mixes_old_and_new_data(tmp_path, monkeypatch):
    """DATASET-044."""
    root, out = write_images(tmp_path / "in", "a/1.png", "b/1.png"), tmp_path / "out"
    (tmp_path / "t.csv").write_text("u,v\n1.5,0\n2.5,1\n")
    for allowed in range(3):
        import_table(tmp_path / "t.csv", out, "v")
        calls, replace = itertools.count(), Path.replace

        def interrupt(source, target, calls=calls, allowed=allowed, replace=replace):
            if next(calls) == allowed:
                raise KeyboardInterrupt
            return replace(source, target)

        with monkeypatch.context() as patch:
            patch.setattr(Path, "replace", interrupt)
            with pytest.raises(KeyboardInterrupt):
                import_images(root, out)
        assert not (out / "x.npy").exists()
    import_images(root, out)
    assert sorted(path.name for path in out.iterdir()) == ["dataset.json", "x.npy", "y.npy"]
    import_table(tmp_path / "t.csv", out, "v")
    assert not (out / "dataset.json").exists()


def test_channels_last_needs_a_model(tmp_path):
    """DATASET-014. The guest would pass such samples to a flat input in the wrong order."""
    root = write_images(tmp_path / "in", "a/1.png", "b/1.png")
    with pytest.raises(DatasetError, match=r"channels last.*--model.*--shape 3,4,5"):
        import_images(root, tmp_path / "out", shape=(4, 5, 3))
    assert import_images(root, tmp_path / "out", shape=(4, 5, 1)).samples == 2
    assert import_images(root, tmp_path / "out", spec(linear((4, 5, 3), (2,), classes=["a", "b"])))


def test_an_import_deletes_the_files_of_a_killed_import(tmp_path):
    """DATASET-044. Text and time series use the same writer."""
    killed = tmp_path / ".import-killed"
    killed.mkdir()
    (killed / "x.npy").write_bytes(b"pixels")
    for path in (killed / "x.npy", killed):
        os.utime(path, (0, 0))
    import_images(write_images(tmp_path / "in", "a/1.png", "b/1.png"), tmp_path / "out")
    assert not list(tmp_path.glob(".import-*"))
