"""Models written as in tutorials and papers. `MODELS` gives each one's input and loss."""

# ruff: noqa: D101, D102, N812, N806
import math

import torch
import torch.nn.functional as F
from torch import nn


class MnistNet(nn.Module):
    def __init__(self):
        super().__init__()
        self.conv1, self.conv2 = nn.Conv2d(1, 4, 5), nn.Conv2d(4, 6, 3)
        self.drop, self.fc1, self.fc2 = nn.Dropout2d(), nn.Linear(24, 12), nn.Linear(12, 5)

    def forward(self, x):
        x = F.relu(F.max_pool2d(self.conv1(x), 2))
        x = F.relu(F.max_pool2d(self.drop(self.conv2(x)), 2)).view(-1, 24)
        return F.log_softmax(
            self.fc2(F.dropout(F.relu(self.fc1(x)), training=self.training)), dim=1
        )


class ResNet(nn.Module):
    def __init__(self):
        super().__init__()
        self.stem = nn.Sequential(nn.Conv2d(3, 4, 3, 1, 1, bias=False), nn.BatchNorm2d(4))
        self.conv, self.bn = nn.Conv2d(4, 8, 3, 2, 1, bias=False), nn.BatchNorm2d(8)
        self.relu, self.fc = nn.ReLU(inplace=True), nn.Linear(8, 5)
        self.stem[0].requires_grad_(requires_grad=False)

    def forward(self, x):
        x = self.relu(self.stem(x))
        out = self.bn(self.conv(x))
        out += F.pad(x[:, :, ::2, ::2], (0, 0, 0, 0, 2, 2))
        out = F.avg_pool2d(self.relu(out), out.size()[3])
        return self.fc(out.view(out.size(0), -1))


class MobileNet(nn.Module):
    def __init__(self):
        super().__init__()
        self.expand = nn.Sequential(nn.Conv2d(3, 8, 1), nn.GroupNorm(2, 8), nn.ReLU6(inplace=True))
        self.depthwise = nn.Sequential(
            nn.Conv2d(8, 8, 3, 2, 1, groups=8), nn.Hardswish(inplace=True)
        )
        self.excite = nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Conv2d(8, 8, 1), nn.Hardsigmoid())
        self.fc = nn.Linear(8, 5)

    def forward(self, x):
        x = self.depthwise(self.expand(x))
        return self.fc((x * self.excite(x).expand_as(x)).mean([2, 3]))


class UNet(nn.Module):
    def __init__(self):
        super().__init__()
        self.down = nn.Sequential(
            nn.Conv2d(3, 4, 3, padding=1, padding_mode="reflect"),
            nn.InstanceNorm2d(4),
            nn.LeakyReLU(0.2),
        )
        self.up, self.out = (
            nn.ConvTranspose2d(4, 2, 3, 2, 1, 1),
            nn.Conv2d(14, 5, 3, padding="same"),
        )

    def forward(self, x):
        skip = self.down(x)
        low = F.max_pool2d(skip, 2)
        smooth = F.interpolate(low, scale_factor=2, mode="bilinear", align_corners=True)
        return self.out(torch.cat([skip, self.up(low), smooth, F.interpolate(low, size=8)], dim=1))


def accelerometer_cnn():
    return nn.Sequential(
        *(
            nn.Conv1d(3, 6, 3, dilation=2, bias=False),
            nn.BatchNorm1d(6),
            nn.PReLU(6),
            nn.MaxPool1d(2),
        ),
        *(nn.ConvTranspose1d(6, 4, 2, 2), nn.ELU(), nn.AvgPool1d(2), nn.Upsample(scale_factor=2)),
        *(nn.AdaptiveMaxPool1d(2), nn.Flatten(), nn.Dropout(), nn.Linear(8, 1), nn.Sigmoid()),
    )


class BiLstm(nn.Module):
    def __init__(self):
        super().__init__()
        self.lstm = nn.LSTM(3, 5, 2, batch_first=True, bidirectional=True, dropout=0.2)
        self.fc = nn.Linear(25, 5)

    def forward(self, x):
        h0 = torch.zeros(4, x.size(0), 5).to(x.device)
        out, (h, c) = self.lstm(x, (h0, x.new_zeros(4, len(x), 5)))
        return self.fc(torch.cat((out[:, -1, :], h[-2], h[-1], c[1]), 1))


