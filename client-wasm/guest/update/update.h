/* Writes a participant's results: /out/update and /out/metrics.json. */
#ifndef ROOST_UPDATE_H
#define ROOST_UPDATE_H

#include <stdio.h>

#include "../training/training.h"

typedef struct {
    const char *round_id, *base_model_uri; /* valid UTF-8, at most 1,024 bytes */
    const char *base_digest; /* of the loaded model, or NULL if it is unknown */
    const char *columns; /* the feature names in order, or NULL */
    training_result trained;
} update_header;

/* Writes JSON for a JSON model. For a safetensors model, writes MessagePack with the safetensors
 * file in its `update` field. */
void write_update(const update_header *u, const model *m);

/* Gives `file` a large buffer, because every write is an expensive host call. The buffer is shared,
 * so use it for one file at a time. */
void enable_block_buffering(FILE *file);

/* Open and close a file in /out. Both fail on a write error. */
FILE *open_output(const char *path);
void close_output(FILE *file, const char *path);

/* Writes the evaluation result as one JSON line to stdout and to /out/metrics.json. */
void write_evaluation(metrics result, bool is_private);

#endif
