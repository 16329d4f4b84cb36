#include "runner.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "../base/portable_math.h"
#include "../base/random.h"
#include "../graph/graph_arena.h"
#include "../tables/log_link.h"

enum { MLP_EVALUATION_BATCH = 256, GRAPH_EVALUATION_BATCH = 32, MEGABYTE = 1 << 20 };

bool has_batch_norm(const model *m) {
    return m->graph != NULL && graph_describe(m->graph)->has_batch_norm;
}

size_t evaluation_batch_size(const model *m, const hyperparams *h, size_t count) {
    size_t size = m->graph == NULL ? MLP_EVALUATION_BATCH : GRAPH_EVALUATION_BATCH;
    /* A graph's activations can be large, and lowering batch_size must shrink them here too. */
    if (m->graph != NULL && h->batch_size < size) size = h->batch_size;
    return count < size ? count : size;
}

static uint64_t batch_bytes(const model *m, size_t batch_size, enum graph_mode mode) {
    const graph_info *info = graph_describe(m->parts.head);
    uint64_t values = (uint64_t)info->input_size + info->target_size;
    return graph_estimate(m->parts.head, batch_size, mode).bytes +
           values * batch_size * sizeof(float) + backbone_bytes(m, batch_size);
}

/* A guest cannot query its memory limit, so this tries to allocate the whole amount. */
static void require_memory(const model *m, uint64_t bytes, size_t batch_size,
                           enum graph_mode mode) {
    const char *action = mode == GRAPH_TRAINING ? "training" : "running";
    void *trial = bytes < SIZE_MAX / 2 ? graph_acquire_arena((size_t)bytes) : NULL;
    if (trial == NULL) {
        /* The session reuses the trial. The rest comes from malloc(), which may double it. */
        uint64_t rest = bytes - graph_estimate(m->parts.head, batch_size, mode).bytes;
        if (bytes < SIZE_MAX / 2) request_memory(bytes + 2 * rest);
        fail(EXIT_RESOURCES,
             "out of memory: %s this model in batches of %zu needs %llu MB besides the model and "
             "the data; %s",
             action, batch_size, (unsigned long long)(bytes / MEGABYTE + 1),
             batch_size == 1        ? "raise the task's memory limit"
             : bytes < SIZE_MAX / 2 ? "lower batch_size or raise the task's memory limit"
                                    : "lower batch_size, since no guest can have over 2048 MB");
    }
    graph_release_arena(trial);
}

uint64_t training_bytes(const model *m, const hyperparams *h, size_t batch_size) {
    uint64_t bytes = batch_bytes(m, batch_size, GRAPH_TRAINING);
    bool needs_initial = h->proximal_mu != 0 || h->scaffold > 0 || h->update_scale != 1;
    FOR_EACH_TENSOR(t, m) {
        if (t->role != GRAPH_TRAINED) continue;
        int moments = h->uses_adamw ? 2 : h->momentum != 0;
        int copies = 1 + h->is_private + moments + (h->scaffold > 0) +
                     (needs_initial && t->initial == NULL);
        bytes += (uint64_t)copies * t->size * sizeof(float);
    }
    return bytes;
}

void check_training_memory(const model *m, const hyperparams *h, size_t batch_size) {
    if (m->graph == NULL) return;
    /* Under DP-SGD the batch size is 1, so the message reveals nothing about the data. */
    require_memory(m, training_bytes(m, h, batch_size), batch_size, GRAPH_TRAINING);
}

static network *gradients_as_layers(const model *m) {
    network *view = allocate(1, sizeof *view, "the gradients");
    *view = m->net;
    for (size_t i = 0; i < view->depth; i++) {
        view->layers[i].weights = (parameters){.values = m->tensors[2 * i].gradient};
        view->layers[i].bias = (parameters){.values = m->tensors[2 * i + 1].gradient};
    }
    return view;
}