class TiedLanguageModel(nn.Module):
    def __init__(self):
        super().__init__()
        self.encoder, self.rnn = nn.Embedding(11, 6, padding_idx=0), nn.GRU(6, 6, 2)
        self.decoder = nn.Linear(6, 11)
        self.decoder.weight = self.encoder.weight

    def forward(self, x):
        output, hidden = self.rnn(self.encoder(x.t()))
        return self.decoder(output.transpose(0, 1).reshape(-1, 6)), hidden


class Gpt(nn.Module):
    def __init__(self):
        super().__init__()
        self.wte, self.wpe, self.ln = nn.Embedding(11, 8), nn.Embedding(16, 8), nn.LayerNorm(8)
        self.c_attn, self.head = nn.Linear(8, 24), nn.Linear(8, 11, bias=False)
        self.register_buffer("bias", torch.tril(torch.ones(16, 16)).view(1, 1, 16, 16))

    def forward(self, idx):
        B, T = idx.size()
        x = self.wte(idx) + self.wpe(torch.arange(0, T, dtype=torch.long, device=idx.device))
        q, k, v = (
            t.view(B, T, 2, 4).transpose(1, 2) for t in self.c_attn(self.ln(x)).split(8, dim=2)
        )
        att = (q @ k.transpose(-2, -1)) * (1.0 / math.sqrt(k.size(-1)))
        att = F.softmax(att.masked_fill(self.bias[:, :, :T, :T] == 0, float("-inf")), dim=-1)
        y = att @ v + F.scaled_dot_product_attention(
            q, k, v, dropout_p=0.1 * self.training, is_causal=True
        )
        return self.head(
            F.gelu(x + y.transpose(1, 2).contiguous().view(B, T, 8), approximate="tanh")
        )


class TextEncoder(nn.Module):
    def __init__(self):
        super().__init__()
        self.embedding, self.fc = nn.Embedding(11, 8), nn.Linear(8, 5)
        layer = nn.TransformerEncoderLayer(8, 2, 16, batch_first=True)
        self.encoder = nn.TransformerEncoder(layer, 1, enable_nested_tensor=False)
        self.register_buffer("pe", torch.arange(160.0).view(20, 8).sin(), persistent=False)

    def forward(self, tokens):
        x = self.embedding(tokens) * math.sqrt(8) + self.pe[: tokens.size(1)]
        causal = torch.triu(torch.ones(6, 6, dtype=torch.bool), diagonal=1)
        x = self.encoder(x, mask=causal, src_key_padding_mask=tokens == 0, is_causal=False)
        mask = (tokens != 0).unsqueeze(-1).float()
        return self.fc((x * mask).sum(1) / mask.sum(1).clamp(min=1e-9))


class CausalEncoder(nn.Module):
    def __init__(self):
        super().__init__()
        self.embedding, self.fc = nn.Embedding(11, 8), nn.Linear(8, 11)
        layer = nn.TransformerEncoderLayer(8, 2, 16, activation="gelu", norm_first=True)
        self.encoder = nn.TransformerEncoder(layer, 1, enable_nested_tensor=False)

    def forward(self, tokens):
        mask = nn.Transformer.generate_square_subsequent_mask(tokens.size(1))
        return self.fc(self.encoder(self.embedding(tokens).permute(1, 0, 2), mask))


class VisionTransformer(nn.Module):
    def __init__(self):
        super().__init__()
        self.patches, self.cls = nn.Conv2d(3, 8, 4, 4), nn.Parameter(torch.randn(1, 1, 8))
        self.attention = nn.MultiheadAttention(8, 2, dropout=0.1, batch_first=True)
        self.head = nn.Sequential(nn.RMSNorm(8), nn.Linear(8, 10), nn.GLU())

    def forward(self, x):
        x = self.patches(x).flatten(2).transpose(1, 2)
        x = torch.cat((self.cls.repeat(x.shape[0], 1, 1), x), dim=1)
        x = x + self.attention(x, x, x)[0]
        weights = torch.einsum("bid,bjd->bij", F.normalize(x, dim=-1), x).softmax(1)
        return self.head(torch.bmm(weights, x)[:, 0])


