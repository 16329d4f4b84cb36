#include "update.h"

#include <errno.h>
#include <string.h>

#include "../model/model_json.h"
#include "../formats/text.h"
#include "update_tensors.h"

static const char update_path[] = OUT_DIR "/update";
static const char temporary_path[] = OUT_DIR "/update.tmp";
static const char metrics_path[] = OUT_DIR "/metrics.json";

static _Noreturn void cannot_write(const char *path) {
    fail(EXIT_RESOURCES, "cannot write %s: %s; the task needs a writable /out with room for it",
         path, strerror(errno));
}

/* The subset of MessagePack that updates need
 * (https://github.com/msgpack/msgpack/blob/master/spec.md). */

static void put_big_endian(FILE *out, int marker, uint64_t value, int bytes) {
    fputc(marker, out);
    for (int i = bytes; i-- > 0;) fputc((int)(value >> (8 * i) & 0xFF), out);
}

static void put_text(FILE *out, const char *text) {
    size_t length = strlen(text);
    if (length < 32) fputc(0xA0 | (int)length, out);
    else if (length <= UINT16_MAX) put_big_endian(out, 0xDA, length, 2);
    else put_big_endian(out, 0xDB, length, 4);
    fwrite(text, 1, length, out);
}

static void put_real(FILE *out, double value) {
    uint64_t bits;
    memcpy(&bits, &value, sizeof bits);
    put_big_endian(out, 0xCB, bits, 8);
}

static void put_scores(FILE *out, metrics result) {
    put_text(out, "loss");
    put_real(out, result.loss);
    put_text(out, result.score_name);
    put_real(out, result.score_value);
    for (size_t i = 0; i < result.extra_count; i++) {
        put_text(out, result.extras[i].name);
        put_real(out, result.extras[i].value);
    }
}

static void put_map(FILE *out, size_t entries) {
    if (entries < 16) fputc(0x80 | (int)entries, out);
    else put_big_endian(out, 0xDE, entries, 2);
}

static void put_msgpack_totals(FILE *out, metrics result) {
    put_text(out, "roost.totals");
    put_map(out, 1);
    put_text(out, "auc");
    put_map(out, 3);
    put_text(out, "kind");
    put_text(out, "auc");
    put_text(out, "shape");
    fputc(0x93, out); /* an array of three */
    fputc(2, out);
    fputc(AUC_MOMENTS, out);
    put_big_endian(out, 0xCD, AUC_BINS, 2);
    put_text(out, "data");
    put_text(out, result.encoded_histogram);
}

/* Writes any pooled metrics as a further member of a JSON object. */
static void put_json_totals(FILE *out, metrics result) {
    if (result.encoded_histogram == NULL) return;
    fprintf(out, ",\"roost.totals\":{\"auc\":{\"kind\":\"auc\",\"shape\":[2,%d,%d],\"data\":\"%s\"}}",
            AUC_MOMENTS, AUC_BINS, result.encoded_histogram);
}

static void write_msgpack(FILE *out, const update_header *u, const model *m) {
    metrics last = u->trained.last, base = u->trained.base;
    bool is_private = u->trained.is_private;
    put_map(out, 5 + (u->base_digest != NULL) + (u->columns != NULL) + is_private);
    put_text(out, "round_id");
    put_text(out, u->round_id);
    put_text(out, "base_model_uri");
    put_text(out, u->base_model_uri);
    if (u->base_digest != NULL) {
        put_text(out, "base_digest");
        put_text(out, u->base_digest);
    }
    if (u->columns != NULL) {
        put_text(out, "columns");
        put_text(out, u->columns);
    }
    if (is_private) {
        put_text(out, "dp_sgd");
        fputc(0xC3, out); /* true */
    }
    put_text(out, "num_samples");
    put_big_endian(out, 0xCE, last.num_samples, 4);
    put_text(out, "metrics");
    put_map(out, (is_private ? 0 : 2 + last.extra_count) + (base.num_samples > 0) +
                     (u->trained.steps > 0));
    if (!is_private) put_scores(out, last);
    if (u->trained.steps > 0) {
        put_text(out, "steps");
        put_big_endian(out, 0xCE, u->trained.steps, 4);
    }
    if (base.num_samples > 0) {
        put_text(out, "base");
        put_map(out, 3 + base.extra_count + (base.encoded_histogram != NULL));
        put_scores(out, base);
        if (base.encoded_histogram != NULL) put_msgpack_totals(out, base);
        put_text(out, "num_samples");
        put_big_endian(out, 0xCE, base.num_samples, 4);
    }
    put_text(out, "update");
    put_big_endian(out, 0xC6, safetensors_size(m), 4);
    write_safetensors(out, m);
}

static void write_json(FILE *out, const update_header *u, const model *m) {
    fputs("{\"round_id\":", out);
    put_json_string(out, u->round_id);
    fputs(",\"base_model_uri\":", out);
    put_json_string(out, u->base_model_uri);
    if (u->base_digest != NULL) fprintf(out, ",\"base_digest\":\"%s\"", u->base_digest);
    if (u->columns != NULL) {
        fputs(",\"columns\":", out);
        put_json_string(out, u->columns);
    }
    metrics last = u->trained.last, base = u->trained.base;
    bool is_private = u->trained.is_private;
    if (is_private) fputs(",\"dp_sgd\":true", out);
    fprintf(out, ",\"num_samples\":%zu,\"metrics\":{", last.num_samples);
    if (!is_private) put_metrics(out, last);
    if (u->trained.steps > 0) fprintf(out, ",\"steps\":%zu", u->trained.steps);
    if (base.num_samples > 0) {
        fputs(is_private ? "\"base\":{" : ",\"base\":{", out);
        put_metrics(out, base);
        put_json_totals(out, base);
        fprintf(out, ",\"num_samples\":%zu}", base.num_samples);
    }
    fputs("},\"update\":", out);
    write_json_parameters(out, m);
    fputs("}\n", out);
}

FILE *open_output(const char *path) {
    FILE *file = fopen(path, "wb");
    if (file == NULL) cannot_write(path);
    return file;
}

void close_output(FILE *file, const char *path) {
    bool failed = ferror(file) != 0;
    if (fclose(file) != 0 || failed) cannot_write(path);
}

void enable_block_buffering(FILE *file) {
    static char block[1 << 18];
    setvbuf(file, block, _IOFBF, sizeof block);
}

static void write_to(const char *path, const update_header *u, const model *m) {
    FILE *file = open_output(path);
    enable_block_buffering(file);
    if (m->format == SAFETENSORS) write_msgpack(file, u, m);
    else write_json(file, u, m);
    close_output(file, path);
}

void write_update(const update_header *u, const model *m) {
    write_to(temporary_path, u, m);
    if (rename(temporary_path, update_path) == 0) return;
    /* Some WASI hosts (browser shims) cannot rename, so write the file in place. */
    remove(temporary_path);
    write_to(update_path, u, m);
}

static void put_evaluation(FILE *out, metrics result, bool is_private) {
    fputs("{\"event\":\"evaluated\",", out);
    if (is_private) fputs("\"dp_sgd\":true,", out);
    if (result.score_name != NULL) {
        put_metrics(out, result);
        put_json_totals(out, result);
        fputc(',', out);
    }
    fprintf(out, "\"num_samples\":%zu}\n", result.num_samples);
}

void write_evaluation(metrics result, bool is_private) {
    FILE *file = open_output(metrics_path);
    put_evaluation(file, result, is_private);
    close_output(file, metrics_path);
    result.encoded_histogram = NULL; /* A task's output is not meant for counts. */
    put_evaluation(stdout, result, is_private);
}
