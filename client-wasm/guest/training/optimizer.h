/* SGD and AdamW steps from the gradients in a model's tensors. */
#ifndef ROOST_OPTIMIZER_H
#define ROOST_OPTIMIZER_H

#include "hyperparams.h"
#include "../model/model.h"

typedef struct {
    sgd_config rule;
    bool uses_adamw;
    float max_grad_norm; /* 0: no clipping */
    bool is_fused; /* an MLP's backward pass takes the step itself, without storing gradients */
    uint64_t steps; /* taken so far in this task */
} optimizer;

/* Allocates the optimizer's state and, unless its steps are fused, the gradients. */
optimizer prepare_optimizer(model *m, const hyperparams *h);

/* Takes one step, then zeroes the gradients. */
void take_step(optimizer *o, model *m);

/* Returns the sum of the squares of `count` values; `count` is a multiple of 4. */
double sum_of_squares(const float *values, size_t count);

#endif
