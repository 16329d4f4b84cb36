"""Fine-tune all weights of a language model: `python train.py CHECKPOINT`.

The text is generated, so no data is needed. Each device gets a different share of the sentences.
"""

import itertools
import random
import sys

import roost.train as fl
import torch
from transformers import AutoModelForCausalLM, AutoTokenizer

CONTEXT, BATCH_SIZE = 32, 4  # tokens per window, and windows per step

checkpoint = sys.argv[1] if len(sys.argv) > 1 else "HuggingFaceTB/SmolLM2-135M-Instruct"
tokenizer = AutoTokenizer.from_pretrained(checkpoint)
model = AutoModelForCausalLM.from_pretrained(checkpoint, dtype="auto")


def tokenize(sentences):
    """Return the text as windows of tokens."""
    return torch.tensor(tokenizer(" ".join(sentences)).input_ids).unfold(0, CONTEXT, CONTEXT)


def compute_loss(windows):
    """Return the mean cross-entropy of predicting each next token."""
    return model(input_ids=windows, labels=windows).loss


def evaluate():
    """Return the loss on sentences that no device trains on."""
    model.eval()
    with torch.no_grad():
        return {"loss": compute_loss(test_set).item()}


sentences = [
    f"Sensor {number} in the {room} reports {state}."
    for number, room, state in itertools.product(
        range(1, 9), ("attic", "barn", "cellar", "garage"), ("frost", "smoke", "a leak", "no fault")
    )
]
random.Random(0).shuffle(sentences)
test_set, train_set = tokenize(sentences[:12]), fl.shard(tokenize(sentences[12:]))

fl.evaluate(evaluate, samples=len(test_set))
for settings in fl.rounds(model, samples=len(train_set)):
    model.train()
    # Plain SGD keeps no state. AdamW would take twice the model's size in addition.
    optimizer = torch.optim.SGD(model.parameters(), lr=settings.get("lr", 0.02))
    for _ in range(settings.get("steps", 2)):
        compute_loss(train_set[torch.randint(len(train_set), (BATCH_SIZE,))]).backward()
        torch.nn.utils.clip_grad_norm_(model.parameters(), 5.0)
        optimizer.step()
        optimizer.zero_grad()
print(f"held-out loss {evaluate()['loss']:.2f}")
