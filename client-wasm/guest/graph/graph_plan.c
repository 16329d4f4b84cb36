/* Shape inference: validates a graph for one batch size. */
#include "graph_operator.h"

#include <stdio.h>

enum { MAX_BATCH_SIZE = 1 << 24 };

/* Multiply-adds per sample in a forward pass; ResNet-50 needs about 2^32. */
#define MAX_WORK 68719476736.0

void graph_require(const graph_value *v, bool condition, const char *requirement) {
    if (condition) return;
    /* Each size has at most 9 digits and a separator. */
    char shapes[GRAPH_MAX_INPUTS * (GRAPH_MAX_RANK * 11 + 4) + 1] = "", *end = shapes;
    for (size_t i = 0; i < v->node->input_count; i++) {
        const graph_shape *shape = &v->in[i]->shape;
        end += snprintf(end, 3, " (");
        for (size_t axis = 0; axis < shape->rank; axis++) {
            end += snprintf(end, 12, "%s%zu", axis > 0 ? ", " : "", shape->sizes[axis]);
        }
        end += snprintf(end, 2, ")");
    }
    fail(EXIT_BAD_INPUT, "graph: node %zu (%s): %s%s%s", v->node->index, v->node->op->name,
         requirement, end > shapes ? "; its inputs have the shapes" : "", shapes);
}

static size_t within_limit(const graph_value *v, uint64_t size) {
    graph_require(v, size <= GRAPH_MAX_ELEMENTS,
                  "a size exceeds 268435456; use a smaller model or batch size");
    return (size_t)size;
}

size_t graph_product(const graph_value *v, size_t a, size_t b) {
    return within_limit(v, (uint64_t)within_limit(v, a) * within_limit(v, b));
}

size_t graph_resolve(const graph_value *v, graph_extent extent, size_t batch_size) {
    return within_limit(v, extent.fixed + (uint64_t)extent.per_sample * batch_size);
}

void graph_set_shape(graph_value *v, graph_shape shape) {
    graph_require(v, shape.rank <= GRAPH_MAX_RANK, "the result has more than 8 axes");
    v->count = 1;
    for (size_t axis = 0; axis < shape.rank; axis++) {
        graph_require(v, shape.sizes[axis] > 0, "the result is empty");
        v->count = graph_product(v, v->count, shape.sizes[axis]);
    }
    v->shape = shape;
}

void graph_set_declared_shape(graph_value *v, size_t batch_size) {
    graph_shape shape = {.rank = v->node->shape.count};
    for (size_t axis = 0; axis < shape.rank; axis++) {
        shape.sizes[axis] = graph_resolve(v, v->node->shape.items[axis], batch_size);
    }
    graph_set_shape(v, shape);
}

void graph_plan_same_shape(graph_value *v, size_t batch_size) {
    (void)batch_size;
    graph_set_shape(v, v->in[0]->shape);
}

bool graph_has_shape(const graph_value *v, graph_shape shape) {
    return v->shape.rank == shape.rank &&
           memcmp(v->shape.sizes, shape.sizes, shape.rank * sizeof *shape.sizes) == 0;
}

graph_split graph_split_at(const graph_value *v, size_t axis) {
    graph_split split = {1, v->shape.sizes[axis], 1};
    for (size_t i = 0; i < axis; i++) split.outer *= v->shape.sizes[i];
    for (size_t i = axis + 1; i < v->shape.rank; i++) split.inner *= v->shape.sizes[i];
    return split;
}

double graph_plan(const graph *g, graph_value *values, size_t batch_size) {
    if (batch_size == 0 || batch_size > MAX_BATCH_SIZE) {
        fail(EXIT_BAD_INPUT, "the batch size must be from 1 to %d, got %zu", MAX_BATCH_SIZE,
             batch_size);
    }
    double work = 0;
    for (size_t i = 0; i < g->node_count; i++) {
        graph_value *v = &values[i];
        *v = (graph_value){.node = &g->nodes[i]};
        for (size_t k = 0; k < v->node->input_count; k++) v->in[k] = &values[v->node->inputs[k]];
        v->node->op->plan(v, batch_size);
        if (v->node->op->forward == NULL) continue;
        work += v->work + (double)v->count;
        for (size_t k = 0; k < v->node->input_count; k++) work += (double)v->in[k]->count;
        graph_require(v, work <= MAX_WORK * (double)batch_size,
                      "the graph needs more than 2^36 operations per sample");
    }
    return work;
}
