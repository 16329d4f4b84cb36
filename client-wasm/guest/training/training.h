/* The training loop and evaluation. */
#ifndef ROOST_TRAINING_H
#define ROOST_TRAINING_H

#include "hyperparams.h"
#include "../model/model.h"

/* The AUC's histogram has, for each of the two classes, the count, sum and sum of squares of the
 * positions in each bin. */
enum { AUC_BINS = 8192, AUC_MOMENTS = 3, AUC_VALUES = 2 * AUC_MOMENTS * AUC_BINS };

typedef struct {
    char name[24];
    double value;
} named_value;

typedef struct {
    double loss; /* mean per target: cross-entropy in nats, or the squared error after scaling */
    const char *score_name; /* "accuracy", "mae", or NULL if samples were only counted */
    double score_value; /* accuracy from 0 to 1, or mean absolute error in the label's unit */
    size_t num_samples;
    named_value *extras; /* classifiers: label shares and mean predicted probability */
    size_t extra_count;
    double *auc_histogram; /* NULL unless the hyperparameter auc requests it */
    char *encoded_histogram; /* the same, as an update carries it */
} metrics;

void add_extra(metrics *result, const char *name, double value);

/* Adds the class shares that the coordinator needs for the majority-class baseline. */
void add_label_shares(metrics *result, const double *shares, size_t classes);

typedef struct {
    metrics base; /* the base model on the holdout set; zeros if that is empty */
    metrics last; /* the last epoch, with each sample scored just before its SGD step */
    bool is_private;
    size_t steps; /* steps taken if STEPS was set; else 0 */
} training_result;

/* A subset of the samples, as indexes. Initially in ascending order. */
typedef struct {
    uint32_t *order;
    size_t count;
} sample_set;

sample_set new_sample_set(size_t capacity);

/* Trains `m` in place on minibatches, excluding the holdout set. Prints one line per epoch, or
 * at most about 100 lines if `steps` is set. Fails if training diverges. */
training_result train(model *m, const dataset *data, const hyperparams *h, uint64_t seed);

/* Returns zeros if the owner's terms withhold the metrics of so few people (GUEST-141). */
metrics evaluate(model *m, const dataset *data, const hyperparams *h);

/* Evaluates on the holdout set. Returns zeros if that is empty, or too small. */
metrics evaluate_held_out(model *m, const dataset *data, const hyperparams *h);

/* Writes the loss, the accuracy or MAE, and the extras as members of a JSON object. */
void put_metrics(FILE *out, metrics result);

#endif
