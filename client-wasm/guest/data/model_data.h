/* Checks arrays against a graph's input and loss, and turns them into a dataset. */
#ifndef ROOST_MODEL_DATA_H
#define ROOST_MODEL_DATA_H

#include "dataset.h"
#include "../graph/graph.h"
#include "../training/hyperparams.h"

/* Returns whether a graph can reconstruct its input: it has a real-valued output of that shape. */
bool is_autoencoder(const graph_info *info);

/* Loads x.npy and, if present, y.npy from /data/<dataset>.
 * `labels` replaces y.npy unless it is NULL. */
dataset load_graph_dataset(const graph_info *info, const hyperparams *h, const npy *labels);

/* Returns the samples in `x` for inference. A model that predicts a token at each position also
 * accepts shorter sequences. */
dataset graph_samples(const graph_info *info, npy x, const hyperparams *h);

#endif
