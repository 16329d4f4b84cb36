/* Batch normalization, group normalization (which covers layer and instance norm), and dropout.
 *
 * The input is (samples, channels, ...), and a plane is one channel of one sample. Both norms
 * standardize sets of planes: one channel of all samples, or a group of one sample's channels. */
#include "graph_operator.h"
#include "../base/random.h"

enum { DATA, WEIGHT, BIAS, RUNNING_MEAN, RUNNING_VARIANCE };

/* Plane k of set s has the index s * set_step + k * plane_step. */
typedef struct {
    size_t count, planes, set_step, plane_step;
    size_t channels, plane_size;
    double set_size;
} plane_sets;

static plane_sets sets_of(const graph_value *v) {
    graph_split s = graph_split_at(v, 1);
    size_t groups = v->node->groups; /* 0 for batch_norm */
    plane_sets sets = {.channels = s.length, .plane_size = s.inner};
    sets.count = groups > 0 ? s.outer * groups : s.length;
    sets.planes = groups > 0 ? s.length / groups : s.outer;
    sets.set_step = groups > 0 ? sets.planes : 1;
    sets.plane_step = groups > 0 ? 1 : s.length;
    sets.set_size = (double)(sets.planes * s.inner);
    return sets;
}

static size_t plane_index(const plane_sets *sets, size_t set, size_t k) {
    return set * sets->set_step + k * sets->plane_step;
}

static void norm_plan(graph_value *v, size_t batch_size) {
    const graph_node *node = v->node;
    graph_plan_same_shape(v, batch_size);
    graph_require(v, v->shape.rank >= 2, "the input needs the axes (samples, channels, ...)");
    size_t channels = v->shape.sizes[1];
    for (size_t k = WEIGHT; k < node->input_count; k++) {
        graph_require(v, graph_has_shape(v->in[k], (graph_shape){1, {channels}}),
                      "each further input needs one value per channel");
    }
    graph_require(v, node->input_count != RUNNING_VARIANCE, "the running variance is missing");
    graph_require(v, node->eps >= 0, "eps must not be negative");
    graph_require(v, node->momentum >= 0 && node->momentum <= 1, "momentum must be from 0 to 1");
    if (node->op->attributes & HAS_GROUPS) {
        graph_require(v, node->groups > 0 && channels % node->groups == 0,
                      "groups must divide the channels");
    }
    v->saved_count = graph_product(v, sets_of(v).count, 2); /* each set's mean and 1 / deviation */
}

/* A single value has no variance. PyTorch raises an error; here, a last batch of one still trains. */
static bool uses_running_statistics(const graph_value *v, const plane_sets *sets,
                                    const graph_pass *pass) {
    return v->node->input_count > RUNNING_MEAN && (!pass->is_training || sets->set_size == 1);
}

typedef struct {
    double mean, variance;
} moments;

static moments measure(const float *x, const plane_sets *sets, size_t set) {
    moments m = {0, 0};
    for (size_t k = 0; k < sets->planes; k++) {
        m.mean += graph_sum(x + plane_index(sets, set, k) * sets->plane_size, sets->plane_size);
    }
    m.mean /= sets->set_size;
    for (size_t k = 0; k < sets->planes; k++) {
        const float *plane = x + plane_index(sets, set, k) * sets->plane_size;
        m.variance += graph_dot(plane, (float)m.mean, plane, (float)m.mean, sets->plane_size);
    }
    m.variance /= sets->set_size;
    return m;
}

/* Returns the moments that standardize a set, and updates the running statistics in training. */
static moments statistics(const graph_value *v, const plane_sets *sets, size_t set,
                          const graph_pass *pass) {
    if (v->node->input_count <= RUNNING_MEAN) return measure(v->in[DATA]->data, sets, set);
    float *mean = v->in[RUNNING_MEAN]->data + set, *variance = v->in[RUNNING_VARIANCE]->data + set;
    if (uses_running_statistics(v, sets, pass)) return (moments){*mean, *variance};
    moments m = measure(v->in[DATA]->data, sets, set);
    double rate = v->node->momentum, unbiased = m.variance * sets->set_size / (sets->set_size - 1);
    *mean = (float)((1 - rate) * *mean + rate * m.mean);
    *variance = (float)((1 - rate) * *variance + rate * unbiased);
    return m;
}

