#include "serve.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "../base/buffer.h"
#include "../formats/text.h"
#include "../model/model_identity.h"
#include "../model/model_reader.h"
#include "../model/runner.h"
#include "answer.h"
#include "cells.h"
#include "sample_encoding.h"
#include "series_answer.h"

enum { MAX_LINE_BYTES = 4 << 20, CHUNK_BYTES = 1 << 16 };

typedef struct {
    signature signature;
    dataset data; /* a view of `sample` */
    runner runner;
    gaussian gaussian; /* if the model detects anomalies */
    float *sample;
    json *cells;
    size_t *missing, missing_count; /* the columns that a declared sample names as missing */
    findings findings;
    char version[FIELD_CAPACITY];
    bool has_envelopes;
} server;

static void load_served_model(server *s) {
    static const char path[] = IN_DIR "/model";
    file_bytes file = read_model_file(path);
    model *m = parse_model(file, path);
    model_identity identity = identify_model(file, m->format, path);
    const char *name = getenv("MODEL_NAME");
    if (name == NULL) name = identity.name != NULL ? identity.name : "global_model";
    snprintf(s->version, sizeof s->version, "fl/models/%s_v%.0f", name, identity.version);
    s->signature = read_signature(m, file);
    if (!m->borrows_file) free((void *)file.bytes);
    size_t size = s->signature.info.input_size;
    s->sample = allocate(size, sizeof *s->sample, "a sample");
    s->cells = allocate(s->signature.count, sizeof *s->cells, "a sample");
    s->missing = allocate(s->signature.count, sizeof *s->missing, "a sample");
    npy x = {.kind = 'f', .item_size = 4, .rows = 1, .columns = size, .data = (void *)s->sample};
    s->data = unlabeled_dataset(x, 1);
    s->runner = open_runner(m, &s->data, 1, GRAPH_EVALUATION);
    if (m->is_gaussian) s->gaussian = open_gaussian(m);
}

/* Returns the model's outputs, or NULL after rejecting the message. */
static const float *run_sample(server *s) {
    bool has_bad_index = false, is_finite = true;
    graph_catch_bad_indices(&has_bad_index);
    const float *z = predict_batch(&s->runner, &(uint32_t){0}, 1);
    graph_catch_bad_indices(NULL);
    for (size_t i = 0; i < s->signature.info.output_size; i++) is_finite &= isfinite(z[i]) != 0;
    if (s->signature.schema.link.is_present) {
        is_finite &= isfinite(predict_amount(&s->signature, s->sample, z[0])) != 0;
    }
    if (is_finite && !has_bad_index) return z;
    reject_message(&s->findings, has_bad_index ? "an index is outside the model's embedding"
                                               : "the input values are too large for the model");
    return NULL;
}

/* Records a declared sample's missing inputs, and rejects it if no value is left (GUEST-122). */
static bool check_missing_inputs(server *s, json message) {
    const signature *model = &s->signature;
    size_t nulls = 0;
    for (size_t i = 0; model->is_table && i < model->count; i++) {
        nulls += json_peek(&s->cells[i]) == 'n';
    }
    if (nulls == 0) return true;
    json names = open_array(find_member(message, "missing_inputs"));
    for (bool first = true; json_element(&names, &first); json_skip(&names)) {
        char storage[FIELD_CAPACITY];
        if (json_peek(&names) != '"' || s->missing_count == model->count) continue;
        const char *name = cell_text(&model->inputs[0].column, names, storage);
        size_t at = name == NULL ? model->count : find_text(&model->names, name);
        if (at == model->count) continue;
        s->missing[s->missing_count++] = at;
        warn_of_column(&s->findings, name, "is missing");
    }
    return s->missing_count == 0 || nulls < model->count ||
           reject_message(&s->findings, "all of the model's inputs are missing");
}

/* Repeats a short string or number of the request. */
static void print_copy(const char *key, json value) {
    if (json_peek(&value) != '"' && !is_json_number(value)) return;
    json end = value;
    json_skip(&end);
    int size = (int)(end.at - value.at);
    if (size <= FIELD_CAPACITY) printf(",\"%s\":%.*s", key, size, value.at);
}

