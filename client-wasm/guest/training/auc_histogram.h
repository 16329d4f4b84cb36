/* The histogram from which the coordinator derives a pooled AUC (UPDATE-030). It has the bins of
 * `fl.metrics.classification`. */
#ifndef ROOST_AUC_HISTOGRAM_H
#define ROOST_AUC_HISTOGRAM_H

#include "training.h"

/* Returns the histogram of the samples' scores. The model must have two classes. */
double *compute_auc_histogram(model *m, const dataset *data, const sample_set *s,
                              const hyperparams *h);

/* Returns the histogram as an update carries it: float64, compressed with zlib, in Base64. */
char *encode_auc_histogram(const double *histogram);

#endif
