#include "kernels.h"

typedef float vec __attribute__((vector_size(16)));

#define LANES ((size_t)4)
#define VECTORS ((size_t)3)
#define TILE ((size_t)3)

/* OPAQUE(x) is an optimization barrier. It keeps a pointer's constant offsets inside the load
 * instructions, and lets a float be broadcast without passing through an integer register.
 * Cranelift performs neither optimization itself. Together they save 15% of an epoch in Wasm;
 * native code is faster without the barrier. */
#ifdef __wasm__
#define OPAQUE(x) __asm__("" : "+r"(x))
#else
#define OPAQUE(x) ((void)(x))
#endif

#define INLINE static inline __attribute__((always_inline))

INLINE vec load(const float *from) { return *(const vec *)from; }
INLINE void store(float *to, vec value) { *(vec *)to = value; }
INLINE vec splat(float value) { return (vec){value, value, value, value}; }

size_t padded(size_t width) {
    size_t panels = width / PANEL + (width % PANEL != 0);
    return checked_mul(panels, PANEL, "a layer");
}

/* A tile's inputs: a[row * across + step * along], and 12 values from b[step * stride]. */
typedef struct {
    const float *a, *b;
    size_t across, along, stride;
} operands;

/* Adds the sum of a * b over `steps` steps to acc[r], for r < rows. Constant arguments (rows,
 * strides) are folded by inlining. Manual unrolling was slower because the accumulators spill. */
INLINE void accumulate(size_t rows, operands o, size_t steps, vec acc[TILE][VECTORS]) {
    const float *a[TILE] = {o.a, o.a + o.across, o.a + 2 * o.across};
    for (size_t i = 0; i < steps; i++, o.b += o.stride) {
        OPAQUE(o.b);
        for (size_t r = 0; r < rows; r++) {
            /* Adjacent rows share one pointer; distant rows each have their own. */
            if (r > 0 && o.across == 1) a[r] = a[0] + r;
            else OPAQUE(a[r]);
        }
        vec b0 = load(o.b), b1 = load(o.b + LANES), b2 = load(o.b + 2 * LANES);
        for (size_t r = 0; r < rows; r++) {
            float scalar = *a[r];
            OPAQUE(scalar);
            vec x = splat(scalar);
            acc[r][0] += x * b0;
            acc[r][1] += x * b1;
            acc[r][2] += x * b2;
        }
        for (size_t r = 0; r < rows; r++) a[r] += o.along;
    }
}

typedef struct {
    const float *in, *weights, *bias;
    float *out;
    size_t inputs, outputs;
    bool relu;
} forward_tile;

INLINE void forward_rows(size_t rows, const forward_tile *t) {
    vec acc[TILE][VECTORS];
    for (size_t r = 0; r < rows; r++) {
        for (size_t v = 0; v < VECTORS; v++) acc[r][v] = load(t->bias + v * LANES);
    }
    operands o = {t->in, t->weights, t->inputs, 1, PANEL};
    accumulate(rows, o, t->inputs, acc);
    for (size_t r = 0; r < rows; r++) {
        for (size_t v = 0; v < VECTORS; v++) {
            vec sum = acc[r][v];
            if (t->relu) sum = (vec)((sum > 0) & (__typeof__(sum > 0))sum);
            store(t->out + r * t->outputs + v * LANES, sum);
        }
    }
}

/* Returns the next tile's row count: as few tiles as possible, but 2 + 2 rather than 3 + 1. */
INLINE size_t tile_rows(size_t left) { return left == 4 ? 2 : left < TILE ? left : TILE; }

void dense_forward(const float *in, size_t rows, size_t inputs, const float *weights,
                   const float *bias, size_t outputs, bool relu, float *out) {
    for (size_t p = 0; p < outputs; p += PANEL) {
        forward_tile t = {in, weights + p * inputs, bias + p, out + p, inputs, outputs, relu};
        for (size_t left = rows, chunk; left > 0; left -= chunk) {
            chunk = tile_rows(left);
            if (chunk == 3) forward_rows(3, &t);
            else if (chunk == 2) forward_rows(2, &t);
            else forward_rows(1, &t);
            t.in += chunk * inputs;
            t.out += chunk * outputs;
        }
    }
}

INLINE float sum(vec v) { return (v[0] + v[1]) + (v[2] + v[3]); }

typedef struct {
    const float *d_out, *weights, *in;
    float *d_in;
    size_t inputs, outputs;
} backward_tile;

