"""Conversion of Hugging Face models, compared with what their own library computes."""

import json
import re

import numpy as np
import pytest
from roost.client.errors import UsageError
from roost.datasets import ModelInput, prepare_text
from roost.modeling.graph_inference import predict_images, predict_texts
from roost.modeling.pretrained.conversion import load_classifier, model_from_pretrained
from roost.modeling.torch_models import model_from_torch
from roost.modeling.training_memory import estimate_training_memory

from tests.support.pretrained import require, save_image_model, save_text_model

pytestmark = [pytest.mark.extra, pytest.mark.slow]

TEXTS = ["the card", "Why wasn't my payment accepted?"]


def trained_names(model):
    return {n["name"] for n in json.loads(model.metadata["graph"])["nodes"] if n.get("trained")}


def assert_predicts_like(model, original, tokenizer):
    for text, result in zip(TEXTS, predict_texts(model, TEXTS), strict=True):
        expected = original(**tokenizer(text, return_tensors="pt")).logits.softmax(1)[0, 1].item()
        assert result["probabilities"]["yes"] == pytest.approx(expected, abs=1e-5)


def test_a_text_classifier_with_lora_starts_from_its_own_predictions(tmp_path):
    """DATASET-061: padding has no effect."""
    original = save_text_model(tmp_path, "ForSequenceClassification", id2label={0: "no", 1: "yes"})
    notes = []
    model = model_from_pretrained(tmp_path, lora=2, notify=notes.append)
    assert re.search(r"batches of 8 needs \d+ MB", notes[-1])
    assert_predicts_like(model, *original)
    adapters = {name for name in trained_names(model) if "lora_" in name}
    assert adapters
    assert trained_names(model) - adapters == {"head.weight", "head.bias"}


def test_a_users_module_gets_its_own_tokenizer_and_mask(tmp_path):
    original, tokenizer = save_text_model(tmp_path, "ForSequenceClassification")
    (tmp_path / "text.txt").write_text(TEXTS[1])
    module = type(original).from_pretrained(tmp_path)
    model = model_from_torch(module, tmp_path / "text.txt", "cross_entropy", classes=["no", "yes"])
    assert_predicts_like(model, original, tokenizer)
    assert model.tensors.keys() == original.state_dict().keys()


def test_a_users_module_can_name_a_tokenizer(tmp_path):
    nn, (_, tokenizer) = require("torch").nn, save_text_model(tmp_path)
    example, options = np.ones((1, 5), int), {"tokenizer": str(tmp_path)}
    model = model_from_torch(
        nn.EmbeddingBag(len(tokenizer), 2), example, "cross_entropy", **options
    )
    tokens = prepare_text(TEXTS[0], ModelInput.from_metadata(model.metadata))
    assert tokens == tokenizer(TEXTS[0], padding="max_length", max_length=5)["input_ids"]
    with pytest.raises(UsageError, match="only for classifiers"):
        model_from_torch(nn.Embedding(*[len(tokenizer)] * 2), example, "cross_entropy", **options)


@pytest.mark.parametrize("mode", ["cls_token", "mean_tokens", "max_tokens"])
def test_a_sentence_transformer_uses_its_own_pooling(mode, tmp_path):
    torch, (original, tokenizer) = require("torch"), save_text_model(tmp_path)
    (tmp_path / "modules.json").write_text('[{"type": "models.Pooling", "path": "pool"}]')
    (tmp_path / "pool").mkdir()
    (tmp_path / "pool/config.json").write_text(json.dumps({f"pooling_mode_{mode}": True}))
    module, example = load_classifier(tmp_path, classes=["a", "b"])
    module.head = torch.nn.Identity()
    states = original(**tokenizer("a", return_tensors="pt"))[0][0]
    pooled = {"cls_token": states[0], "mean_tokens": states.mean(0), "max_tokens": states.amax(0)}
    features = module.train()(torch.tensor(example.batch[-1:]))[0]
    torch.testing.assert_close(features / features.norm(), pooled[mode] / pooled[mode].norm())


def test_an_image_classifier_keeps_its_crop_and_normalization(tmp_path):
    """DATASET-017."""
    original = save_image_model(tmp_path)
    pixels = np.random.default_rng(0).integers(256, size=(64, 96, 3), dtype=np.uint8)
    image = require("PIL.Image").fromarray(pixels)
    image.save(tmp_path / "photo.png")
    processor = require("transformers").ConvNextImageProcessorPil.from_pretrained(tmp_path)
    expected = original(**processor(image, return_tensors="pt")).logits.softmax(1)[0, 1].item()
    model = model_from_pretrained(tmp_path)
    (result,) = predict_images(model, [tmp_path / "photo.png"])
    assert result["probabilities"]["1"] == pytest.approx(expected, abs=1e-5)
    assert trained_names(model) == {"head.weight", "head.bias"}
    assert '"batch_norm"' not in model.metadata["graph"]
    assert estimate_training_memory(model).feature_bytes == 4 * 8


def test_an_image_processor_that_devices_cannot_reproduce_is_refused(tmp_path):
    save_image_model(tmp_path, rescale_factor=1 / 127.5)
    with pytest.raises(UsageError, match="cannot reproduce"):
        model_from_pretrained(tmp_path)


@pytest.mark.parametrize(
    ("config", "options", "message"),
    [
        ({}, {"classes": ()}, "add one with --classes"),
        ({}, {"classes": ["a"]}, "at least two"),
        ({}, {"lora": 0}, "rank from 1"),
        ({}, {"shape": [2]}, "room for the special"),
        ({}, {"shape": [513]}, "at most 512 tokens"),
        ({"num_hidden_layers": 2}, {}, "lacks the weights"),
        ({"model_type": "own", "auto_map": {"AutoConfig": "own.Config"}}, {}, "never runs"),
    ],
)
def test_an_unsuitable_model_is_refused(config, options, message, tmp_path):
    save_text_model(tmp_path)
    file = tmp_path / "config.json"
    file.write_text(json.dumps(json.loads(file.read_text()) | config))
    (tmp_path / "own.py").write_text("raise SystemExit('the code ran')")
    with pytest.raises(UsageError, match=message):
        model_from_pretrained(tmp_path, **{"classes": ["a", "b"], **options})


def test_missing_files_are_named(tmp_path):
    with pytest.raises(UsageError, match="not a directory"):
        model_from_pretrained(tmp_path / "absent")
    with pytest.raises(UsageError, match="has no config"):
        model_from_pretrained(tmp_path)
    save_text_model(tmp_path)
    (tmp_path / "tokenizer.json").unlink()
    with pytest.raises(UsageError, match="has no tokenizer"):
        model_from_pretrained(tmp_path, classes=["a", "b"])


def test_a_language_model_converts_without_its_cache():
    transformers = require("transformers")
    sizes = {"vocab_size": 20, "hidden_size": 16, "intermediate_size": 8, "num_hidden_layers": 1}
    config = transformers.LlamaConfig(num_attention_heads=4, num_key_value_heads=2, **sizes)
    module = transformers.LlamaForCausalLM(config)
    model = model_from_torch(module, np.arange(12).reshape(2, 6), "cross_entropy")
    assert model.metadata["output_shape"] == "[6, 20]"
    assert module.config.use_cache
