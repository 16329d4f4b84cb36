/* Anomaly detection with a multivariate Gaussian (SERIES-020 to SERIES-022).
 *
 * The model is stored as one square layer. Its bias is the mean of the scaled inputs, and its weights
 * are the means of their products, so FedAvg yields the moments of all devices' rows. */
#ifndef ROOST_GAUSSIAN_H
#define ROOST_GAUSSIAN_H

#include "../training/training.h"

typedef struct {
    const layer *moments;
    bool *is_missing; /* the inputs that are left out; call factor_gaussian() after a change */
    double *whitening; /* the inverse of the covariance's Cholesky factor, by rows */
    double *whitened; /* the last sample's whitened residual */
    double ignored_squares; /* its squares in the inputs that never varied, which raise no alarm */
    double log_volume; /* the log-determinant of the covariance, above its smallest possible value */
    double threshold; /* the distance above which a sample is an anomaly */
} gaussian;

gaussian open_gaussian(const model *m);

/* Computes the distribution of the inputs that are not missing. */
void factor_gaussian(gaussian *g);

/* Returns a sample's Mahalanobis distance from the mean, in the inputs that have varied. */
double gaussian_distance(gaussian *g, const float *sample);

/* Returns the input of the last sample that deviates most from the value that the others imply.
 * `deviation` receives the difference, scaled like the input. */
size_t most_unusual_input(const gaussian *g, double *deviation);

/* Replaces the model's parameters with the moments of the samples. */
void fit_gaussian(model *m, const dataset *data, const sample_set *s);

/* Returns the negative log-likelihood per input as the loss, and the share of anomalies. */
metrics score_gaussian(const model *m, const dataset *data, const sample_set *s);

#endif
