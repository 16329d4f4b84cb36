/* Elementwise operators of several inputs, which broadcast as in NumPy. */
#include "graph_operator.h"
#include "graph_walk.h"

enum operation { ADD, SUB, MUL, DIV, MAXIMUM, MINIMUM, EQ, NE, LT, LE };

INLINE vec combine(enum operation operation, vec a, vec b) {
    switch (operation) {
    case ADD: return a + b;
    case SUB: return a - b;
    case MUL: return a * b;
    case DIV: return a / b;
    case MAXIMUM: return choose((a > b) | (a != a), a, b);
    case MINIMUM: return choose((a < b) | (a != a), a, b);
    case EQ: return only_if(a == b, splat(1));
    case NE: return only_if(a != b, splat(1));
    case LT: return only_if(a < b, splat(1));
    default: return only_if(a <= b, splat(1));
    }
}

/* Returns the part of the result's gradient that belongs to the operand `own`. */
INLINE vec operand_gradient(enum operation operation, bool is_second, vec own, vec other,
                            vec gradient) {
    switch (operation) {
    case ADD: return gradient;
    case SUB: return is_second ? -gradient : gradient;
    case MUL: return gradient * other;
    case DIV: return is_second ? -gradient * (other / own / own) : gradient / other;
    default: {
        vec_mask is_chosen = operation == MAXIMUM ? own > other : own < other;
        return choose(own == other, gradient * 0.5f, only_if(is_chosen, gradient));
    }
    }
}

static void broadcast_plan(graph_value *v, size_t batch_size) {
    (void)batch_size;
    graph_shape shape = {0, {1, 1, 1, 1, 1, 1, 1, 1}};
    for (size_t k = 0; k < v->node->input_count; k++) {
        if (v->in[k]->shape.rank > shape.rank) shape.rank = v->in[k]->shape.rank;
    }
    for (size_t k = 0; k < v->node->input_count; k++) {
        const graph_shape *input = &v->in[k]->shape;
        size_t *sizes = shape.sizes + shape.rank - input->rank;
        for (size_t axis = 0; axis < input->rank; axis++) {
            if (sizes[axis] == 1) sizes[axis] = input->sizes[axis];
            graph_require(v, input->sizes[axis] == 1 || input->sizes[axis] == sizes[axis],
                          "the shapes do not broadcast");
        }
    }
    graph_set_shape(v, shape);
}

/* Within a run, each operand's step is 1, or 0 if the operand is broadcast. */
static graph_walk broadcast_walk(const graph_value *v) {
    walk_strides strides = {0};
    for (size_t k = 0; k < v->node->input_count; k++) {
        const graph_shape *input = &v->in[k]->shape;
        size_t *aligned = strides.of[k] + v->shape.rank - input->rank;
        for (size_t axis = input->rank, stride = 1; axis-- > 0; stride *= input->sizes[axis]) {
            aligned[axis] = input->sizes[axis] == 1 ? 0 : stride;
        }
    }
    return graph_walk_start(&v->shape, &strides);
}

INLINE vec load_operand(const float *run, size_t step, size_t i, size_t left) {
    return step == 0 ? splat(*run) : load_some(run + i, left);
}

static enum operation operation_of(const graph_value *v) {
    return *(const enum operation *)v->node->op->variant;
}

static void binary_forward(const graph_value *v, const graph_pass *pass) {
    (void)pass;
    enum operation operation = operation_of(v);
    graph_walk w = broadcast_walk(v);
    size_t length = w.length, a_step = w.step[0], b_step = w.step[1];
    do {
        const float *a = v->in[0]->data + w.offset[0], *b = v->in[1]->data + w.offset[1];
        float *y = v->data + w.position;
        for (size_t i = 0; i < length; i += LANES) {
            size_t left = length - i;
            vec result = combine(operation, load_operand(a, a_step, i, left),
                                 load_operand(b, b_step, i, left));
            store_some(y + i, result, left);
        }
    } while (graph_walk_next(&w));
}

static void add_operand_gradient(const graph_value *v, size_t k) {
    enum operation operation = operation_of(v);
    graph_walk w = broadcast_walk(v);
    size_t length = w.length, own_step = w.step[k], other_step = w.step[1 - k];
    do {
        const float *own = v->in[k]->data + w.offset[k];
        const float *other = v->in[1 - k]->data + w.offset[1 - k], *from = v->gradient + w.position;
        float *to = v->in[k]->gradient + w.offset[k];
        double sum = 0;
        for (size_t i = 0; i < length; i += LANES) {
            size_t left = length - i;
            vec part = operand_gradient(operation, k == 1, load_operand(own, own_step, i, left),
                                        load_operand(other, other_step, i, left),
                                        load_some(from + i, left));
            if (own_step == 0) sum += lane_sum(first_lanes(part, left));
            else add_some(to + i, part, left);
        }
        if (own_step == 0) *to += (float)sum;
    } while (graph_walk_next(&w));
}

static void binary_backward(const graph_value *v, const graph_pass *pass) {
    (void)pass;
    for (size_t k = 0; k < 2; k++) {
        if (v->in[k]->gradient != NULL) add_operand_gradient(v, k);
    }
}

/* Copies each element from the input that the condition selects, or returns its gradient there. */
static void route(const graph_value *v, bool is_backward) {
    graph_walk w = broadcast_walk(v);
    do {
        for (size_t i = 0; i < w.length; i++) {
            size_t k = v->in[0]->data[w.offset[0] + i * w.step[0]] != 0 ? 1 : 2;
            size_t at = w.offset[k] + i * w.step[k];
            const graph_value *source = v->in[k];
            if (!is_backward) v->data[w.position + i] = source->data[at];
            else if (source->gradient != NULL) source->gradient[at] += v->gradient[w.position + i];
        }
    } while (graph_walk_next(&w));
}

static void where_forward(const graph_value *v, const graph_pass *pass) {
    (void)pass;
    route(v, false);
}

static void where_backward(const graph_value *v, const graph_pass *pass) {
    (void)pass;
    route(v, true);
}

const graph_operator *graph_arithmetic_operators(void) {
    static const enum operation all[] = {ADD, SUB, MUL, DIV, MAXIMUM, MINIMUM, EQ, NE, LT, LE};
    static const graph_operator operators[] = {
        {"add", 2, 2, 0, broadcast_plan, binary_forward, binary_backward, &all[ADD]},
        {"sub", 2, 2, 0, broadcast_plan, binary_forward, binary_backward, &all[SUB]},
        {"mul", 2, 2, 0, broadcast_plan, binary_forward, binary_backward, &all[MUL]},
        {"div", 2, 2, 0, broadcast_plan, binary_forward, binary_backward, &all[DIV]},
        {"maximum", 2, 2, 0, broadcast_plan, binary_forward, binary_backward, &all[MAXIMUM]},
        {"minimum", 2, 2, 0, broadcast_plan, binary_forward, binary_backward, &all[MINIMUM]},
        {"eq", 2, 2, 0, broadcast_plan, binary_forward, NULL, &all[EQ]},
        {"ne", 2, 2, 0, broadcast_plan, binary_forward, NULL, &all[NE]},
        {"lt", 2, 2, 0, broadcast_plan, binary_forward, NULL, &all[LT]},
        {"le", 2, 2, 0, broadcast_plan, binary_forward, NULL, &all[LE]},
        {"where", 3, 3, 0, broadcast_plan, where_forward, where_backward, NULL},
        {0},
    };
    return operators;
}
