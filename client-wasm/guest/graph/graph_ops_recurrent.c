/* One direction of one recurrent layer: LSTM, GRU or Elman RNN, with PyTorch's gate order.
 *
 * The input's projection is a separate `linear` node, so only the recurrence happens here. The
 * result holds the hidden state of every step; an LSTM appends the cell state of every step. */
#include "graph_matrix.h"
#include "graph_operator.h"

enum { PROJECTED, WEIGHT, BIAS, INITIAL };

/* Up to four hidden units of one sample at one step. Index 0 of a state is h, and index 1 is c. */
typedef struct {
    vec input[4]; /* each gate's projected input */
    vec gates[4]; /* each gate's projected hidden state; forward() leaves what backward() needs */
    vec previous[2], state[2];
} units;

typedef struct {
    vec input[4], gates[4],
        previous[2]; /* set by backward(); `previous` excludes the weight's part */
    vec state[2];
} unit_gradients;

typedef struct {
    size_t gates, states;
    void (*forward)(units *u);
    void (*backward)(const units *u, unit_gradients *d);
} cell;

static void lstm_forward(units *u) {
    vec in = u->gates[0] = vec_sigmoid(u->input[0] + u->gates[0]);
    vec forget = u->gates[1] = vec_sigmoid(u->input[1] + u->gates[1]);
    vec candidate = u->gates[2] = vec_tanh(u->input[2] + u->gates[2]);
    vec out = u->gates[3] = vec_sigmoid(u->input[3] + u->gates[3]);
    u->state[1] = forget * u->previous[1] + in * candidate;
    u->state[0] = out * vec_tanh(u->state[1]);
}

static void lstm_backward(const units *u, unit_gradients *d) {
    vec in = u->gates[0], forget = u->gates[1], candidate = u->gates[2], out = u->gates[3];
    vec squashed = vec_tanh(u->state[1]);
    vec d_cell = d->state[1] + d->state[0] * out * (1 - squashed * squashed);
    d->input[0] = d->gates[0] = d_cell * candidate * in * (1 - in);
    d->input[1] = d->gates[1] = d_cell * u->previous[1] * forget * (1 - forget);
    d->input[2] = d->gates[2] = d_cell * in * (1 - candidate * candidate);
    d->input[3] = d->gates[3] = d->state[0] * squashed * out * (1 - out);
    d->previous[0] = splat(0);
    d->previous[1] = d_cell * forget;
}

INLINE vec gru_candidate(const units *u) {
    return vec_tanh(u->input[2] + u->gates[0] * u->gates[2]);
}

static void gru_forward(units *u) {
    u->gates[0] = vec_sigmoid(u->input[0] + u->gates[0]);
    vec update = u->gates[1] = vec_sigmoid(u->input[1] + u->gates[1]), candidate = gru_candidate(u);
    u->state[0] = candidate + update * (u->previous[0] - candidate);
}

static void gru_backward(const units *u, unit_gradients *d) {
    vec reset = u->gates[0], update = u->gates[1], candidate = gru_candidate(u);
    d->input[2] = d->state[0] * (1 - update) * (1 - candidate * candidate);
    d->gates[2] = d->input[2] * reset;
    d->input[0] = d->gates[0] = d->input[2] * u->gates[2] * reset * (1 - reset);
    d->input[1] = d->gates[1] = d->state[0] * (u->previous[0] - candidate) * update * (1 - update);
    d->previous[0] = d->state[0] * update;
}

static void tanh_forward(units *u) { u->state[0] = vec_tanh(u->input[0] + u->gates[0]); }

static void tanh_backward(const units *u, unit_gradients *d) {
    d->input[0] = d->gates[0] = d->state[0] * (1 - u->state[0] * u->state[0]);
    d->previous[0] = splat(0);
}

static void relu_forward(units *u) {
    vec sum = u->input[0] + u->gates[0];
    u->state[0] = only_if(~(sum <= 0), sum);
}

static void relu_backward(const units *u, unit_gradients *d) {
    d->input[0] = d->gates[0] = only_if(u->state[0] > 0, d->state[0]);
    d->previous[0] = splat(0);
}

