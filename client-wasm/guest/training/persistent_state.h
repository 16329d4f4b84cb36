/* Per-model state that persists between tasks: a file of float32 values in /keep. */
#ifndef ROOST_PERSISTENT_STATE_H
#define ROOST_PERSISTENT_STATE_H

#include "../model/model.h"

typedef struct {
    FILE *file;
    bool is_valid; /* whether the file holds state for a model with the same tensor shapes */
    long version_gap; /* model versions since it was written; 0: that update was never aggregated */
    long read_offset, write_offset;
    char path[240];
} state_file;

/* Returns whether this device provides a persistent /keep directory. */
bool has_persistent_storage(void);

/* Sets `path` to the state file of the model at `uri`, with the extension `kind`. */
void state_set_path(state_file *state, const char *uri, const char *kind);

/* Opens the model's state file with the extension `kind`. The file is overwritten in place, so the
 * state is lost if this task fails. */
state_file state_open(const model *m, const char *kind);

/* Reads the next `count` values. Missing values read as zeros. */
void state_read(state_file *state, float *numbers, size_t count);

/* Skips `count` values of the stored state. */
void state_skip(state_file *state, size_t count);

void state_write(state_file *state, const float *numbers, size_t count);

void state_close(state_file *state);

#endif
