"""A stand-in for the parts of `transformers` that the large-model guide uses.

The model is a bigram language model with tied weights, which needs only PyTorch.
"""

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import torch
from safetensors.torch import load_file


class Config(SimpleNamespace):
    """A model's configuration."""

    def to_dict(self) -> dict[str, Any]:
        """Return the fields."""
        return dict(vars(self))

    to_diff_dict = to_dict

    def to_json_string(self, use_diff: bool = True) -> str:  # noqa: ARG002
        """Return the content of `config.json`."""
        return json.dumps(vars(self), default=str)


class AutoModelForCausalLM(torch.nn.Module):
    """An embedding and an output layer that share their weights."""

    def __init__(self, config: Config) -> None:
        super().__init__()
        self.config = config
        self.embed_tokens = torch.nn.Embedding(config.vocab_size, config.hidden_size)
        self.norm = torch.nn.LayerNorm(config.hidden_size)
        self.lm_head = torch.nn.Linear(config.hidden_size, config.vocab_size, bias=False)
        self.lm_head.weight = self.embed_tokens.weight

    @property
    def dtype(self) -> torch.dtype:
        """The type of the weights."""
        return self.norm.weight.dtype

    @classmethod
    def from_pretrained(cls, folder: str, dtype: str = "auto") -> "AutoModelForCausalLM":  # noqa: ARG003
        """Load a checkpoint directory, sharded or not, in its own type."""
        model = cls(Config(**json.loads(Path(folder, "config.json").read_text())))
        tensors = {}
        for shard in Path(folder).glob("model*.safetensors"):
            tensors |= load_file(shard)
        model.to(tensors["embed_tokens.weight"].dtype)
        model.load_state_dict({"lm_head.weight": tensors["embed_tokens.weight"], **tensors})
        return model

    def forward(self, input_ids: torch.Tensor, labels: torch.Tensor) -> SimpleNamespace:
        """Return the loss of predicting each next token."""
        logits = self.lm_head(self.norm(self.embed_tokens(input_ids[:, :-1]))).float()
        loss = torch.nn.functional.cross_entropy(logits.flatten(0, 1), labels[:, 1:].flatten())
        return SimpleNamespace(loss=loss)


class AutoTokenizer:
    """A tokenizer whose tokens are bytes."""

    @classmethod
    def from_pretrained(cls, folder: str) -> "AutoTokenizer":
        """Check that the directory has a tokenizer."""
        json.loads(Path(folder, "tokenizer.json").read_text())
        return cls()

    def __call__(self, text: str) -> SimpleNamespace:
        """Return the text's tokens."""
        return SimpleNamespace(input_ids=list(text.encode()))
