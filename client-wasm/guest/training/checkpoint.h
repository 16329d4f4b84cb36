/* Checkpointing. A long training run saves its progress in /checkpoint; if it is killed, it resumes
 * from there and produces identical output. Without that directory (on phones, for example), these
 * functions do nothing. */
#ifndef ROOST_CHECKPOINT_H
#define ROOST_CHECKPOINT_H

#include "hyperparams.h"
#include "../model/model.h"

typedef struct {
    void *bytes;
    size_t size;
} saved_array;

typedef struct {
    const model *model;
    const dataset *data;
    saved_array *arrays; /* everything that training modifies */
    size_t array_count;
    bool is_enabled;
    double interval_s, last_s; /* time between checkpoints, and time of the last one */
    uint64_t fingerprint; /* hash of every input that affects the result; 0 until needed */
} checkpoint;

/* Sets up checkpointing for a run of `epochs` epochs. Call it just before the first step. */
checkpoint open_checkpoint(const model *m, const dataset *data, const hyperparams *h,
                           size_t epochs);

/* Restores this run's checkpoint and returns the number of completed epochs. Returns 0 and changes
 * nothing if the checkpoint is missing, corrupt or from another run. */
size_t resume_checkpoint(checkpoint *c);

/* Saves the state after `epochs` epochs if the interval has elapsed. A write error loses the
 * checkpoint but does not fail the training run. */
void save_checkpoint_if_due(checkpoint *c, size_t epochs);

#endif
