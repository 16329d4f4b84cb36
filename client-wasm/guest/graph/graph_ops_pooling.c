/* Max and average pooling over the last two axes, with fixed or adaptive windows. */
#include "graph_operator.h"

/* A pass with more work than this checks for cancellation after each line. */
#define LONG_WORK 1e8

/* The part of a window that lies inside the input, along one axis. */
typedef struct {
    uint32_t first, count;
    uint32_t divisor; /* `count`, plus the padding if that counts in an average */
} __attribute__((may_alias)) window;

/* The windows of one pass. They are the same for each plane, so they are computed once. */
typedef struct {
    const window *rows, *columns;
    size_t planes, plane_size, width;
    size_t row_step, column_step; /* between a window's elements */
} pooling;

typedef uint32_t __attribute__((may_alias)) saved_index;

static bool is_adaptive(const graph_node *node) { return !(node->op->attributes & HAS_KERNEL); }

static size_t dilation_of(const graph_node *node, size_t axis) {
    return node->op->attributes & HAS_DILATION ? node->dilation[axis] : 1;
}

static window window_at(const graph_node *node, size_t axis, int64_t length, int64_t position) {
    if (is_adaptive(node)) {
        int64_t size = (int64_t)node->size[axis], first = position * length / size;
        uint32_t count = (uint32_t)(((position + 1) * length + size - 1) / size - first);
        return (window){(uint32_t)first, count, count};
    }
    int64_t step = (int64_t)dilation_of(node, axis), padding = (int64_t)node->padding[axis];
    int64_t start = position * (int64_t)node->stride[axis] - padding;
    int64_t end = start + ((int64_t)node->kernel[axis] - 1) * step + 1;
    int64_t first = start < 0 ? start + (step - 1 - start) / step * step : start;
    int64_t count = ((end < length ? end : length) - first + step - 1) / step;
    if (count <= 0) return (window){0, 0, 0};
    int64_t padded = (end < length + padding ? end : length + padding) - start;
    return (window){(uint32_t)first, (uint32_t)count,
                    (uint32_t)(node->count_padding ? padded : count)};
}

static void pool_plan(graph_value *v, size_t batch_size) {
    (void)batch_size;
    const graph_node *node = v->node;
    graph_shape shape = v->in[0]->shape;
    graph_require(v, shape.rank >= 2, "the input needs at least 2 axes");
    v->work = 1;
    for (size_t axis = 0; axis < 2; axis++) {
        size_t *length = &shape.sizes[shape.rank - 2 + axis];
        graph_require(v, node->size[axis] > 0, "size must be positive");
        graph_require(v,
                      is_adaptive(node) ||
                          (node->kernel[axis] && node->stride[axis] && dilation_of(node, axis)),
                      "kernel, stride and dilation must be positive");
        v->work *=
            (double)(is_adaptive(node) ? *length / node->size[axis] + 2 : node->kernel[axis]);
        *length = node->size[axis];
    }
    graph_set_shape(v, shape);
    v->work *= (double)v->count;
    v->scratch_count =
        graph_product(v, node->size[0] + node->size[1], sizeof(window) / sizeof(float));
}

static void max_pool_plan(graph_value *v, size_t batch_size) {
    pool_plan(v, batch_size);
    v->saved_count = v->count;
}

static pooling prepare(const graph_value *v, const graph_pass *pass) {
    const graph_node *node = v->node;
    const size_t *input = v->in[0]->shape.sizes + v->shape.rank - 2;
    window *windows = (window *)pass->scratch, *next = windows;
    for (size_t axis = 0; axis < 2; axis++) {
        for (size_t i = 0; i < node->size[axis]; i++) {
            *next++ = window_at(node, axis, (int64_t)input[axis], (int64_t)i);
        }
    }
    return (pooling){.rows = windows,
                     .columns = windows + node->size[0],
                     .planes = v->in[0]->count / (input[0] * input[1]),
                     .plane_size = input[0] * input[1],
                     .width = input[1],
                     .row_step = dilation_of(node, 0) * input[1],
                     .column_step = dilation_of(node, 1)};
}

INLINE size_t corner(const pooling *p, size_t plane, window row, window column) {
    return plane * p->plane_size + row.first * p->width + column.first;
}