/* Dot products of `rows` rows of d_out with 3 inputs' weights. */
INLINE void backward_rows(size_t rows, const backward_tile *t) {
    vec acc[TILE][TILE] = {0};
    const float *w = t->weights;
    for (size_t p = 0; p < t->outputs; p += PANEL, w += PANEL * t->inputs) {
        const float *d = t->d_out + p, *from = w;
#pragma clang loop unroll(disable) /* nine sums and three steps' loads would spill */
        for (size_t v = 0; v < PANEL; v += LANES, d += LANES, from += LANES) {
            OPAQUE(d);
            OPAQUE(from);
            vec w0 = load(from), w1 = load(from + PANEL), w2 = load(from + (size_t)2 * PANEL);
            for (size_t r = 0; r < rows; r++) {
                vec x = load(d + r * t->outputs);
                acc[r][0] += x * w0;
                acc[r][1] += x * w1;
                acc[r][2] += x * w2;
            }
        }
    }
    for (size_t r = 0; r < rows; r++) {
        size_t row = r * t->inputs;
        for (size_t k = 0; k < TILE; k++) {
            t->d_in[row + k] = t->in[row + k] > 0 ? sum(acc[r][k]) : 0;
        }
    }
}

void dense_backward(const float *d_out, size_t rows, size_t outputs, const float *weights,
                    size_t inputs, const float *in, float *d_in) {
    for (size_t k = 0; k < inputs; k += TILE) {
        backward_tile t = {d_out, weights + k * PANEL, in + k, d_in + k, inputs, outputs};
        for (size_t left = rows, chunk; left > 0; left -= chunk) {
            chunk = tile_rows(left);
            if (chunk == 3) backward_rows(3, &t);
            else if (chunk == 2) backward_rows(2, &t);
            else backward_rows(1, &t);
            t.d_out += chunk * outputs;
            t.in += chunk * inputs;
            t.d_in += chunk * inputs;
        }
    }
}

INLINE void step(vec gradient, parameters p, size_t at, const sgd_config *rule) {
    vec value = load(p.values + at);
    gradient += splat(rule->weight_decay) * value;
    if (p.base != NULL) gradient += splat(rule->proximal_mu) * (value - load(p.base + at));
    if (p.velocity != NULL) {
        gradient += splat(rule->momentum) * load(p.velocity + at);
        store(p.velocity + at, gradient);
    }
    value -= splat(rule->lr) * gradient;
    if (p.shift != NULL) value -= load(p.shift + at);
    store(p.values + at, value);
}

/* Updates one tile by plain SGD, which needs no optimizer state. */
INLINE void step_plain(vec acc[TILE][VECTORS], float *weights, vec lr) {
    OPAQUE(weights);
    for (size_t i = 0; i < TILE * VECTORS; i++) {
        float *w = weights + i * LANES;
        store(w, load(w) - lr * acc[i / VECTORS][i % VECTORS]);
    }
}

/* Updates the whole matrix. `plain` is a compile-time constant. */
INLINE void step_panels(bool plain, const float *in, const float *d_out, size_t rows, size_t inputs,
                        size_t outputs, parameters weights, const sgd_config *rule) {
    vec lr = splat(rule->lr);
    for (size_t p = 0; p < outputs; p += PANEL) {
        for (size_t k = 0; k < inputs; k += TILE) {
            vec acc[TILE][VECTORS] = {0};
            operands o = {in + k, d_out + p, 1, inputs, outputs};
            accumulate(TILE, o, rows, acc);
            size_t at = p * inputs + k * PANEL;
            if (plain) {
                step_plain(acc, weights.values + at, lr);
                continue;
            }
            for (size_t i = 0; i < TILE * VECTORS; i++, at += LANES) {
                step(acc[i / VECTORS][i % VECTORS], weights, at, rule);
            }
        }
    }
}

void step_weights(const float *in, const float *d_out, size_t rows, size_t inputs, size_t outputs,
                  parameters weights, const sgd_config *rule) {
    bool plain = weights.velocity == NULL && weights.base == NULL && weights.shift == NULL &&
                 rule->weight_decay == 0;
    if (plain) step_panels(true, in, d_out, rows, inputs, outputs, weights, rule);
    else step_panels(false, in, d_out, rows, inputs, outputs, weights, rule);
}

void step_bias(const float *d_out, size_t rows, size_t outputs, parameters bias,
               const sgd_config *rule) {
    for (size_t at = 0; at < outputs; at += LANES) {
        vec gradient = {0};
        for (size_t r = 0; r < rows; r++) gradient += load(d_out + r * outputs + at);
        step(gradient, bias, at, rule);
    }
}

void apply_gradient(float *gradient, size_t count, parameters p, const sgd_config *rule) {
    for (size_t at = 0; at < count; at += LANES) {
        step(load(gradient + at), p, at, rule);
        store(gradient + at, splat(0));
    }
}

float squared_norm(const float *row, size_t width) {
    vec acc[VECTORS] = {0};
    for (size_t at = 0; at < width; at += PANEL) {
        for (size_t v = 0; v < VECTORS; v++) {
            vec x = load(row + at + v * LANES);
            acc[v] += x * x;
        }
    }
    return sum(acc[0] + acc[1] + acc[2]);
}
