/* Operators that rearrange values: reshaping, strided views, concatenation and lookups. */
#include "graph_operator.h"
#include "graph_walk.h"

static void reshape_plan(graph_value *v, size_t batch_size) {
    graph_set_declared_shape(v, batch_size);
    graph_require(v, v->count == v->in[0]->count, "the number of elements must not change");
}

static void detach_forward(const graph_value *v, const graph_pass *pass) {
    (void)pass;
    memcpy(v->data, v->in[0]->data, v->count * sizeof(float));
}

static void take_plan(graph_value *v, size_t batch_size) {
    const graph_extents *strides = &v->node->strides;
    graph_set_declared_shape(v, batch_size);
    graph_require(v, strides->count == v->shape.rank, "each axis needs one stride");
    uint64_t last = graph_resolve(v, v->node->offset, batch_size);
    for (size_t axis = 0; axis < strides->count; axis++) {
        uint64_t stride = graph_resolve(v, strides->items[axis], batch_size);
        last += stride * (v->shape.sizes[axis] - 1);
    }
    graph_require(v, last < v->in[0]->count, "the view reaches beyond its input");
}

static graph_walk take_walk(const graph_value *v, size_t batch_size) {
    walk_strides strides = {0};
    for (size_t axis = 0; axis < v->shape.rank; axis++) {
        strides.of[0][axis] = graph_resolve(v, v->node->strides.items[axis], batch_size);
    }
    graph_walk w = graph_walk_start(&v->shape, &strides);
    w.offset[0] = graph_resolve(v, v->node->offset, batch_size);
    return w;
}

static void take_forward(const graph_value *v, const graph_pass *pass) {
    graph_walk w = take_walk(v, pass->batch_size);
    do {
        const float *from = v->in[0]->data + w.offset[0];
        float *to = v->data + w.position;
        for (size_t i = 0; i < w.length; i++) to[i] = from[i * w.step[0]];
    } while (graph_walk_next(&w));
}

static void take_backward(const graph_value *v, const graph_pass *pass) {
    graph_walk w = take_walk(v, pass->batch_size);
    do {
        const float *from = v->gradient + w.position;
        float *to = v->in[0]->gradient + w.offset[0];
        if (w.step[0] == 1) graph_add(to, from, w.length);
        else
            for (size_t i = 0; i < w.length; i++) to[i * w.step[0]] += from[i];
    } while (graph_walk_next(&w));
}

static void cat_plan(graph_value *v, size_t batch_size) {
    (void)batch_size;
    size_t axis = v->node->axis, length = 0;
    graph_shape shape = v->in[0]->shape;
    graph_require(v, axis < shape.rank, "the axis does not exist");
    for (size_t k = 0; k < v->node->input_count; k++) {
        shape.sizes[axis] = v->in[k]->shape.sizes[axis];
        graph_require(v, graph_has_shape(v->in[k], shape), "the other axes must be equal");
        length += shape.sizes[axis];
    }
    shape.sizes[axis] = length;
    graph_set_shape(v, shape);
}

static void cat_forward(const graph_value *v, const graph_pass *pass) {
    (void)pass;
    size_t outer = graph_split_at(v, v->node->axis).outer;
    float *to = v->data;
    for (size_t row = 0; row < outer; row++) {
        for (size_t k = 0; k < v->node->input_count; k++) {
            size_t width = v->in[k]->count / outer;
            memcpy(to, v->in[k]->data + row * width, width * sizeof(float));
            to += width;
        }
    }
}

static void cat_backward(const graph_value *v, const graph_pass *pass) {
    (void)pass;
    size_t outer = graph_split_at(v, v->node->axis).outer;
    const float *from = v->gradient;
    for (size_t row = 0; row < outer; row++) {
        for (size_t k = 0; k < v->node->input_count; k++) {
            size_t width = v->in[k]->count / outer;
            if (v->in[k]->gradient != NULL)
                graph_add(v->in[k]->gradient + row * width, from, width);
            from += width;
        }
    }
}

static void lookup_plan(graph_value *v, size_t batch_size) {
    (void)batch_size;
    const graph_shape *table = &v->in[0]->shape, *indices = &v->in[1]->shape;
    size_t axis = v->node->axis;
    graph_require(v, axis < table->rank, "the axis does not exist");
    graph_require(v, table->sizes[axis] <= 1 << 24, "the axis has more than 2^24 entries");
    graph_shape shape = {.rank = table->rank - 1 + indices->rank};
    for (size_t i = 0; i < smaller(shape.rank, GRAPH_MAX_RANK); i++) {
        if (i < axis) shape.sizes[i] = table->sizes[i];
        else if (i < axis + indices->rank) shape.sizes[i] = indices->sizes[i - axis];
        else shape.sizes[i] = table->sizes[i + 1 - indices->rank];
    }
    graph_set_shape(v, shape);
}

static bool *bad_index_flag;

void graph_catch_bad_indices(bool *flag) { bad_index_flag = flag; }

/* Indices are data, so both passes check them. */
static size_t checked_index(const graph_value *v, float index, size_t length) {
    if (!(index >= 0 && index < (float)length) || index != (float)(size_t)index) {
        if (bad_index_flag != NULL) {
            *bad_index_flag = true;
            return 0;
        }
        fail_unless_private("a token id or index is out of range: node %zu of the model accepts "
                            "integers from 0 to %zu" FOR_OWNER "got %g",
                            v->node->index, length - 1, (double)index);
        return 0;
    }
    return (size_t)index;
}

static void lookup_forward(const graph_value *v, const graph_pass *pass) {
    (void)pass;
    const graph_value *table = v->in[0], *indices = v->in[1];
    graph_split s = graph_split_at(table, v->node->axis);
    float *to = v->data;
    for (size_t row = 0; row < s.outer; row++) {
        for (size_t i = 0; i < indices->count; i++, to += s.inner) {
            size_t index = checked_index(v, indices->data[i], s.length);
            const float *from = table->data + (row * s.length + index) * s.inner;
            for (size_t k = 0; k < s.inner; k++) to[k] = from[k];
        }
    }
}

static void lookup_backward(const graph_value *v, const graph_pass *pass) {
    (void)pass;
    const graph_value *table = v->in[0], *indices = v->in[1];
    if (table->gradient == NULL) return;
    graph_split s = graph_split_at(table, v->node->axis);
    const float *from = v->gradient;
    for (size_t row = 0; row < s.outer; row++) {
        for (size_t i = 0; i < indices->count; i++, from += s.inner) {
            size_t index = checked_index(v, indices->data[i], s.length);
            if ((double)index == v->node->frozen_index) continue;
            graph_add(table->gradient + (row * s.length + index) * s.inner, from, s.inner);
        }
    }
}

const graph_operator *graph_shape_operators(void) {
    static const graph_operator operators[] = {
        {"reshape", 1, 1, HAS_SHAPE, reshape_plan, NULL, NULL, NULL},
        {"detach", 1, 1, 0, graph_plan_same_shape, detach_forward, NULL, NULL},
        {"take", 1, 1, HAS_SHAPE | HAS_STRIDES | HAS_OFFSET, take_plan, take_forward, take_backward,
         NULL},
        {"cat", 1, GRAPH_MAX_INPUTS, HAS_AXIS, cat_plan, cat_forward, cat_backward, NULL},
        {"lookup", 2, 2, HAS_AXIS | HAS_FROZEN_INDEX, lookup_plan, lookup_forward, lookup_backward,
         NULL},
        {0},
    };
    return operators;
}
