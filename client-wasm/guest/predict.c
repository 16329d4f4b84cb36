#include "predict.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "data/model_data.h"
#include "model/model_reader.h"
#include "base/portable_math.h"
#include "model/runner.h"
#include "formats/text.h"
#include "privacy/purposes.h"
#include "training/training.h"
#include "update/update.h"

enum { DEFAULT_TOP = 5, MAX_TOP = 100 };

static const char path[] = OUT_DIR "/predictions";

/* Returns the number of classes to list, or 0 for raw outputs. */
static size_t parse_top(const char *argument) {
    if (argument == NULL) return DEFAULT_TOP;
    if (strcmp(argument, "raw") == 0) return 0;
    char *end;
    long top = strtol(argument, &end, 10);
    if (*end != '\0' || top < 1 || top > MAX_TOP) {
        fail(EXIT_BAD_INPUT, "predict takes a number of classes from 1 to %d or raw, not \"%.40s\"",
             MAX_TOP, argument);
    }
    return (size_t)top;
}

graph_info describe_model(const model *m) {
    if (m->graph != NULL) return *graph_describe(m->graph);
    size_t outputs = model_output_size(m);
    return (graph_info){.input_size = model_input_size(m),
                        .output_size = outputs,
                        .target_size = 1,
                        .classes = outputs == 1 ? 2 : outputs};
}

static dataset load_samples(const model *m, const graph_info *info, const hyperparams *h) {
    const char *hint = "give the task an input named x, or save the samples there as predict.npy";
    bool has_input = is_file(IN_DIR "/x");
    if (!has_input && is_limited_to_purposes()) {
        fail(EXIT_REFUSED, "the owner's terms do not cover predictions for a dataset's samples, "
                           "which would reveal them; give the task an input named x");
    }
    npy x = npy_read(has_input ? IN_DIR "/x" : dataset_path(h->dataset, "predict.npy"), hint);
    if (m->graph != NULL) return graph_samples(info, x, h);
    check_features(&x, info->input_size);
    return unlabeled_dataset(x, h->scale);
}

static void put_float(FILE *out, const char *before, double value) {
    char text[NUMBER_CAPACITY];
    format_float((float)value, text);
    fprintf(out, "%s%s", before, text);
}

size_t next_best(const float *z, size_t count, size_t previous) {
    size_t best = count;
    for (size_t k = 0; k < count; k++) {
        bool is_after =
            previous == count || z[k] < z[previous] || (z[k] == z[previous] && k > previous);
        if (is_after && (best == count || z[k] > z[best])) best = k;
    }
    return best;
}

/* `z` holds logits or log-probabilities: softmax turns both into probabilities. */
static void put_top(FILE *out, const float *z, size_t count, size_t top) {
    size_t ranked[MAX_TOP];
    if (top > count) top = count;
    for (size_t i = 0; i < top; i++) {
        ranked[i] = next_best(z, count, i == 0 ? count : ranked[i - 1]);
        fprintf(out, "%s%zu", i == 0 ? ",\"top\":[" : ",", ranked[i]);
    }
    double total = 0;
    for (size_t k = 0; k < count; k++) total += (double)portable_exp(z[k] - z[ranked[0]]);
    for (size_t i = 0; i < top; i++) {
        put_float(out, i == 0 ? "],\"probabilities\":[" : ",",
                  (double)portable_exp(z[ranked[i]] - z[ranked[0]]) / total);
    }
    fputc(']', out);
}

void put_position_classes(FILE *out, const float *z, size_t count, size_t positions) {
    for (size_t i = 0; i < positions; i++) {
        fprintf(out, "%s%zu", i == 0 ? "\"classes\":[" : ",",
                next_best(z + i * count, count, count));
    }
    fputc(']', out);
}

static void put_classes(FILE *out, const graph_info *info, const dataset *data, const float *z,
                        size_t top) {
    size_t count = info->classes;
    if (info->target_size == 1) {
        float binary[] = {0, z[0]};
        if (info->output_size < count) z = binary;
        fprintf(out, "\"class\":%zu", next_best(z, count, count));
        put_top(out, z, count, top);
        return;
    }
    size_t positions = data->features < info->input_size ? data->features : info->target_size;
    put_position_classes(out, z, count, positions);
    if (info->has_token_input) put_top(out, z + (positions - 1) * count, count, top);
}

static double output_value(const graph_info *info, float z) {
    return info->loss == GRAPH_BCE_WITH_LOGITS ? portable_sigmoid(z) : (double)z;
}