runner open_runner(model *m, const dataset *data, size_t batch_size, enum graph_mode mode) {
    runner r = {.model = m, .data = data, .batch_size = batch_size};
    if (m->trees != NULL) {
        r.output_stride = model_output_size(m);
        r.inputs = allocate(model_input_size(m), sizeof(float), "a batch");
        r.outputs = allocate(batch_size, r.output_stride * sizeof(float), "a batch");
        return r;
    }
    if (m->graph == NULL) {
        r.workspace = make_workspace(&m->net, batch_size, mode == GRAPH_TRAINING);
        r.output_stride = m->net.layers[m->net.depth - 1].padded_outputs;
        if (mode == GRAPH_TRAINING) r.gradients = gradients_as_layers(m);
        return r;
    }
    const graph_info *info = graph_describe(m->parts.head);
    if (mode == GRAPH_EVALUATION) {
        require_memory(m, batch_bytes(m, batch_size, mode), batch_size, mode);
    }
    for (size_t i = 0; i < m->tensor_count; i++) {
        m->graph_tensors[i].gradient = m->tensors[i].gradient;
    }
    if (m->parts.backbone != NULL) r.backbone = open_backbone(m, data, batch_size);
    r.session = graph_open(m->parts.head, batch_size, mode);
    r.output_stride = info->output_size;
    r.inputs = allocate(info->input_size * batch_size, sizeof(float), "a batch");
    r.targets = allocate(info->target_size * batch_size, sizeof(float), "a batch");
    return r;
}

void close_runner(runner *r) {
    if (r->session != NULL) graph_close(r->session);
    close_backbone(&r->backbone);
    free(r->inputs);
    free(r->targets);
    free(r->outputs);
}

static float *gather_samples(const runner *r, const uint32_t *indices, size_t rows, float *to) {
    size_t size = graph_describe(r->model->graph)->input_size;
    for (size_t i = 0; i < rows; i++) sample_row(r->data, indices[i], to + i * size);
    return to;
}

static const float *run_graph(runner *r, const uint32_t *indices, size_t rows, uint64_t seed) {
    GUEST_MAY_STOP();
    if (r->model->parts.backbone == NULL) gather_samples(r, indices, rows, r->inputs);
    else compute_features(&r->backbone, indices, rows, r->inputs);
    return graph_forward(r->session, r->inputs, rows, seed);
}

static const float *gather_targets(runner *r, const uint32_t *indices, size_t rows) {
    const dataset *d = r->data;
    if (d->labels == NULL && d->targets == NULL) return gather_samples(r, indices, rows, r->targets);
    float ignored = (float)graph_describe(r->model->graph)->ignore_index, *to = r->targets;
    for (size_t i = 0; i < rows; i++) {
        for (size_t at = indices[i] * d->target_size, end = at + d->target_size; at < end; at++) {
            if (d->labels == NULL) *to++ = d->targets[at];
            else *to++ = d->labels[at] == IGNORED_LABEL ? ignored : (float)d->labels[at];
        }
    }
    return r->targets;
}

static void score_graph(runner *r, const uint32_t *indices, size_t rows, uint64_t seed,
                        score_totals *total) {
    const float *outputs = run_graph(r, indices, rows, seed);
    for (size_t i = 0; r->data->classes == 2 && i < rows; i++) {
        total->probability += portable_sigmoid(outputs[2 * i + 1] - outputs[2 * i]);
    }
    graph_score score = graph_loss(r->session, gather_targets(r, indices, rows), NULL);
    total->loss += score.loss;
    total->correct += score.correct;
    total->error += score.error;
    total->targets += score.count;
    total->count += rows;
}

static const float *run_trees(runner *r, const uint32_t *indices, size_t rows) {
    GUEST_MAY_STOP();
    for (size_t i = 0; i < rows; i++) {
        sample_row(r->data, indices[i], r->inputs);
        compute_tree_outputs(r->model->trees, r->inputs, r->outputs + i * r->output_stride);
    }
    return r->outputs;
}

