/* SCAFFOLD (Karimireddy et al. 2020) corrects client drift on non-IID data. The drift is estimated
 * from the difference between this device's last update and the change in the global model. The
 * correction is spread evenly over the steps of the next training run. */
#ifndef ROOST_SCAFFOLD_H
#define ROOST_SCAFFOLD_H

#include "persistent_state.h"

typedef struct {
    state_file file;
    float steps;
} scaffold_state;

/* Sets up the correction for the next `steps` steps. `strength` ranges from 0 to 1. */
scaffold_state apply_scaffold(model *m, float strength, float steps);

/* Stores this device's update, excluding the correction. Call it after training. */
void save_scaffold_state(scaffold_state *d, const model *m);

#endif
