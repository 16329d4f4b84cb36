#include "topk.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "update_tensors.h"

enum { MAX_GAP = 127 };

static uint32_t magnitude_bits(float value) {
    uint32_t bits;
    memcpy(&bits, &value, sizeof bits);
    return bits & 0x7FFFFFFF; /* sorts like the absolute value */
}

/* Radix select: returns the k-th largest magnitude. `ties` receives how many of the top k values
 * have exactly that magnitude. */
static uint32_t kth_largest_magnitude(const float *values, size_t count, size_t k, size_t *ties) {
    uint32_t threshold = 0;
    for (int shift = 24; shift >= 0; shift -= 8) {
        size_t histogram[256] = {0};
        for (size_t i = 0; i < count; i++) {
            uint32_t size = magnitude_bits(values[i]);
            if (shift == 24 || size >> (shift + 8) == threshold >> (shift + 8)) {
                histogram[size >> shift & 255]++;
            }
        }
        uint32_t digit = 255;
        for (; histogram[digit] < k; digit--) k -= histogram[digit];
        threshold |= digit << shift;
    }
    *ties = k;
    return threshold;
}

/* Appends the largest values as (index gap, quantized value) pairs, and subtracts them from
 * `values`, which leaves the residual. Returns the quantization step. */
static float extract_topk(buffer *pairs, float *values, size_t count, double fraction,
                          bool truncates) {
    size_t ties, k = (size_t)ceil(fraction * (double)count);
    uint32_t threshold = kth_largest_magnitude(values, count, k, &ties);
    float largest = 0;
    for (size_t i = 0; i < count; i++) largest = fmaxf(largest, fabsf(values[i]));
    float step = (truncates ? largest * ROUNDING_MARGIN : largest) / 127;
    if (step == 0) step = 1;
    size_t next = 0; /* the index that a gap of 1 refers to */
    for (size_t i = 0; i < count; i++) {
        uint32_t size = magnitude_bits(values[i]);
        if (size < threshold || (size == threshold && ties == 0)) continue;
        if (size == threshold) ties--;
        int8_t steps = (int8_t)lrintf(truncates ? truncf(values[i] / step) : values[i] / step);
        if (steps == 0) continue;
        for (; i - next >= MAX_GAP; next += MAX_GAP) {
            append_bytes(pairs, (int8_t[]){MAX_GAP, 0}, 2);
        }
        append_bytes(pairs, (int8_t[]){(int8_t)(i - next + 1), steps}, 2);
        next = i + 1;
        values[i] -= (float)steps * step;
    }
    return step;
}

static void add_residual(state_file *state, float *deltas, size_t count) {
    float *residual = allocate(count, sizeof *residual, "the top-k residual");
    /* The file holds the residuals from before and after the last update. Use the earlier one if
     * that update never became part of a model version. */
    if (state->version_gap != 0) state_skip(state, count);
    state_read(state, residual, count);
    if (state->version_gap == 0) state_skip(state, count);
    state_write(state, residual, count);
    for (size_t i = 0; i < count; i++) {
        deltas[i] += residual[i];
        if (!isfinite(deltas[i])) deltas[i] = 0;
    }
    free(residual);
}

/* Appends a tensor's pairs, and returns their quantization step. */
static float encode_tensor(buffer *pairs, state_file *state, const model_tensor *t,
                           double fraction) {
    size_t count = t->rows * t->columns;
    float *deltas = allocate(count, sizeof *deltas, "a tensor's deltas");
    for (size_t r = 0; r < t->rows; r++) read_row(t, r, true, deltas + r * t->columns);
    bool is_trained = t->role == GRAPH_TRAINED;
    if (is_trained) add_residual(state, deltas, count);
    float step = extract_topk(pairs, deltas, count, is_trained ? fraction : 1, !is_trained);
    if (is_trained) state_write(state, deltas, count);
    free(deltas);
    return step;
}

void encode_topk(model *m, double fraction) {
    state_file state = state_open(m, "rest");
    tensor_header header = {0};
    buffer pairs = {0};
    FOR_EACH_TENSOR(t, m) {
        size_t begin = pairs.size;
        float step = t->role == GRAPH_FROZEN ? 1 : encode_tensor(&pairs, &state, t, fraction);
        add_sparse_entry(&header, t, (pairs.size - begin) / 2, step);
    }
    state_close(&state);
    buffer file = finish_header(&header, m);
    append_bytes(&file, pairs.bytes, pairs.size);
    m->encoded_update = (file_bytes){file.bytes, file.size};
}
