/* The shares of the classes among a device's samples, under the five-person rule (GUEST-140). */
#ifndef ROOST_LABEL_SHARES_H
#define ROOST_LABEL_SHARES_H

#include "training.h"

typedef struct {
    double *shares; /* one per class; NULL unless each sample has one label */
    double majority; /* the true share of the largest common class, never reported; NaN if none */
    double reported_majority; /* that class's entry in `shares` */
} label_shares;

/* Computes shares that do not reveal the size of a rare class. `s` must be in ascending order. */
label_shares measure_label_shares(const dataset *data, const sample_set *s);

/* Gives a model that always predicts the largest class the reported share as its accuracy. The true
 * accuracy would reveal the rare classes' size, and would seem to differ from the baseline. */
void align_accuracy(metrics *result, const label_shares *labels);

#endif
