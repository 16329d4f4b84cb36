/* Reductions along one axis, and softmax along the last one. */
#include "graph_operator.h"

static void reduce_plan(graph_value *v, size_t batch_size) {
    (void)batch_size;
    graph_shape shape = v->in[0]->shape;
    graph_require(v, v->node->axis < shape.rank, "the axis does not exist");
    shape.sizes[v->node->axis] = 1;
    graph_set_shape(v, shape);
}

/* Returns the input's index of the first element that is reduced into result `i`. */
static size_t line_start(graph_split s, size_t i) {
    return i / s.inner * s.length * s.inner + i % s.inner;
}

static double divisor_of(const graph_value *v, graph_split s) {
    return v->node->op->variant != NULL ? (double)s.length : 1;
}

static void sum_forward(const graph_value *v, const graph_pass *pass) {
    (void)pass;
    graph_split s = graph_split_at(v->in[0], v->node->axis);
    for (size_t i = 0; i < v->count; i++) {
        const float *x = v->in[0]->data + line_start(s, i);
        double sum = 0;
        if (s.inner == 1) sum = graph_sum(x, s.length);
        else
            for (size_t k = 0; k < s.length; k++) sum += x[k * s.inner];
        v->data[i] = (float)(sum / divisor_of(v, s));
    }
}

static void sum_backward(const graph_value *v, const graph_pass *pass) {
    (void)pass;
    graph_split s = graph_split_at(v->in[0], v->node->axis);
    for (size_t i = 0; i < v->count; i++) {
        float *to = v->in[0]->gradient + line_start(s, i);
        float share = (float)(v->gradient[i] / divisor_of(v, s));
        for (size_t k = 0; k < s.length; k++) to[k * s.inner] += share;
    }
}

static void max_forward(const graph_value *v, const graph_pass *pass) {
    (void)pass;
    graph_split s = graph_split_at(v->in[0], v->node->axis);
    for (size_t i = 0; i < v->count; i++) {
        const float *x = v->in[0]->data + line_start(s, i);
        float largest = x[0];
        for (size_t k = 1; k < s.length; k++) {
            if (x[k * s.inner] > largest || isnan(x[k * s.inner])) largest = x[k * s.inner];
        }
        v->data[i] = largest;
    }
}

static void max_backward(const graph_value *v, const graph_pass *pass) {
    (void)pass;
    graph_split s = graph_split_at(v->in[0], v->node->axis);
    for (size_t i = 0; i < v->count; i++) {
        const float *x = v->in[0]->data + line_start(s, i);
        float *to = v->in[0]->gradient + line_start(s, i);
        size_t ties = v->node->share_ties ? 0 : 1;
        for (size_t k = 0; v->node->share_ties && k < s.length; k++) {
            ties += x[k * s.inner] == v->data[i];
        }
        for (size_t k = 0, left = ties; k < s.length && left > 0; k++) {
            if (x[k * s.inner] != v->data[i]) continue;
            to[k * s.inner] += v->gradient[i] / (float)ties;
            left--;
        }
    }
}

static void softmax_plan(graph_value *v, size_t batch_size) {
    graph_plan_same_shape(v, batch_size);
    graph_require(v, v->shape.rank > 0, "the input needs at least 1 axis");
}

static size_t row_width(const graph_value *v) { return v->shape.sizes[v->shape.rank - 1]; }

/* A fully masked row gives zeros, as in scaled_dot_product_attention. */
static void softmax_forward(const graph_value *v, const graph_pass *pass) {
    (void)pass;
    for (size_t row = 0, width = row_width(v); row < v->count; row += width) {
        const float *x = v->in[0]->data + row;
        float largest = graph_max(x, width);
        double sum = graph_sum_exp(x, largest == -INFINITY ? 0 : largest, width, v->data + row);
        if (sum != 0) graph_scale(v->data + row, (float)(1 / sum), width);
    }
}

static void softmax_backward(const graph_value *v, const graph_pass *pass) {
    (void)pass;
    for (size_t row = 0, width = row_width(v); row < v->count; row += width) {
        float expected = (float)graph_dot(v->gradient + row, 0, v->data + row, 0, width);
        for (size_t i = row, end = row + width; i < end; i += LANES) {
            vec excess = load_some(v->gradient + i, end - i) - expected;
            add_some(v->in[0]->gradient + i, excess * load_some(v->data + i, end - i), end - i);
        }
    }
}

static void log_softmax_forward(const graph_value *v, const graph_pass *pass) {
    (void)pass;
    const float *x = v->in[0]->data;
    for (size_t row = 0, width = row_width(v); row < v->count; row += width) {
        float largest = graph_max(x + row, width);
        float log_sum = (float)real_log(graph_sum_exp(x + row, largest, width, NULL));
        for (size_t i = row, end = row + width; i < end; i += LANES) {
            store_some(v->data + i, load_some(x + i, end - i) - largest - log_sum, end - i);
        }
    }
}

static void log_softmax_backward(const graph_value *v, const graph_pass *pass) {
    (void)pass;
    for (size_t row = 0, width = row_width(v); row < v->count; row += width) {
        float total = (float)graph_sum(v->gradient + row, width);
        for (size_t i = row, end = row + width; i < end; i += LANES) {
            vec expected = vec_exp(load_some(v->data + i, end - i)) * total;
            add_some(v->in[0]->gradient + i, load_some(v->gradient + i, end - i) - expected,
                     end - i);
        }
    }
}

const graph_operator *graph_reduction_operators(void) {
    static const graph_operator operators[] = {
        {"sum", 1, 1, HAS_AXIS, reduce_plan, sum_forward, sum_backward, NULL},
        {"mean", 1, 1, HAS_AXIS, reduce_plan, sum_forward, sum_backward, "divided by the length"},
        {"max", 1, 1, HAS_AXIS | HAS_SHARE_TIES, reduce_plan, max_forward, max_backward, NULL},
        {"softmax", 1, 1, 0, softmax_plan, softmax_forward, softmax_backward, NULL},
        {"log_softmax", 1, 1, 0, softmax_plan, log_softmax_forward, log_softmax_backward, NULL},
        {0},
    };
    return operators;
}