static void norm_forward(const graph_value *v, const graph_pass *pass) {
    plane_sets sets = sets_of(v);
    size_t size = sets.plane_size;
    for (size_t set = 0; set < sets.count; set++) {
        moments m = statistics(v, &sets, set, pass);
        float mean = v->saved[2 * set] = (float)m.mean;
        float scale = v->saved[2 * set + 1] = (float)(1 / sqrt(m.variance + v->node->eps));
        for (size_t k = 0; k < sets.planes; k++) {
            size_t plane = plane_index(&sets, set, k), channel = plane % sets.channels;
            float gain = scale * v->in[WEIGHT]->data[channel], bias = v->in[BIAS]->data[channel];
            const float *x = v->in[DATA]->data + plane * size;
            float *y = v->data + plane * size;
            for (size_t i = 0; i < size; i += LANES) {
                store_some(y + i, (load_some(x + i, size - i) - mean) * gain + bias, size - i);
            }
        }
    }
}

static void norm_backward(const graph_value *v, const graph_pass *pass) {
    const graph_value *x = v->in[DATA], *weight = v->in[WEIGHT], *bias = v->in[BIAS];
    plane_sets sets = sets_of(v);
    size_t size = sets.plane_size;
    for (size_t set = 0; set < sets.count; set++) {
        float mean = v->saved[2 * set], scale = v->saved[2 * set + 1];
        double through_mean = 0, through_variance = 0;
        for (size_t k = 0; k < sets.planes; k++) {
            size_t plane = plane_index(&sets, set, k), channel = plane % sets.channels;
            const float *gradient = v->gradient + plane * size;
            double sum = graph_sum(gradient, size);
            double dot = graph_dot(gradient, 0, x->data + plane * size, mean, size) * scale;
            if (weight->gradient != NULL) weight->gradient[channel] += (float)dot;
            if (bias->gradient != NULL) bias->gradient[channel] += (float)sum;
            through_mean += weight->data[channel] * sum;
            through_variance += weight->data[channel] * dot;
        }
        if (x->gradient == NULL) continue;
        if (uses_running_statistics(v, &sets, pass)) through_mean = through_variance = 0;
        float shift = (float)(through_mean / sets.set_size);
        float slope = (float)(through_variance * scale / sets.set_size);
        for (size_t k = 0; k < sets.planes; k++) {
            size_t plane = plane_index(&sets, set, k), end = (plane + 1) * size;
            float gain = weight->data[plane % sets.channels];
            for (size_t i = plane * size; i < end; i += LANES) {
                vec direct = load_some(v->gradient + i, end - i) * gain;
                vec centered = load_some(x->data + i, end - i) - mean;
                add_some(x->gradient + i, (direct - shift - centered * slope) * scale, end - i);
            }
        }
    }
}

static void dropout_plan(graph_value *v, size_t batch_size) {
    graph_require(v, v->node->p >= 0 && v->node->p <= 1, "p must be from 0 to 1");
    graph_plan_same_shape(v, batch_size);
}

/* Adds `from`, masked and rescaled, to `to`. Both passes derive the same mask from the seed. */
static void add_masked(const graph_value *v, const graph_pass *pass, float *to, const float *from) {
    double p = v->node->p;
    if (!pass->is_training || p == 0) {
        graph_add(to, from, v->count);
        return;
    }
    uint64_t state = pass->dropout_seed;
    state = next_random(&state) + v->node->index;
    state = next_random(&state);
    uint64_t threshold = (uint64_t)(p * 4294967296.0);
    const float factors[2] = {0, p < 1 ? (float)(1 / (1 - p)) : 0};
    for (size_t i = 0; i < v->count; i++) {
        to[i] += from[i] * factors[next_random(&state) >> 32 >= threshold];
    }
}

static void dropout_forward(const graph_value *v, const graph_pass *pass) {
    memset(v->data, 0, v->count * sizeof(float));
    add_masked(v, pass, v->data, v->in[0]->data);
}

static void dropout_backward(const graph_value *v, const graph_pass *pass) {
    add_masked(v, pass, v->in[0]->gradient, v->gradient);
}

const graph_operator *graph_normalization_operators(void) {
    static const graph_operator operators[] = {
        {"batch_norm", 3, 5, HAS_EPS | HAS_MOMENTUM, norm_plan, norm_forward, norm_backward, NULL},
        {"group_norm", 3, 3, HAS_EPS | HAS_GROUPS, norm_plan, norm_forward, norm_backward, NULL},
        {"dropout", 1, 1, HAS_P, dropout_plan, dropout_forward, dropout_backward, NULL},
        {0},
    };
    return operators;
}
