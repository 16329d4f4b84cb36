/* Training and evaluation with differential privacy (DP-SGD, Abadi et al. 2016).
 *
 * The guarantee covers adding or removing one person with all of their samples; without ids, each
 * sample is a person. Each person contributes to one noisy count, and with probability `rate` one
 * random sample to each of `steps` noisy sums: of gradients if they are in the training set, of
 * scores if they are held out. No other output may depend on the samples. */
#ifndef ROOST_DP_SGD_H
#define ROOST_DP_SGD_H

#include "../training/training.h"

/* Fails if DP-SGD cannot train the model. It needs no data, so it spends no privacy budget. */
void check_dp_training(const model *m, const hyperparams *h);

/* Like train(), but `last` holds only the sample count, and progress lines contain no metrics. */
training_result train_with_dp(model *m, const dataset *data, const hyperparams *h);

/* Evaluates on all samples or on the holdout set. Returns zeros if noise would dominate the result.
 * With zero steps, only counts the people. */
metrics evaluate_with_dp(model *m, const dataset *data, const hyperparams *h, bool held_out);

/* Writes the privacy cost of either function to /out/cost. */
void write_privacy_cost(const dp_sgd *dp);

#endif
