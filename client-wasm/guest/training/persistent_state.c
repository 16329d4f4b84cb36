#include "persistent_state.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

enum { NAME_LIMIT = 200, URI_LINE_SIZE = 1026, SHAPE_CAPACITY = 48 };

bool has_persistent_storage(void) { return is_directory(KEEP_DIR); }

static _Noreturn void fail_to_write(const char *path) {
    fail(EXIT_RESOURCES, "cannot write %s: %s; free some disk space on the device", path,
         strerror(errno));
}

/* Returns the offset of the version number in a topic like fl/models/digits_v3, or 0. */
static size_t version_offset(const char *uri) {
    size_t at = strlen(uri);
    while (at > 0 && uri[at - 1] >= '0' && uri[at - 1] <= '9') at--;
    return at > 2 && uri[at - 1] == 'v' && uri[at - 2] == '_' ? at : 0;
}

void state_set_path(state_file *state, const char *uri, const char *kind) {
    const char *name = strrchr(uri, '/');
    name = name == NULL ? uri : name + 1;
    size_t version = version_offset(name), length = version > 0 ? version - 2 : strlen(name);
    if (length > NAME_LIMIT) length = NAME_LIMIT;
    snprintf(state->path, sizeof state->path, KEEP_DIR "/%.*s.%s", (int)length, name, kind);
}

static void put_shapes(FILE *out, const model *m) {
    FOR_EACH_TENSOR(t, m) {
        if (t->role == GRAPH_TRAINED) fprintf(out, "%zu,%zu;", t->rows, t->columns);
    }
    fputc('\n', out);
}

static bool has_shapes(FILE *in, const model *m) {
    FOR_EACH_TENSOR(t, m) {
        if (t->role != GRAPH_TRAINED) continue;
        char text[SHAPE_CAPACITY];
        int length = snprintf(text, sizeof text, "%zu,%zu;", t->rows, t->columns);
        for (int c = 0; c < length; c++) {
            if (fgetc(in) != text[c]) return false;
        }
    }
    return fgetc(in) == '\n';
}

/* Reads the model version that the file was written for, and sets `version_gap`. */
static void read_version(state_file *state, const char *uri) {
    char stored_uri[URI_LINE_SIZE + 1] = "";
    if (fread(stored_uri, 1, URI_LINE_SIZE, state->file) == URI_LINE_SIZE)
        stored_uri[strcspn(stored_uri, " \n")] = '\0';
    size_t number = version_offset(uri);
    if (number > 0 && version_offset(stored_uri) == number) {
        state->version_gap = atol(uri + number) - atol(stored_uri + number);
    }
}

state_file state_open(const model *m, const char *kind) {
    state_file state = {0};
    state_set_path(&state, m->uri, kind);
    state.file = fopen(state.path, "r+b");
    if (state.file != NULL) {
        read_version(&state, m->uri);
        /* The version decreases if the model was recreated or restored from a backup. */
        state.is_valid = state.version_gap >= 0 && has_shapes(state.file, m);
    }
    if (!state.is_valid) { /* a new model with the same name may have different tensors */
        if (state.file != NULL) fclose(state.file);
        state.file = fopen(state.path, "w+b");
        if (state.file == NULL) fail_to_write(state.path);
    }
    rewind(state.file);
    fprintf(state.file, "%-*s\n", URI_LINE_SIZE - 1, m->uri);
    put_shapes(state.file, m);
    state.read_offset = state.write_offset = ftell(state.file);
    return state;
}

void state_read(state_file *state, float *values, size_t count) {
    fseek(state->file, state->read_offset, SEEK_SET);
    size_t read_count = state->is_valid ? fread(values, sizeof *values, count, state->file) : 0;
    memset(values + read_count, 0, (count - read_count) * sizeof *values);
    state_skip(state, count);
}

void state_skip(state_file *state, size_t count) {
    state->read_offset += (long)(count * sizeof(float));
}

void state_write(state_file *state, const float *values, size_t count) {
    fseek(state->file, state->write_offset, SEEK_SET);
    fwrite(values, sizeof *values, count, state->file);
    state->write_offset += (long)(count * sizeof *values);
}

void state_close(state_file *state) {
    bool failed = ferror(state->file) != 0;
    if (fclose(state->file) != 0 || failed) fail_to_write(state->path);
}
