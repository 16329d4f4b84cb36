/* The purposes for which a dataset's owner admitted this guest, from ROOST_PURPOSES.
 *
 * The variable has a name and a level per purpose, such as "training:5,auc:1". It is unset if the
 * owner admitted the guest for everything. purposes.toml lists the levels of the releases. */
#ifndef ROOST_PURPOSES_H
#define ROOST_PURPOSES_H

#include "../base/common.h"

/* The level of `training` from which each kind of output may leave. Level 3 added secure sums and
 * noise, which protect the outputs of lower levels, so they need no consent of their own. */
enum training_level { SENDS_UPDATES = 1, SENDS_TABLES = 2, SENDS_GRAPHS = 4, SENDS_COVARIANCES = 5 };

bool is_limited_to_purposes(void);

/* Refuses the task unless `name` is allowed at `level` or above. `what` names the output. */
void require_purpose(const char *name, unsigned level, const char *what);

#endif
