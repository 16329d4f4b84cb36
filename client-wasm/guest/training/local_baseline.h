/* Local baselines: a model that is trained on one device and stays in its /keep (EXP-054). */
#ifndef ROOST_LOCAL_BASELINE_H
#define ROOST_LOCAL_BASELINE_H

#include "training.h"

/* Loads the local model into `m` and returns its metrics on the holdout set. If the step has a
 * round, it then trains and stores the model. `round_id` is the federated round that it repeats. */
metrics run_local_step(model *m, const dataset *data, const hyperparams *h, const char *round_id,
                       uint64_t seed);

#endif
