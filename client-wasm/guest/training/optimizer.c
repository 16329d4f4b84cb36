#include "optimizer.h"

#include <math.h>
#include <string.h>

/* PyTorch's defaults. */
static const double beta1 = 0.9, beta2 = 0.999, clip_epsilon = 1e-6;
static const float adam_epsilon = 1e-8f;

optimizer prepare_optimizer(model *m, const hyperparams *h) {
    optimizer o = {.rule = {h->lr, h->momentum, h->weight_decay, h->proximal_mu},
                   .uses_adamw = h->uses_adamw,
                   .max_grad_norm = h->max_grad_norm};
    o.is_fused = m->graph == NULL && !h->uses_adamw && h->max_grad_norm == 0 && !h->is_private;
    if (!o.is_fused) allocate_gradients(m);
    if (h->proximal_mu != 0) save_base_parameters(m);
    FOR_EACH_TENSOR(t, m) {
        if (t->role != GRAPH_TRAINED) continue;
        if (h->momentum != 0 || h->uses_adamw) {
            t->state->velocity = allocate(t->size, sizeof(float), "momentum");
        }
        if (h->uses_adamw) t->squares = allocate(t->size, sizeof(float), "AdamW's state");
        if (h->proximal_mu != 0) t->state->base = t->initial;
    }
    return o;
}

double sum_of_squares(const float *values, size_t count) {
    double sums[4] = {0};
    for (size_t at = 0; at < count; at += 4) {
        for (size_t k = 0; k < 4; k++) sums[k] += (double)values[at + k] * (double)values[at + k];
    }
    return (sums[0] + sums[1]) + (sums[2] + sums[3]);
}

static void clip_gradients(model *m, double limit) {
    double squares = 0;
    FOR_EACH_TENSOR(t, m) {
        if (t->role == GRAPH_TRAINED) squares += sum_of_squares(t->gradient, t->size);
    }
    float factor = (float)(limit / (sqrt(squares) + clip_epsilon));
    if (factor >= 1) return;
    FOR_EACH_TENSOR(t, m) {
        if (t->role != GRAPH_TRAINED) continue;
        for (size_t i = 0; i < t->size; i++) t->gradient[i] *= factor;
    }
}

/* Unlike pow(), this gives the same bits with every C library. */
static double integer_power(double base, uint64_t exponent) {
    double result = 1;
    for (; exponent > 0; exponent /= 2, base *= base) {
        if (exponent % 2 == 1) result *= base;
    }
    return result;
}

static void step_adamw(const optimizer *o, const model_tensor *t) {
    float *restrict values = t->state->values, *restrict gradient = t->gradient;
    float *restrict mean = t->state->velocity, *restrict squares = t->squares;
    const float *base = t->state->base, *shift = t->state->shift;
    size_t size = t->size;
    float decay = 1 - o->rule.lr * o->rule.weight_decay, mu = o->rule.proximal_mu;
    float step = (float)((double)o->rule.lr / (1 - integer_power(beta1, o->steps)));
    float unbias = (float)(1 / sqrt(1 - integer_power(beta2, o->steps)));
    for (size_t i = 0; base != NULL && i < size; i++) gradient[i] += mu * (values[i] - base[i]);
    for (size_t i = 0; i < size; i++) {
        float g = gradient[i];
        mean[i] += (float)(1 - beta1) * (g - mean[i]);
        squares[i] = (float)beta2 * squares[i] + (float)(1 - beta2) * g * g;
        values[i] =
            values[i] * decay - step * mean[i] / (sqrtf(squares[i]) * unbias + adam_epsilon);
    }
    for (size_t i = 0; shift != NULL && i < size; i++) values[i] -= shift[i];
    memset(gradient, 0, size * sizeof *gradient);
}

void take_step(optimizer *o, model *m) {
    o->steps++;
    if (o->max_grad_norm > 0) clip_gradients(m, (double)o->max_grad_norm);
    FOR_EACH_TENSOR(t, m) {
        if (t->role != GRAPH_TRAINED) continue;
        if (o->uses_adamw) step_adamw(o, t);
        else apply_gradient(t->gradient, t->size, *t->state, &o->rule);
    }
}
