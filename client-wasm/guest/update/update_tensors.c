#include "update_tensors.h"

#include <float.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>

static const char *const type_names[] = {"F32", "F16", "I8"};
static const size_t type_sizes[] = {4, 2, 1};

/* Returns the I8 quantization step: 1/127 of the largest delta. Padding never changes. */
static float quantization_step(const model_tensor *t) {
    const float *now = t->state->values;
    float largest = 0;
    for (size_t i = 0; i < t->size; i++) largest = fmaxf(largest, fabsf(now[i] - t->initial[i]));
    if (t->role == GRAPH_STATISTIC) largest *= ROUNDING_MARGIN;
    float step = fminf(largest, FLT_MAX) / 127;
    return step > 0 ? step : 1;
}

/* Rounds to the nearest binary16, ties to even. Saturates instead of overflowing. */
static uint16_t to_half(float value) {
    uint32_t bits;
    memcpy(&bits, &value, sizeof bits);
    uint32_t sign = bits >> 16 & 0x8000, size = bits & 0x7FFFFFFF;
    float distance = fabsf(value);
    if (distance >= 65504) return (uint16_t)(sign | 0x7BFF);
    if (distance < 0x1p-14f) return (uint16_t)(sign | (uint32_t)lrintf(distance * 0x1p24f));
    return (uint16_t)(sign | (((size + 0xFFF + (size >> 13 & 1)) >> 13) - (112 << 10)));
}

/* Rounds toward zero to a value that binary16 can represent. */
static float truncate_to_half(float value) {
    if (fabsf(value) < 0x1p-14f) return truncf(value * 0x1p24f) * 0x1p-24f;
    uint32_t bits;
    memcpy(&bits, &value, sizeof bits);
    bits &= ~0x1FFFu;
    memcpy(&value, &bits, sizeof bits);
    return value;
}

static void write_row(FILE *out, const model_tensor *t, const float *row, enum dtype type,
                      float step) {
    if (type == F32) {
        fwrite(row, sizeof *row, t->columns, out);
        return;
    }
    bool truncates = t->role == GRAPH_STATISTIC;
    for (size_t i = 0; i < t->columns; i++) {
        if (type == F16) {
            uint16_t half = to_half(truncates ? truncate_to_half(row[i]) : row[i]);
            fwrite(&half, sizeof half, 1, out);
        } else {
            int8_t byte = (int8_t)lrintf(truncates ? truncf(row[i] / step) : row[i] / step);
            fwrite(&byte, sizeof byte, 1, out);
        }
    }
}

static void append_sizes(buffer *b, const graph_shape *shape) {
    for (size_t axis = 0; axis < shape->rank; axis++) {
        append_text(b, axis == 0 ? "%zu" : ",%zu", shape->sizes[axis]);
    }
}

static void add_entry_for(tensor_header *h, const char *name, const graph_shape *shape,
                          enum dtype type) {
    unsigned long long begin = h->data_size, size = type_sizes[type];
    for (size_t axis = 0; axis < shape->rank; axis++) size *= shape->sizes[axis];
    append_text(&h->entries, ",\"%s\":{\"dtype\":\"%s\",\"shape\":[", name, type_names[type]);
    append_sizes(&h->entries, shape);
    append_text(&h->entries, "],\"data_offsets\":[%llu,%llu]}", begin, begin + size);
    h->data_size += size;
}

static void add_step(tensor_header *h, const model_tensor *t, float step) {
    append_text(&h->metadata, ",\"scale.%s\":\"%.9g\"", t->name, (double)step);
}

void add_sparse_entry(tensor_header *h, const model_tensor *t, size_t pairs, float step) {
    add_step(h, t, step);
    append_text(&h->metadata, ",\"shape.%s\":\"", t->name);
    append_sizes(&h->metadata, &t->shape);
    append_text(&h->metadata, "\"");
    add_entry_for(h, t->name, &(graph_shape){2, {pairs, 2}}, I8);
}

buffer finish_header(tensor_header *h, const model *m) {
    buffer file = {0};
    append_bytes(&file, (char[8]){0}, 8);
    append_text(&file, "{\"__metadata__\":{\"architecture\":\"%s\"%s",
                m->graph == NULL ? "mlp" : "graph",
                m->sends_deltas ? ",\"differences\":\"true\"" : "");
    append_bytes(&file, h->metadata.bytes, h->metadata.size);
    append_text(&file, "}");
    append_bytes(&file, h->entries.bytes, h->entries.size);
    append_text(&file, "}");
    while (file.size % 8 != 0) append_text(&file, " ");
    for (int i = 0; i < 8; i++) file.bytes[i] = (char)((uint64_t)(file.size - 8) >> (8 * i));
    return file;
}

/* A frozen tensor is a sparse delta without any pairs. */
static tensor_header describe_tensors(const model *m) {
    tensor_header h = {0};
    FOR_EACH_TENSOR(t, m) {
        if (t->role == GRAPH_FROZEN) {
            add_sparse_entry(&h, t, 0, 1);
            continue;
        }
        if (m->update_dtype == I8) add_step(&h, t, quantization_step(t));
        add_entry_for(&h, t->name, &t->shape, m->update_dtype);
    }
    return h;
}

size_t safetensors_size(const model *m) {
    if (m->encoded_update.bytes != NULL) return m->encoded_update.size;
    tensor_header h = describe_tensors(m);
    return finish_header(&h, m).size + (size_t)h.data_size;
}

void write_safetensors(FILE *out, const model *m) {
    if (m->encoded_update.bytes != NULL) {
        fwrite(m->encoded_update.bytes, 1, m->encoded_update.size, out);
        return;
    }
    tensor_header h = describe_tensors(m);
    buffer header = finish_header(&h, m);
    fwrite(header.bytes, 1, header.size, out);
    FOR_EACH_TENSOR(t, m) {
        if (t->role == GRAPH_FROZEN) continue;
        float *row = allocate(t->columns, sizeof *row, "a row of the update");
        float step = m->update_dtype == I8 ? quantization_step(t) : 1;
        for (size_t r = 0; r < t->rows; r++) {
            read_row(t, r, m->sends_deltas, row);
            write_row(out, t, row, m->update_dtype, step);
        }
        free(row);
    }
}