class Forecaster(nn.Module):
    def __init__(self):
        super().__init__()
        self.cell, self.rnn = nn.LSTMCell(3, 4), nn.RNN(4, 4, batch_first=True, bias=False)
        self.fc = nn.Linear(4, 1)

    def forward(self, x):
        h, c, outputs = torch.zeros(x.size(0), 4), torch.zeros(x.size(0), 4), []
        for step in x.unbind(1):
            h, c = self.cell(step, (h, c))
            outputs += [h]
        return self.fc(self.rnn(torch.stack(outputs, 1))[0].max(dim=1)[0]).squeeze()


class Formulas(nn.Module):
    """Calls the remaining operators that the converter composes from others."""

    def __init__(self):
        super().__init__()
        self.fc, self.frozen = nn.Linear(3, 4), nn.BatchNorm1d(9)

    def train(self, mode=True):
        super().train(mode)
        self.frozen.eval()
        return self

    def forward(self, x):
        x = self.frozen(self.fc(x))
        a, b = x.chunk(2, -1)
        last = (a[..., 0] > 0).sum(1) - 1
        parts = [
            *(x[torch.arange(len(x)), last], x.gather(1, (a > 0).long()), x.cumsum(1), x.erf()),
            F.channel_shuffle(x, 3),
            *(
                F.selu(x),
                F.celu(x, 2),
                F.mish(x),
                F.softplus(x, 2),
                F.logsigmoid(x),
                F.silu(x),
                1 - x,
            ),
            *(
                x.abs().log1p(),
                (x**2 + 1).rsqrt(),
                torch.where(a > b, a, -b),
                torch.max(a, b),
                x.tril(),
            ),
            *(x.std(1), x.var((1, 2), unbiased=False), x.logsumexp(1), x.amin(2), x.norm(dim=1)),
            *(x.flip(1), x.roll(2, 1), x[:, [0, -1]], x.repeat_interleave(2, 2), x.unfold(1, 3, 2)),
            *(x * x.detach(), x @ self.fc.weight, x @ self.fc.bias, F.pad(x, (-1, 2), value=2)),
            *(F.pixel_shuffle(x.view(-1, 4, 3, 3), 2), ((a > 0) & ~(b > 0)).any(1).float()),
        ]
        return torch.cat([part.reshape(len(x), -1) for part in parts], 1)


class LinearProbe(nn.Module):
    def __init__(self):
        super().__init__()
        self.backbone = nn.Sequential(nn.Linear(6, 4), nn.BatchNorm1d(4), nn.ReLU(inplace=True))
        self.head = nn.Linear(4, 2)

    def forward(self, x):
        with torch.no_grad():
            features = self.backbone(x)
        return self.head(features)


class BagOfWords(nn.Module):
    def __init__(self):
        super().__init__()
        self.embedding = nn.EmbeddingBag(11, 8)
        self.fc = nn.utils.parametrizations.weight_norm(nn.Linear(8, 5))

    def forward(self, text):
        features = F.local_response_norm(self.embedding(text).view(-1, 4, 2, 1), 3, alpha=1)
        return self.fc(features.flatten(1))


TOKENS = "tokens"
MODELS = {
    MnistNet: ((1, 16, 16), "nll"),
    ResNet: ((3, 8, 8), "cross_entropy"),
    MobileNet: ((3, 8, 8), "cross_entropy"),
    UNet: ((3, 8, 8), "cross_entropy"),
    accelerometer_cnn: ((3, 20), "bce"),
    BiLstm: ((4, 3), "cross_entropy"),
    TiedLanguageModel: (TOKENS, "cross_entropy"),
    BagOfWords: (TOKENS, "cross_entropy"),
    LinearProbe: ((6,), "l1"),
    Gpt: (TOKENS, "cross_entropy"),
    TextEncoder: (TOKENS, "cross_entropy"),
    CausalEncoder: (TOKENS, "cross_entropy"),
    VisionTransformer: ((3, 8, 8), "cross_entropy"),
    Forecaster: ((9, 3), "bce_with_logits"),
    Formulas: ((9, 3), "mse"),
}