static void recurrent_plan(graph_value *v, size_t batch_size) {
    (void)batch_size;
    const cell *c = v->node->op->variant;
    const graph_shape *x = &v->in[PROJECTED]->shape;
    graph_require(v, x->rank == 3 && x->sizes[2] % c->gates == 0,
                  "expected an input (steps, samples, gates * hidden)");
    size_t width = x->sizes[2], hidden = width / c->gates;
    graph_require(v,
                  graph_has_shape(v->in[WEIGHT], (graph_shape){2, {width, hidden}}) &&
                      graph_has_shape(v->in[BIAS], (graph_shape){1, {width}}),
                  "expected a weight (gates * hidden, hidden) and a bias (gates * hidden)");
    for (size_t k = 0; k < c->states; k++) {
        graph_require(v,
                      graph_has_shape(v->in[INITIAL + k], (graph_shape){2, {x->sizes[1], hidden}}),
                      "expected initial states (samples, hidden)");
    }
    graph_set_shape(v, (graph_shape){4, {c->states, x->sizes[0], x->sizes[1], hidden}});
    v->saved_count = v->scratch_count = v->in[PROJECTED]->count; /* the gates; their gradients */
    v->work = (double)v->saved_count * (double)hidden;
}

/* The buffers of one step. A gradient is NULL if it is not needed. */
typedef struct {
    const cell *cell;
    size_t samples, hidden, width;
    size_t gate_offset; /* in the arrays of the input's shape */
    const float *input;
    float *gates, *state[2], *previous[2], *d_state[2], *d_previous[2];
} time_step;

static float *advance(float *buffer, size_t offset) {
    return buffer == NULL ? NULL : buffer + offset;
}

/* Returns the step that is computed `order`-th. */
static time_step step_at(const graph_value *v, size_t order) {
    const cell *c = v->node->op->variant;
    size_t steps = v->shape.sizes[1], time = v->node->reverse ? steps - 1 - order : order;
    time_step s = {.cell = c, .samples = v->shape.sizes[2], .hidden = v->shape.sizes[3]};
    s.width = c->gates * s.hidden;
    s.gate_offset = time * s.samples * s.width;
    s.input = v->in[PROJECTED]->data + s.gate_offset;
    s.gates = v->saved + s.gate_offset;
    for (size_t k = 0, size = s.samples * s.hidden; k < c->states; k++) {
        size_t offset = (k * steps + time) * size;
        size_t before = order == 0 ? 0 : v->node->reverse ? offset + size : offset - size;
        const graph_value *source = order == 0 ? v->in[INITIAL + k] : v;
        s.state[k] = v->data + offset;
        s.d_state[k] = advance(v->gradient, offset);
        s.previous[k] = source->data + before;
        s.d_previous[k] = advance(source->gradient, before);
    }
    return s;
}

static void load_units(units *u, const time_step *s, size_t sample, size_t unit) {
    size_t left = s->hidden - unit;
    for (size_t k = 0, at = sample * s->width + unit; k < s->cell->gates; k++, at += s->hidden) {
        u->input[k] = load_some(s->input + at, left);
        u->gates[k] = load_some(s->gates + at, left);
    }
    for (size_t k = 0; k < s->cell->states; k++) {
        u->previous[k] = load_some(s->previous[k] + sample * s->hidden + unit, left);
    }
}

static void forward_sample(const time_step *s, size_t sample) {
    for (size_t unit = 0; unit < s->hidden; unit += LANES) {
        size_t left = s->hidden - unit;
        units u;
        load_units(&u, s, sample, unit);
        s->cell->forward(&u);
        for (size_t k = 0; k < s->cell->gates; k++) {
            store_some(s->gates + sample * s->width + k * s->hidden + unit, u.gates[k], left);
        }
        for (size_t k = 0; k < s->cell->states; k++) {
            store_some(s->state[k] + sample * s->hidden + unit, u.state[k], left);
        }
    }
}