void put_values(FILE *out, const graph_info *info, const float *z) {
    for (size_t i = 0; i < info->output_size; i++) {
        put_float(out, i == 0 ? "\"values\":[" : ",", output_value(info, z[i]));
    }
    fputc(']', out);
}

static void require_finite(float value, size_t sample) {
    if (isfinite(value)) return;
    fail(EXIT_DIVERGED, "the prediction for sample %zu is not finite: the model overflows float32",
         sample);
}

double anomaly_score(const graph_info *info, const float *input, const float *z) {
    double squares = 0;
    for (size_t i = 0; i < info->output_size; i++) {
        double error = output_value(info, z[i]) - (double)input[i];
        squares += error * error;
    }
    return squares / (double)info->output_size;
}

static void put_prediction(FILE *out, const graph_info *info, const dataset *data, size_t sample,
                           const float *input, const float *z, size_t top) {
    for (size_t i = 0; i < info->output_size; i++) require_finite(z[i], sample);
    fputc('{', out);
    if (info->classes > 0) {
        put_classes(out, info, data, z, top);
    } else if (is_autoencoder(info)) {
        double score = anomaly_score(info, input, z);
        require_finite((float)score, sample);
        put_float(out, "\"anomaly_score\":", score);
    } else {
        put_values(out, info, z);
    }
    fputs("}\n", out);
}

static void write_predictions(model *m, dataset data, const hyperparams *h, size_t top) {
    graph_info info = describe_model(m);
    runner r = open_runner(m, &data, evaluation_batch_size(m, h, data.count), GRAPH_EVALUATION);
    sample_set batch = new_sample_set(r.batch_size);
    FILE *out = open_output(path);
    enable_block_buffering(out);
    for (size_t start = 0; start < data.count; start += batch.count) {
        batch.count = data.count - start < r.batch_size ? data.count - start : r.batch_size;
        for (size_t i = 0; i < batch.count; i++) batch.order[i] = (uint32_t)(start + i);
        const float *outputs = predict_batch(&r, batch.order, batch.count);
        for (size_t i = 0; i < batch.count; i++) {
            const float *z = outputs + i * r.output_stride;
            const float *input = r.inputs == NULL ? NULL : r.inputs + i * info.input_size;
            if (top == 0) fwrite(z, sizeof *z, info.output_size, out);
            else put_prediction(out, &info, &data, start + i, input, z, top);
        }
    }
    close_output(out, path);
    close_runner(&r);
    free(batch.order);
}

static model *loaded_model;

void run_prediction(const char *argument) {
    size_t top = parse_top(argument);
    hyperparams h = parse_hyperparams(getenv("HYPERPARAMS"));
    if (h.is_private) fail(EXIT_BAD_INPUT, "predictions have no noise; remove \"dp_sgd\"");
    model *m = loaded_model = read_model(IN_DIR "/model");
    if (m->schema != NULL) {
        fail(EXIT_BAD_INPUT, "this model takes the columns of a table; use `roost model predict`");
    }
    graph_info info = describe_model(m);
    dataset data = load_samples(m, &info, &h);
    write_predictions(m, data, &h, top);
    printf("{\"event\":\"predicted\",\"num_samples\":%zu}\n", data.count);
}

#ifdef __wasm__
#define EXPORT __attribute__((export_name("predict_again")))

/* Repeats a finished `predict` of a graph on a new predict.npy, without loading the model again. */
EXPORT void predict_again(size_t top) {
    if (loaded_model == NULL || loaded_model->graph == NULL || top > MAX_TOP) {
        fail(EXIT_BAD_INPUT, "predict_again needs an earlier predict with a graph model");
    }
    hyperparams h = parse_hyperparams(NULL);
    npy_file x = npy_open(DATA_DIR "/train/predict.npy", "save the samples there");
    size_t count = x.array.rows * x.array.columns;
    unsigned char *items = reallocate(NULL, count, x.array.item_size, "the samples");
    fseek(x.stream, x.start, SEEK_SET);
    if (fread(items, x.array.item_size, count, x.stream) != count) {
        fail(EXIT_BAD_INPUT, "cannot read %s", x.array.path);
    }
    fclose(x.stream);
    x.array.data = items;
    dataset data = graph_samples(graph_describe(loaded_model->graph), x.array, &h);
    write_predictions(loaded_model, data, &h, top);
    free(data.table);
    free(items);
}
#endif
