/* Class weights for the training loss of a multilayer perceptron (the hyperparameter class_weight).
 *
 * A weighted loss alone would multiply each class's predicted odds by its weight. Training
 * therefore adds the logarithm of the weights to the scores, so that the stored model still
 * predicts unweighted probabilities. */
#ifndef ROOST_CLASS_WEIGHTS_H
#define ROOST_CLASS_WEIGHTS_H

#include "training.h"

/* Returns one entry per class, scaled to a mean weight of 1 over the samples; NULL without
 * class_weight. Fails if the model has no such classes. */
class_weight *resolve_class_weights(const model *m, const dataset *data, const sample_set *s,
                                    const hyperparams *h);

#endif