static void recurrent_forward(const graph_value *v, const graph_pass *pass) {
    for (size_t order = 0; order < v->shape.sizes[1]; order++) {
        time_step s = step_at(v, order);
        for (size_t sample = 0; sample < s.samples; sample++) {
            memcpy(s.gates + sample * s.width, v->in[BIAS]->data, s.width * sizeof(float));
        }
        graph_multiply_add(s.gates, row_major(s.previous[0], s.hidden),
                           transposed(v->in[WEIGHT]->data, s.hidden), s.samples, s.hidden, s.width,
                           pass->packing);
        for (size_t sample = 0; sample < s.samples; sample++) forward_sample(&s, sample);
    }
}

static void backward_sample(const time_step *s, size_t sample, float *d_input, float *d_gates) {
    for (size_t unit = 0; unit < s->hidden; unit += LANES) {
        size_t left = s->hidden - unit, at = sample * s->hidden + unit;
        units u;
        unit_gradients d;
        load_units(&u, s, sample, unit);
        for (size_t k = 0; k < s->cell->states; k++) {
            u.state[k] = load_some(s->state[k] + at, left);
            d.state[k] = load_some(s->d_state[k] + at, left);
        }
        s->cell->backward(&u, &d);
        for (size_t k = 0; k < s->cell->gates; k++) {
            size_t gate = sample * s->width + k * s->hidden + unit;
            store_some(d_gates + gate, d.gates[k], left);
            if (d_input != NULL) add_some(d_input + gate, d.input[k], left);
        }
        for (size_t k = 0; k < s->cell->states; k++) {
            if (s->d_previous[k] != NULL) add_some(s->d_previous[k] + at, d.previous[k], left);
        }
    }
}

/* Adds the weight's gradient for `count` steps that follow `first` in memory. */
static void add_weight_gradient(const graph_value *v, const graph_pass *pass, time_step first,
                                size_t count) {
    graph_multiply_add(v->in[WEIGHT]->gradient,
                       transposed(pass->scratch + first.gate_offset, first.width),
                       row_major(first.previous[0], first.hidden), first.width,
                       count * first.samples, first.hidden, pass->packing);
}

static void recurrent_backward(const graph_value *v, const graph_pass *pass) {
    const graph_value *weight = v->in[WEIGHT], *bias = v->in[BIAS];
    size_t steps = v->shape.sizes[1];
    for (size_t order = steps; order-- > 0;) {
        time_step s = step_at(v, order);
        float *d_input = advance(v->in[PROJECTED]->gradient, s.gate_offset);
        float *d_gates = pass->scratch + s.gate_offset;
        for (size_t i = 0; i < s.samples; i++) backward_sample(&s, i, d_input, d_gates);
        if (bias->gradient != NULL) graph_add_rows(bias->gradient, d_gates, s.samples, s.width);
        if (s.d_previous[0] == NULL) continue;
        graph_multiply_add(s.d_previous[0], row_major(d_gates, s.width),
                           row_major(weight->data, s.hidden), s.samples, s.width, s.hidden,
                           pass->packing);
    }
    if (weight->gradient == NULL) return;
    add_weight_gradient(v, pass, step_at(v, 0), 1);
    if (steps > 1)
        add_weight_gradient(v, pass, step_at(v, v->node->reverse ? steps - 1 : 1), steps - 1);
}

const graph_operator *graph_recurrent_operators(void) {
    static const cell lstm = {4, 2, lstm_forward, lstm_backward};
    static const cell gru = {3, 1, gru_forward, gru_backward};
    static const cell with_tanh = {1, 1, tanh_forward, tanh_backward};
    static const cell with_relu = {1, 1, relu_forward, relu_backward};
    static const graph_operator operators[] = {
        {"lstm", 5, 5, HAS_REVERSE, recurrent_plan, recurrent_forward, recurrent_backward, &lstm},
        {"gru", 4, 4, HAS_REVERSE, recurrent_plan, recurrent_forward, recurrent_backward, &gru},
        {"rnn_tanh", 4, 4, HAS_REVERSE, recurrent_plan, recurrent_forward, recurrent_backward,
         &with_tanh},
        {"rnn_relu", 4, 4, HAS_REVERSE, recurrent_plan, recurrent_forward, recurrent_backward,
         &with_relu},
        {0},
    };
    return operators;
}
