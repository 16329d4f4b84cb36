#include "graph_vector.h"

/* Sums add blocks of this many values in float32, and the blocks' totals in float64. */
enum { SUM_BLOCK = 128 };

void graph_fill(float *to, float value, size_t count) {
    for (size_t i = 0; i < count; i += LANES) store_some(to + i, splat(value), count - i);
}

void graph_add(float *to, const float *from, size_t count) {
    size_t i = 0;
    for (; i + LANES <= count; i += LANES) store(to + i, load(to + i) + load(from + i));
    if (i < count) add_some(to + i, load_some(from + i, count - i), count - i);
}

void graph_add_rows(float *to, const float *from, size_t rows, size_t width) {
    for (size_t row = 0; row < rows; row++) graph_add(to, from + row * width, width);
}

void graph_scale(float *x, float factor, size_t count) {
    for (size_t i = 0; i < count; i += LANES) {
        store_some(x + i, load_some(x + i, count - i) * factor, count - i);
    }
}

double graph_sum(const float *x, size_t count) {
    double total = 0;
    for (size_t i = 0; i < count;) {
        vec block = {0};
        for (size_t end = smaller(i + SUM_BLOCK, count); i < end; i += LANES) {
            block += load_some(x + i, end - i);
        }
        total += lane_sum(block);
    }
    return total;
}

double graph_dot(const float *a, float a_center, const float *b, float b_center, size_t count) {
    double total = 0;
    for (size_t i = 0; i < count;) {
        vec block = {0};
        for (size_t end = smaller(i + SUM_BLOCK, count); i < end; i += LANES) {
            vec x = load_some(a + i, end - i) - a_center, y = load_some(b + i, end - i) - b_center;
            block += first_lanes(x * y, end - i);
        }
        total += lane_sum(block);
    }
    return total;
}

float graph_max(const float *x, size_t count) {
    vec lanes = splat(-INFINITY);
    size_t i = 0;
    for (; i + LANES <= count; i += LANES) lanes = choose(load(x + i) > lanes, load(x + i), lanes);
    float largest = -INFINITY;
    for (size_t lane = 0; lane < LANES; lane++) {
        if (lanes[lane] > largest) largest = lanes[lane];
    }
    for (; i < count; i++) {
        if (x[i] > largest) largest = x[i];
    }
    return largest;
}

double graph_sum_exp(const float *x, float shift, size_t count, float *terms) {
    double total = 0;
    for (size_t i = 0; i < count;) {
        vec block = {0};
        for (size_t end = smaller(i + SUM_BLOCK, count); i < end; i += LANES) {
            vec term = vec_exp(load_some(x + i, end - i) - shift);
            if (terms != NULL) store_some(terms + i, term, end - i);
            block += first_lanes(term, end - i);
        }
        total += lane_sum(block);
    }
    return total;
}