/* Like a fit, this skips a row without a positive exposure (MODEL-141). */
static void score_rate(runner *r, float score, size_t index, score_totals *total) {
    const table_schema *schema = tree_schema(r->model->trees);
    sample_row(r->data, index, r->inputs);
    double exposure = row_exposure(schema, r->inputs, true), label = r->data->targets[index];
    if (!(exposure > 0 && isfinite(exposure))) return;
    if (label < 0) {
        fail_sensitive("%s is negative in a row, but a Poisson or Tweedie loss needs 0 or more",
                       schema->output.name);
    }
    total->loss += row_deviance(schema->link.variance_power, label, exposure, score);
    total->error += fabs(exposure * rate_of(score) - label);
    total->count++;
    total->targets++;
}

static void score_trees(runner *r, const uint32_t *indices, size_t rows, score_totals *total) {
    const float *z = run_trees(r, indices, rows);
    for (size_t i = 0; i < rows; i++, z += r->output_stride) {
        if (tree_schema(r->model->trees)->link.is_present) score_rate(r, *z, indices[i], total);
        else score_outputs(z, r->output_stride, r->data, indices[i], total);
    }
}

const float *predict_batch(runner *r, const uint32_t *indices, size_t rows) {
    if (r->model->trees != NULL) return run_trees(r, indices, rows);
    if (r->session != NULL) return run_graph(r, indices, rows, 0);
    return compute_outputs(&r->model->net, &r->workspace, r->data, indices, rows);
}

void score_batch(runner *r, const uint32_t *indices, size_t rows, score_totals *total) {
    if (r->session != NULL) score_graph(r, indices, rows, 0, total);
    else if (r->model->trees != NULL) score_trees(r, indices, rows, total);
    else run_batch(&r->model->net, &r->workspace, r->data, indices, rows, NULL, total);
}

void train_batch(runner *r, const uint32_t *indices, size_t rows, optimizer *o,
                 score_totals *total) {
    network *net = &r->model->net;
    if (o->is_fused) {
        run_batch(net, &r->workspace, r->data, indices, rows, &o->rule, total);
        return;
    }
    if (r->session == NULL) {
        add_mean_gradient(net, &r->workspace, r->data, indices, rows, r->gradients, total);
    } else {
        /* The masks depend only on the seed and the step, so a resumed run repeats them. */
        uint64_t state = ~r->seed + o->steps;
        score_graph(r, indices, rows, next_random(&state), total);
        graph_backward(r->session);
    }
    take_step(o, r->model);
}

/* Moves one sample's gradient from the engine's tensors to the sums in the model's. */
static void move_clipped_gradient(model *m, double clip) {
    double squares = 0;
    for (size_t i = 0; i < m->tensor_count; i++) {
        if (m->tensors[i].role != GRAPH_TRAINED) continue;
        squares += sum_of_squares(m->graph_tensors[i].gradient, m->tensors[i].size);
    }
    double norm = sqrt(squares), factor = norm > clip ? clip / norm : 1;
    for (size_t i = 0; i < m->tensor_count; i++) {
        if (m->tensors[i].role != GRAPH_TRAINED) continue;
        float *sum = m->tensors[i].gradient, *sample = m->graph_tensors[i].gradient;
        size_t size = m->tensors[i].size;
        for (size_t k = 0; isfinite(norm) && k < size; k++) {
            sum[k] += (float)((double)sample[k] * factor);
        }
        memset(sample, 0, size * sizeof *sample);
    }
}

void sum_clipped_gradients(runner *r, const uint32_t *indices, size_t rows, double clip) {
    model *m = r->model;
    if (r->session == NULL) {
        add_clipped_gradients(&m->net, &r->workspace, r->data, indices, rows, clip, r->gradients);
        return;
    }
    /* The engine gets separate gradients at the first call, to hold one sample's. */
    for (size_t i = 0; i < m->tensor_count; i++) {
        const model_tensor *t = &m->tensors[i];
        if (t->role != GRAPH_TRAINED || m->graph_tensors[i].gradient != t->gradient) continue;
        m->graph_tensors[i].gradient = allocate(t->size, sizeof(float), "the gradients");
    }
    for (size_t i = 0; i < rows; i++) {
        score_totals unused = {0};
        score_graph(r, indices + i, 1, next_random(&r->seed), &unused);
        graph_backward(r->session);
        move_clipped_gradient(m, clip);
    }
}
