/* Top-k sparsification with error feedback. */
#ifndef ROOST_TOPK_H
#define ROOST_TOPK_H

#include "../training/persistent_state.h"

/* Encodes the largest `fraction` (0 .. 1) of each tensor's deltas as the update. The residual is
 * stored in /keep and added to this model's next update. Requires a call to choose_update_encoding()
 * before training. Running statistics are sent in full. */
void encode_topk(model *m, double fraction);

#endif
