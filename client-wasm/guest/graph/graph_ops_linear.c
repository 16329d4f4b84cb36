/* Linear layers and batched matrix products. */
#include "graph_matrix.h"
#include "graph_operator.h"

static void linear_plan(graph_value *v, size_t batch_size) {
    (void)batch_size;
    graph_shape shape = v->in[0]->shape;
    const graph_shape *weight = &v->in[1]->shape;
    graph_require(
        v, shape.rank > 0 && weight->rank == 2 && weight->sizes[1] == shape.sizes[shape.rank - 1],
        "expected (..., inputs) and a weight (outputs, inputs)");
    graph_require(v, graph_has_shape(v->in[2], (graph_shape){1, {weight->sizes[0]}}),
                  "the bias needs one value per output");
    shape.sizes[shape.rank - 1] = weight->sizes[0];
    graph_set_shape(v, shape);
    v->work = (double)v->count * (double)weight->sizes[1];
}

static void linear_forward(const graph_value *v, const graph_pass *pass) {
    const graph_value *x = v->in[0], *weight = v->in[1], *bias = v->in[2];
    size_t outputs = bias->count, inputs = weight->count / outputs, rows = v->count / outputs;
    for (size_t row = 0; row < rows; row++) {
        memcpy(v->data + row * outputs, bias->data, outputs * sizeof(float));
    }
    graph_multiply_add(v->data, row_major(x->data, inputs), transposed(weight->data, inputs), rows,
                       inputs, outputs, pass->packing);
}

static void linear_backward(const graph_value *v, const graph_pass *pass) {
    const graph_value *x = v->in[0], *weight = v->in[1], *bias = v->in[2];
    size_t outputs = bias->count, inputs = weight->count / outputs, rows = v->count / outputs;
    if (x->gradient != NULL) {
        graph_multiply_add(x->gradient, row_major(v->gradient, outputs),
                           row_major(weight->data, inputs), rows, outputs, inputs, pass->packing);
    }
    if (weight->gradient != NULL) {
        graph_multiply_add(weight->gradient, transposed(v->gradient, outputs),
                           row_major(x->data, inputs), outputs, rows, inputs, pass->packing);
    }
    if (bias->gradient != NULL) graph_add_rows(bias->gradient, v->gradient, rows, outputs);
}

static void matmul_plan(graph_value *v, size_t batch_size) {
    (void)batch_size;
    const graph_shape *a = &v->in[0]->shape, *b = &v->in[1]->shape;
    graph_require(
        v, a->rank == 3 && b->rank == 3 && a->sizes[0] == b->sizes[0] && a->sizes[2] == b->sizes[1],
        "expected (matrices, rows, depth) and (matrices, depth, columns)");
    graph_set_shape(v, (graph_shape){3, {a->sizes[0], a->sizes[1], b->sizes[2]}});
    v->work = (double)v->count * (double)a->sizes[2];
}

static void matmul_forward(const graph_value *v, const graph_pass *pass) {
    const graph_value *a = v->in[0], *b = v->in[1];
    size_t rows = v->shape.sizes[1], depth = a->shape.sizes[2], columns = v->shape.sizes[2];
    memset(v->data, 0, v->count * sizeof(float));
    for (size_t i = 0; i < v->shape.sizes[0]; i++) {
        graph_multiply_add(
            v->data + i * rows * columns, row_major(a->data + i * rows * depth, depth),
            row_major(b->data + i * depth * columns, columns), rows, depth, columns, pass->packing);
    }
}

static void matmul_backward(const graph_value *v, const graph_pass *pass) {
    const graph_value *a = v->in[0], *b = v->in[1];
    size_t rows = v->shape.sizes[1], depth = a->shape.sizes[2], columns = v->shape.sizes[2];
    for (size_t i = 0; i < v->shape.sizes[0]; i++) {
        matrix gradient = row_major(v->gradient + i * rows * columns, columns);
        size_t in_a = i * rows * depth, in_b = i * depth * columns;
        if (a->gradient != NULL) {
            graph_multiply_add(a->gradient + in_a, gradient, transposed(b->data + in_b, columns),
                               rows, columns, depth, pass->packing);
        }
        if (b->gradient != NULL) {
            graph_multiply_add(b->gradient + in_b, transposed(a->data + in_a, depth), gradient,
                               depth, rows, columns, pass->packing);
        }
    }
}

const graph_operator *graph_linear_operators(void) {
    static const graph_operator operators[] = {
        {"linear", 3, 3, 0, linear_plan, linear_forward, linear_backward, NULL},
        {"matmul", 2, 2, 0, matmul_plan, matmul_forward, matmul_backward, NULL},
        {0},
    };
    return operators;
}
