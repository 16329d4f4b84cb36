/* The graph engine: runs and differentiates a neural network given as data (specs/graph.md).
 *
 *     graph *g = graph_load(text, size, tensors, count);
 *     graph_session *s = graph_open(g, batch_size, GRAPH_TRAINING);
 *     graph_forward(s, inputs, rows, dropout_seed);
 *     graph_score score = graph_loss(s, targets, NULL);
 *     graph_backward(s);
 *
 * The graph is untrusted: every violation ends in fail() with a reason. All values are float32,
 * including token ids and class labels, which are exact up to 2^24. */
#ifndef ROOST_GRAPH_H
#define ROOST_GRAPH_H

#include "../base/common.h"

enum { GRAPH_MAX_RANK = 8 };

typedef struct {
    size_t rank;
    size_t sizes[GRAPH_MAX_RANK];
} graph_shape;

enum graph_role {
    GRAPH_FROZEN, /* never changes: a frozen parameter, a constant buffer, or an unused tensor */
    GRAPH_TRAINED, /* graph_backward() computes its gradient */
    GRAPH_STATISTIC, /* a running mean or variance, updated by graph_forward() in training mode */
};

/* A tensor of the model file. The caller owns it, and may change both pointers between passes. */
typedef struct {
    const char *name;
    graph_shape shape;
    float *values; /* row-major, no alignment needed; graph_load() does not read them */
    float *gradient; /* like `values`; needed only for GRAPH_TRAINED, in training mode */
    enum graph_role role; /* set by graph_load() */
} graph_tensor;

enum graph_loss_kind {
    /* One target per position: a class index. The classes are the output's last axis. */
    GRAPH_CROSS_ENTROPY, /* outputs are logits */
    GRAPH_NLL, /* outputs are log-probabilities */
    /* One target per output value. */
    GRAPH_MSE,
    GRAPH_L1,
    GRAPH_BCE, /* outputs are probabilities */
    GRAPH_BCE_WITH_LOGITS,
};

/* The interface of a graph. Shapes and sizes describe one sample, without the batch axis. */
typedef struct {
    graph_shape input_shape, output_shape;
    size_t input_size, output_size, target_size;
    bool has_token_input; /* the inputs are integer ids */
    size_t vocabulary; /* entries in the smallest table that the input indexes; at most 2^24 */
    enum graph_loss_kind loss;
    size_t classes; /* 0 unless the loss is GRAPH_CROSS_ENTROPY or GRAPH_NLL */
    int32_t ignore_index; /* the class label that the loss skips */
    bool has_batch_norm; /* training uses batch statistics, which rules out DP-SGD */
} graph_info;

enum graph_mode { GRAPH_EVALUATION, GRAPH_TRAINING };

typedef struct {
    uint64_t bytes; /* the buffers that graph_open() allocates; excludes the caller's tensors */
    uint64_t operations; /* an estimate of the multiply-adds in one forward pass */
} graph_cost;

/* Sums over one batch. The mean loss, as PyTorch reports it, is loss / count. */
typedef struct {
    double loss;
    size_t count; /* targets, except for the ignored ones */
    size_t correct; /* targets whose class was predicted; 0 for GRAPH_MSE and GRAPH_L1 */
    double error; /* absolute errors, for GRAPH_MSE and GRAPH_L1 */
} graph_score;

typedef struct graph graph;
typedef struct graph_session graph_session;

/* Parses and validates the JSON in `text`, where text[size] must be readable, and sets the role of
 * each tensor. `tensors` lists the file's float32 tensors and must outlive the graph. */
graph *graph_load(const char *text, size_t size, graph_tensor *tensors, size_t count);

const graph_info *graph_describe(const graph *g);

/* Two graphs that give the bits of the whole one if the backbone's output is the head's input. */
typedef struct {
    const graph *backbone; /* a fixed function of each sample; NULL if too little work is frozen */
    const graph *head; /* the whole graph if there is no backbone */
} graph_parts;

graph_parts graph_partition(const graph *g);

/* Validates the graph for `batch_size` and returns its cost, without allocating the buffers. */
graph_cost graph_estimate(const graph *g, size_t batch_size, enum graph_mode mode);

/* Allocates the buffers for batches of up to `batch_size` samples. */
graph_session *graph_open(const graph *g, size_t batch_size, enum graph_mode mode);

void graph_close(graph_session *s);

/* Runs `rows` samples of input_size values each, and returns rows * output_size values that stay
 * valid until the next call. `inputs` is copied. Dropout masks depend only on `dropout_seed`, so
 * pass a new one for each step; evaluation ignores it. */
const float *graph_forward(graph_session *s, const float *inputs, size_t rows,
                           uint64_t dropout_seed);

/* Makes an invalid lookup index set `*flag` instead of failing. NULL restores the default. */
void graph_catch_bad_indices(bool *flag);

/* Scores the last forward pass against rows * target_size targets. Unless `sample_losses` is NULL,
 * it receives each sample's summed loss. */
graph_score graph_loss(graph_session *s, const float *targets, double *sample_losses);

/* ADDS the gradient of the last graph_loss()'s mean loss to each trained tensor's `gradient`.
 * Call it at most once per forward pass, in training mode. */
void graph_backward(graph_session *s);

#endif
