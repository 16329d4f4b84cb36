/* 128-bit vectors and elementary functions for the graph engine.
 *
 * Everything here is built from correctly rounded IEEE 754 operations in a fixed order, so the
 * results are identical in every Wasm engine and in native builds. */
#ifndef ROOST_GRAPH_VECTOR_H
#define ROOST_GRAPH_VECTOR_H

#include "../base/common.h"
#include "../base/portable_math.h"

typedef float vec __attribute__((vector_size(16)));
typedef int32_t vec_mask __attribute__((vector_size(16))); /* each lane is 0 or -1 */
typedef uint32_t vec_bits __attribute__((vector_size(16)));
typedef float unaligned_vec __attribute__((vector_size(16), aligned(4), may_alias));

#define LANES ((size_t)4)
#define INLINE static inline __attribute__((always_inline))

INLINE size_t smaller(size_t a, size_t b) { return a < b ? a : b; }

INLINE vec splat(float value) { return (vec){value, value, value, value}; }
INLINE vec load(const float *from) { return *(const unaligned_vec *)from; }
INLINE void store(float *to, vec value) { *(unaligned_vec *)to = value; }

/* The *_some functions touch the first min(`left`, 4) values; `left` is at least 1. */
INLINE vec load_some(const float *from, size_t left) {
    if (__builtin_expect(left >= LANES, 1)) return load(from);
    return (vec){from[0], left > 1 ? from[1] : 0, left > 2 ? from[2] : 0, 0};
}

INLINE void store_some(float *to, vec value, size_t left) {
    if (__builtin_expect(left >= LANES, 1)) {
        store(to, value);
        return;
    }
    to[0] = value[0];
    if (left > 1) to[1] = value[1];
    if (left > 2) to[2] = value[2];
}

INLINE void add_some(float *to, vec value, size_t left) {
    store_some(to, load_some(to, left) + value, left);
}

INLINE vec only_if(vec_mask condition, vec value) { return (vec)(condition & (vec_mask)value); }

INLINE vec choose(vec_mask condition, vec yes, vec no) {
    return (vec)((condition & (vec_mask)yes) | (~condition & (vec_mask)no));
}

/* Zeroes the lanes from index `left` on. */
INLINE vec first_lanes(vec value, size_t left) {
    if (__builtin_expect(left >= LANES, 1)) return value;
    return only_if((vec_mask){0, 1, 2, 3} < (int32_t)left, value);
}

INLINE float lane_sum(vec v) { return (v[0] + v[1]) + (v[2] + v[3]); }

INLINE vec vec_abs(vec x) { return (vec)((vec_bits)x & 0x7FFFFFFFu); }

/* Limits x to [low, high]. NaN stays NaN. */
INLINE vec vec_clamp(vec x, float low, float high) {
    x = choose(x < low, splat(low), x);
    return choose(x > high, splat(high), x);
}

/* e^x, with the polynomial of Cephes' expf. Returns 0 below -86, because subnormals are slow. */
static inline vec vec_exp(vec x) {
    const float rounder = 12582912; /* adding 1.5 * 2^23 leaves an integer in the low bits */
    vec limited = vec_clamp(x, -86, 89);
    vec shifted = limited * 1.44269504f + rounder, twos = shifted - rounder;
    vec r = limited - twos * 0.693359375f + twos * 2.12194440e-4f, r2 = r * r;
    vec high = (1.9875691500e-4f * r + 1.3981999507e-3f) * r2;
    vec middle = 8.3334519073e-3f * r + 4.1665795894e-2f;
    vec low = 1.6666665459e-1f * r + 5.0000001201e-1f;
    vec series = ((high + middle) * r2 + low) * r2 + r + 1;
    vec half_power = (vec)(((vec_bits)shifted + 126) << 23); /* 2^128 itself would overflow */
    return only_if(~(x < -86), (series + series) * half_power);
}

static inline vec vec_sigmoid(vec x) { return 1 / (1 + vec_exp(-x)); }

/* tanh(x). Near 0, where the exponential form cancels, it uses the polynomial of Cephes' tanhf. */
static inline vec vec_tanh(vec x) {
    vec size = vec_abs(x), x2 = x * x;
    vec series = (-5.70498872745e-3f * x2 + 2.06390887954e-2f) * x2 - 5.37397155531e-2f;
    series = (series * x2 + 1.33314422036e-1f) * x2 - 3.33332819422e-1f;
    vec far = 1 - 2 / (vec_exp(size + size) + 1);
    return choose(size < 0.625f, series * x2 * x + x, choose(x < 0, -far, far));
}

/* The natural logarithm of any number. */
static inline double real_log(double x) {
    if (x > 0) return isinf(x) ? x : portable_log(x);
    return x == 0 ? -(double)INFINITY : (double)NAN;
}

/* log(1 + e^x), without overflow. */
static inline double real_softplus(float x) {
    return (x > 0 ? x : 0) + portable_log1p(portable_exp(-fabsf(x)));
}

void graph_fill(float *to, float value, size_t count);

/* to[i] += from[i]. */
void graph_add(float *to, const float *from, size_t count);

/* Adds each row of the matrix `from` to the vector `to`. */
void graph_add_rows(float *to, const float *from, size_t rows, size_t width);

double graph_sum(const float *x, size_t count);

/* Returns the sum of (a[i] - a_center) * (b[i] - b_center). */
double graph_dot(const float *a, float a_center, const float *b, float b_center, size_t count);

/* Returns the largest value that is not NaN, or -infinity. */
float graph_max(const float *x, size_t count);

/* Returns the sum of e^(x[i] - shift), and stores the terms unless `terms` is NULL. */
double graph_sum_exp(const float *x, float shift, size_t count, float *terms);

/* x[i] *= factor. */
void graph_scale(float *x, float factor, size_t count);

#endif