/* Maps a float to an integer with the same order, in which -0 equals 0 and NaN is the largest.
 * Integer comparisons compile to conditional moves, whereas branches on data would mispredict. */
INLINE int32_t rank_of(float value) {
    int32_t bits;
    memcpy(&bits, &value, sizeof bits);
    int32_t size = bits & INT32_MAX;
    return size > 0x7F800000 ? INT32_MAX : bits < 0 ? -size : size;
}

static void max_pool_forward(const graph_value *v, const graph_pass *pass) {
    pooling p = prepare(v, pass);
    const float *x = v->in[0]->data;
    size_t height = v->node->size[0], width = v->node->size[1];
    saved_index *winners = (saved_index *)v->saved;
    float *y = v->data;
    for (size_t line = 0; line < p.planes * height; line++) {
        if (v->work > LONG_WORK) GUEST_MAY_STOP();
        window row = p.rows[line % height];
        for (size_t j = 0, plane = line / height; j < width; j++) {
            size_t start = corner(&p, plane, row, p.columns[j]), winner = UINT32_MAX;
            int32_t best = INT32_MIN;
            for (size_t r = 0; r < row.count; r++, start += p.row_step) {
                for (size_t c = 0, at = start; c < p.columns[j].count; c++, at += p.column_step) {
                    int32_t rank = rank_of(x[at]);
                    winner = rank > best ? at : winner;
                    best = rank > best ? rank : best;
                }
            }
            *winners++ = (uint32_t)winner;
            *y++ = winner == UINT32_MAX ? -INFINITY : x[winner];
        }
    }
}

static void max_pool_backward(const graph_value *v, const graph_pass *pass) {
    (void)pass;
    const saved_index *winners = (const saved_index *)v->saved;
    float *to = v->in[0]->gradient;
    for (size_t i = 0; i < v->count; i++) {
        if (winners[i] != UINT32_MAX) to[winners[i]] += v->gradient[i];
    }
}

/* Averages each window, or spreads each gradient over its window. */
static void average(const graph_value *v, const graph_pass *pass, bool is_backward) {
    pooling p = prepare(v, pass);
    const graph_value *x = v->in[0];
    size_t height = v->node->size[0], width = v->node->size[1];
    for (size_t line = 0, i = 0; line < p.planes * height; line++) {
        if (v->work > LONG_WORK) GUEST_MAY_STOP();
        window row = p.rows[line % height];
        for (size_t j = 0, plane = line / height; j < width; j++, i++) {
            window column = p.columns[j];
            size_t start = corner(&p, plane, row, column);
            double divisor = (double)row.divisor * column.divisor, sum = 0;
            float share = is_backward ? (float)(v->gradient[i] / divisor) : 0;
            for (size_t r = 0; r < row.count; r++, start += p.width) {
                for (size_t at = start; at < start + column.count; at++) {
                    if (is_backward) x->gradient[at] += share;
                    else sum += x->data[at];
                }
            }
            if (!is_backward) v->data[i] = divisor > 0 ? (float)(sum / divisor) : 0;
        }
    }
}

static void avg_pool_forward(const graph_value *v, const graph_pass *pass) {
    average(v, pass, false);
}

static void avg_pool_backward(const graph_value *v, const graph_pass *pass) {
    average(v, pass, true);
}

const graph_operator *graph_pooling_operators(void) {
    enum { FIXED = HAS_SIZE | HAS_KERNEL | HAS_STRIDE | HAS_PADDING };
    static const graph_operator operators[] = {
        {"max_pool", 1, 1, FIXED | HAS_DILATION, max_pool_plan, max_pool_forward, max_pool_backward,
         NULL},
        {"avg_pool", 1, 1, FIXED | HAS_COUNT_PADDING, pool_plan, avg_pool_forward,
         avg_pool_backward, NULL},
        {"adaptive_max_pool", 1, 1, HAS_SIZE, max_pool_plan, max_pool_forward, max_pool_backward,
         NULL},
        {"adaptive_avg_pool", 1, 1, HAS_SIZE, pool_plan, avg_pool_forward, avg_pool_backward, NULL},
        {0},
    };
    return operators;
}
