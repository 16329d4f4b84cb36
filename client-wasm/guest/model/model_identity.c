#include "model_identity.h"

#include <stdlib.h>
#include <string.h>

#include "../formats/json.h"
#include "../formats/safetensors.h"
#include "../base/sha256.h"

#define FIX "restart the proplet or the app on this device, and repeat the round"

/* Consumes the value of `key`, and stores it if it belongs to the label. */
static void read_label_field(model_identity *identity, json *j, const char *key) {
    char next = json_peek(j);
    bool is_text = next == '"';
    if (strcmp(key, "version") == 0 && (is_text || (next >= '0' && next <= '9'))) {
        identity->version = is_text ? strtod(json_text(j), NULL) : json_number(j);
        identity->has_version = true;
    } else if (strcmp(key, "name") == 0 && is_text) {
        identity->name = json_text(j);
    } else if (strcmp(key, "digest") == 0 && is_text) {
        const char *text = json_text(j);
        size_t digits = strspn(text, "0123456789abcdef");
        if (digits == SHA256_DIGITS && text[digits] == '\0') identity->labelled_digest = text;
    } else {
        json_skip(j);
    }
}

static void hash_tensor_header(sha256_state *sha, const char *name, size_t item,
                               const graph_shape *shape) {
    char text[24] = {'<', 'f', (char)('0' + item)};
    sha256_add(sha, name, strlen(name) + 1);
    sha256_add(sha, text, 4);
    for (size_t axis = 0; axis < shape->rank; axis++) {
        snprintf(text, sizeof text, "%s%zu", axis > 0 ? "," : "", shape->sizes[axis]);
        sha256_add(sha, text, strlen(text));
    }
    sha256_add(sha, "", 1);
}

static void hash_json_values(sha256_state *sha, json *j) {
    if (json_peek(j) == '[') {
        json_expect(j, '[');
        for (bool first = true; json_element(j, &first);) hash_json_values(sha, j);
        return;
    }
    const char *start = j->at;
    double value = json_number(j);
    if (value == 0 && j->at - start == 2) value = 0; /* The integer -0 has no sign, unlike -0.0. */
    sha256_add(sha, &value, sizeof value);
}

static void hash_json_tensor(sha256_state *sha, const char *name, json values) {
    graph_shape shape = {0};
    for (json axis = values; json_peek(&axis) == '['; shape.rank++) {
        json_expect(&axis, '[');
        json j = axis;
        for (bool first = true; json_element(&j, &first); json_skip(&j)) shape.sizes[shape.rank]++;
    }
    hash_tensor_header(sha, name, sizeof(double), &shape);
    hash_json_values(sha, &values);
}

static model_identity identify_json(file_bytes file, const char *path) {
    model_identity identity = {0};
    json j = json_open(file.bytes, file.size, path), w = j, b = j;
    char key[16];
    json_expect(&j, '{');
    for (bool first = true; json_member(&j, &first, key, sizeof key);) {
        if (strcmp(key, "w") == 0) w = j;
        if (strcmp(key, "b") == 0) b = j;
        read_label_field(&identity, &j, key);
    }
    sha256_state sha = sha256_start();
    hash_json_tensor(&sha, "b", b);
    hash_json_tensor(&sha, "w", w);
    identity.digest = sha256_finish(&sha);
    return identity;
}

static model_identity read_header_label(json j) {
    model_identity identity = {0};
    char key[16];
    json_expect(&j, '{');
    for (bool first = true; json_member(&j, &first, key, sizeof key); json_skip(&j)) {
        if (strcmp(key, "__metadata__") != 0) continue;
        json_expect(&j, '{');
        first = true;
        while (json_member(&j, &first, key, sizeof key)) read_label_field(&identity, &j, key);
        break;
    }
    return identity;
}

static int by_name(const void *a, const void *b) {
    return strcmp(((const stored_tensor *)a)->name, ((const stored_tensor *)b)->name);
}

/* Returns NULL for a quantized copy, whose values differ from those of its version. */
static const char *hash_stored_tensors(tensor_file *f) {
    sha256_state sha = sha256_start();
    qsort(f->tensors, f->count, sizeof *f->tensors, by_name);
    for (const stored_tensor *t = f->tensors; t < f->tensors + f->count; t++) {
        if (t->item == 1) return NULL;
        hash_tensor_header(&sha, t->name, t->item, &t->shape);
        sha256_add(&sha, f->data + t->begin, (size_t)(t->end - t->begin));
    }
    return sha256_finish(&sha);
}

model_identity identify_model(file_bytes file, enum model_format format, const char *path) {
    if (format != SAFETENSORS) return identify_json(file, path);
    tensor_file f = parse_tensor_file(file, path);
    const char *header = file.bytes + 8, *digest = hash_stored_tensors(&f);
    model_identity identity = read_header_label(json_open(header, (size_t)(f.data - header), path));
    identity.digest = digest != NULL ? digest : identity.labelled_digest;
    free(f.tensors);
    return identity;
}

void verify_base(const model_identity *identity, const char *uri) {
    const char *slash = uri == NULL ? NULL : strrchr(uri, '/');
    const char *suffix = slash == NULL ? NULL : strrchr(slash, '_');
    if (suffix == NULL || suffix[1] != 'v' || suffix[2] < '0' || suffix[2] > '9') return;
    size_t expected = (size_t)(suffix - slash - 1);
    const char *name = identity->name != NULL ? identity->name : slash + 1;
    size_t length = identity->name != NULL ? strlen(name) : expected;
    if (length != expected || memcmp(name, slash + 1, length) != 0 ||
        identity->version != strtod(suffix + 2, NULL)) {
        fail(EXIT_BAD_INPUT, "the round needs %s, but its file is %.*s_v%.9g; " FIX, uri,
             (int)length, name, identity->version);
    }
    const char *labelled = identity->labelled_digest;
    if (labelled != NULL && strcmp(labelled, identity->digest) != 0) {
        fail(EXIT_BAD_INPUT, "the file of %s is damaged: its digest is %.12s, not %.12s; " FIX, uri,
             identity->digest, labelled);
    }
}
