/* Operators without inputs: the batch, the model's tensors, and constants. */
#include "graph_operator.h"

static void input_forward(const graph_value *v, const graph_pass *pass) {
    memcpy(v->data, pass->inputs, v->count * sizeof(float));
}

static void tensor_plan(graph_value *v, size_t batch_size) {
    (void)batch_size;
    graph_set_shape(v, v->node->tensor->shape);
}

static void constant_plan(graph_value *v, size_t batch_size) {
    const graph_words *values = &v->node->values, *repeats = &v->node->repeats;
    graph_set_declared_shape(v, batch_size);
    graph_require(v, repeats->count == 0 || repeats->count == values->count,
                  "repeats must be empty or as long as values");
    uint64_t count = repeats->count == 0 ? values->count : 0;
    for (size_t i = 0; i < repeats->count; i++) count += repeats->items[i];
    graph_require(v, count == v->count, "the number of values does not match the shape");
}

static void constant_forward(const graph_value *v, const graph_pass *pass) {
    (void)pass;
    const graph_words *values = &v->node->values, *repeats = &v->node->repeats;
    float *to = v->data;
    if (repeats->count == 0) memcpy(to, values->items, v->count * sizeof(float));
    for (size_t i = 0; i < repeats->count; to += repeats->items[i++]) {
        float value;
        memcpy(&value, &values->items[i], sizeof value);
        graph_fill(to, value, repeats->items[i]);
    }
}

const graph_operator *graph_source_operators(void) {
    static const graph_operator operators[] = {
        {"input", 0, 0, HAS_SHAPE, graph_set_declared_shape, input_forward, NULL, NULL},
        {"tensor", 0, 0, HAS_NAME | HAS_TRAINED, tensor_plan, NULL, NULL, NULL},
        {"constant", 0, 0, HAS_SHAPE | HAS_VALUES | HAS_REPEATS, constant_plan, constant_forward,
         NULL, NULL},
        {0},
    };
    return operators;
}
