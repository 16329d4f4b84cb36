"""The public name of `roost.client.formatting.chart.draw`."""

from roost.client.formatting.chart import draw

__all__ = ["draw"]
