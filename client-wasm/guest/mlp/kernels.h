/* Matrix kernels for dense layers, using 128-bit SIMD.
 *
 * Layout: a weight matrix (outputs, inputs) is stored as panels of PANEL = 12 outputs each. For
 * every input k in turn, panel p holds the 12 weights of outputs 12p .. 12p+11. Both dimensions are
 * zero-padded to multiples of 12, and the padding stays zero during training. A register tile of 3
 * rows x 3 vectors then reads a panel sequentially, which measured fastest on Cranelift.
 *
 * Activation matrices are row-major with a padded width. All pointers are 16-byte aligned. The
 * summation order is fixed, so results are bit-for-bit reproducible. */
#ifndef ROOST_KERNELS_H
#define ROOST_KERNELS_H

#include "../base/common.h"

enum { PANEL = 12 };

/* Rounds `width` up to a multiple of PANEL. Fails on overflow. */
size_t padded(size_t width);

/* out (rows, outputs) = in (rows, inputs) . weights^T + bias, then max(0, .) if `relu`. */
void dense_forward(const float *in, size_t rows, size_t inputs, const float *weights,
                   const float *bias, size_t outputs, bool relu, float *out);

/* d_in (rows, inputs) = d_out (rows, outputs) . weights where in > 0, else 0. */
void dense_backward(const float *d_out, size_t rows, size_t outputs, const float *weights,
                    size_t inputs, const float *in, float *d_in);

typedef struct {
    float lr, momentum, weight_decay, proximal_mu;
} sgd_config;

/* A parameter tensor and its optimizer state. All arrays have the same layout. */
typedef struct {
    float *values;
    float *velocity; /* NULL without momentum */
    const float *base; /* the round's base parameters; NULL without a proximal term */
    const float *shift; /* SCAFFOLD correction, subtracted at each step; or NULL */
} parameters;

/* gradient = d_out^T . in, summed over rows, then one step on the panels of `weights`:
 *   g += weight_decay * w + proximal_mu * (w - base); v = momentum * v + g; w -= lr * v + shift. */
void step_weights(const float *in, const float *d_out, size_t rows, size_t inputs, size_t outputs,
                  parameters weights, const sgd_config *rule);

/* Like step_weights(), for the biases, whose gradient is d_out summed over rows. */
void step_bias(const float *d_out, size_t rows, size_t outputs, parameters bias,
               const sgd_config *rule);

/* Takes one step like step_weights() with a precomputed `gradient`, then zeroes the gradient. */
void apply_gradient(float *gradient, size_t count, parameters p, const sgd_config *rule);

/* Returns the sum of the squares of a padded row. */
float squared_norm(const float *row, size_t width);

#endif