static void print_result(server *s, const float *z) {
    const signature *model = &s->signature;
    if (s->gaussian.moments != NULL) print_anomaly(model, &s->gaussian, s->cells, s->sample);
    else if (model->series.target == NULL) print_prediction(model, s->sample, z);
    else {
        double change = (double)z[0] * model->output.scale + model->output.mean;
        print_series_forecast(model, s->cells, change);
    }
}

/* The proplet counts the lines that start with "error" or "warnings" (STREAM-008). */
static void print_answer(server *s, const float *z, json id, json topic) {
    const findings *f = &s->findings;
    fputs(z == NULL ? "{\"error\":" : "{", stdout);
    for (size_t i = 0; z != NULL && i < f->warning_count; i++) {
        if (i == 0) printf("\"warnings\":[");
        put_json_string(stdout, f->warnings[i]);
        fputs(i + 1 < f->warning_count ? "," : "],", stdout);
    }
    if (z == NULL) put_json_string(stdout, f->error);
    else print_result(s, z);
    for (size_t i = 0; i < s->missing_count; i++) {
        fputs(i == 0 ? ",\"missing\":[" : ",", stdout);
        put_json_string(stdout, s->signature.inputs[s->missing[i]].column.name);
        if (i + 1 == s->missing_count) fputc(']', stdout);
    }
    print_copy("id", id);
    print_copy("topic", topic);
    printf(",\"model\":");
    put_json_string(stdout, s->version);
    printf("}\n");
}

static void answer_line(server *s, buffer *line) {
    size_t size = line->size;
    append_bytes(line, "", 1);
    line->size = 0;
    char *text = line->bytes;
    json id = {0}, topic = {0};
    const float *z = NULL;
    s->findings.warning_count = s->missing_count = 0;
    if (s->has_envelopes && size <= MAX_LINE_BYTES && is_json_object(text, size)) {
        json envelope = json_open(text, size, "a line"), payload = find_member(envelope, "payload");
        topic = find_member(envelope, "topic");
        if (json_peek(&payload) == '"') size = decode_base64(text += payload.at + 1 - text);
    }
    size_t bom = strncmp(text, "\xEF\xBB\xBF", 3) == 0 ? 3 : 0;
    if (size > MAX_LINE_BYTES) {
        reject_message(&s->findings, "the message exceeds %d bytes", MAX_LINE_BYTES);
    } else if (!is_json_object(text + bom, size - bom)) {
        reject_message(&s->findings, "the message must be a JSON object in UTF-8, with null for NaN");
    } else {
        json message = json_open(text + bom, size - bom, "a message");
        id = find_member(message, "id");
        if (encode_sample(&s->signature, message, s->cells, s->sample, &s->findings) &&
            check_missing_inputs(s, message)) {
            z = run_sample(s);
        }
    }
    print_answer(s, z, id, topic);
}

void run_serving(const char *format) {
    if (format != NULL && strcmp(format, "json-base64") != 0) {
        fail(EXIT_BAD_INPUT, "serve takes json-base64 or no argument, not \"%.40s\"", format);
    }
    server *s = allocate(1, sizeof *s, "the server");
    s->has_envelopes = format != NULL;
    load_served_model(s);
    setvbuf(stdout, allocate(CHUNK_BYTES, 1, "the answers"), _IOFBF, CHUNK_BYTES);
    char *chunk = allocate(CHUNK_BYTES, 1, "the messages");
    buffer line = {0};
    for (ssize_t size; (size = read(STDIN_FILENO, chunk, CHUNK_BYTES)) > 0; fflush(stdout)) {
        for (char *at = chunk, *end = chunk + size; at < end;) {
            char *newline = memchr(at, '\n', (size_t)(end - at));
            size_t length = (size_t)((newline != NULL ? newline : end) - at);
            if (line.size <= MAX_LINE_BYTES) append_bytes(&line, at, length);
            if (newline != NULL) answer_line(s, &line);
            at += length + (newline != NULL);
        }
    }
    if (line.size > 0) answer_line(s, &line);
}
