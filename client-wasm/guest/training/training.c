#include "training.h"

#include <math.h>
#include <stdlib.h>

#include "auc_histogram.h"
#include "checkpoint.h"
#include "class_weights.h"
#include "label_shares.h"
#include "../data/holdout.h"
#include "../data/people.h"
#include "../base/random.h"
#include "../model/runner.h"
#include "../privacy/purposes.h"
#include "scaffold.h"
#include "../series/forecast_errors.h"
#include "../series/gaussian.h"
#include "../formats/text.h"

enum { REPORTS = 100, BATCH_REPORTS = 20 };
/* The multiply-adds of the forward passes between two reports within an epoch, at least. */
#define MIN_REPORT_WORK 1e9
/* A secure sum has room for about 50 metrics, those of training and evaluation together. */
enum { MAX_CLASS_SHARES = 32, MAX_TRAINING_CLASS_SHARES = 16 };

void add_extra(metrics *result, const char *name, double value) {
    if (result->extras == NULL) {
        result->extras = allocate(MAX_CLASS_SHARES + 1, sizeof *result->extras, "the metrics");
    }
    named_value *extra = &result->extras[result->extra_count++];
    snprintf(extra->name, sizeof extra->name, "%s", name);
    extra->value = value;
}

static void add_shares(metrics *result, const double *shares, size_t classes, size_t limit) {
    if (classes == 2) {
        add_extra(result, "positive_label_share", shares[1]);
    } else if (classes <= limit) {
        for (size_t k = 0; k < classes; k++) {
            char name[sizeof result->extras->name];
            snprintf(name, sizeof name, "class_share_%u", (unsigned)k);
            add_extra(result, name, shares[k]);
        }
    } else {
        double largest = 0;
        for (size_t k = 0; k < classes; k++) largest = shares[k] > largest ? shares[k] : largest;
        add_extra(result, "baseline_accuracy", largest);
    }
}

void add_label_shares(metrics *result, const double *shares, size_t classes) {
    add_shares(result, shares, classes, MAX_CLASS_SHARES);
}

/* Returns whether the owner's terms withhold the metrics of a set, which is in ascending order. */
static bool is_too_small(const dataset *data, const sample_set *s) {
    size_t people = 0, previous = 0;
    for (size_t i = 0; i < s->count && people < MIN_PEOPLE; i++)
        people += is_new_person(data->people, s->order[i], &previous);
    return people < MIN_PEOPLE && is_limited_to_purposes();
}

sample_set new_sample_set(size_t capacity) {
    return (sample_set){allocate(capacity, sizeof(uint32_t), "the order of samples"), 0};
}

static void add_range(sample_set *s, size_t from, size_t to) {
    for (size_t i = from; i < to; i++) s->order[s->count++] = (uint32_t)i;
}

static void split(holdout_walk walk, sample_set *train_set, sample_set *holdout_set) {
    for (size_t at = 0, chosen = next_held_out(&walk); at < walk.count; at++) {
        if (at == chosen) {
            add_range(holdout_set, at, at + 1);
            chosen = next_held_out(&walk);
        } else if (!is_holdout_gap(&walk, at)) add_range(train_set, at, at + 1);
    }
}

/* Splits the people like split() does samples, so that all rows of a person are on one side. */
static void split_people(const dataset *data, double share, sample_set *train_set,
                         sample_set *holdout_set) {
    size_t count = 0, previous = 0;
    for (size_t row = 0; row < data->count; row++)
        count += is_new_person(data->people, row, &previous);
    sample_set others = new_sample_set(count), held_out = new_sample_set(count);
    split((holdout_walk){.count = count, .share = share}, &others, &held_out);
    for (size_t person = 0, next = 0, row = 0; person < count; person++) {
        size_t end = person_end(data->people, row, data->count);
        bool is_held_out = next < held_out.count && held_out.order[next] == person;
        add_range(is_held_out ? holdout_set : train_set, row, end);
        next += is_held_out;
        row = end;
    }
    free(others.order);
    free(held_out.order);
}

static metrics mean(score_totals total, const dataset *data) {
    double count = total.targets > 0 ? (double)total.targets : 1;
    if (!data->is_regression) {
        return (metrics){.loss = total.loss / count,
                         .score_name = "accuracy",
                         .score_value = (double)total.correct / count,
                         .num_samples = total.count};
    }
    return (metrics){.loss = total.loss / count,
                     .score_name = data->predicts_change ? FORECAST_MAE : "mae",
                     .score_value = total.error / count * data->unit,
                     .num_samples = total.count};
}

/* Returns the number of batches between the progress reports within an epoch. */
static size_t batch_report_interval(const runner *r, size_t batches) {
    if (r->model->graph == NULL) return batches;
    uint64_t work = graph_estimate(r->model->graph, 1, GRAPH_EVALUATION).operations * r->batch_size;
    return (size_t)ceil(fmax(MIN_REPORT_WORK / (double)work, (double)batches / BATCH_REPORTS));
}

/* Returns the number of samples between the backbone's progress reports, or 0 if the reports
 * between batches are as frequent, or the rest of the model does most of the work. */
static size_t sample_report_interval(const runner *r, size_t samples) {
    if (r->backbone.model == NULL) return 0;
    uint64_t work = graph_estimate(r->model->parts.backbone, 1, GRAPH_EVALUATION).operations;
    if (2 * work <= graph_estimate(r->model->graph, 1, GRAPH_EVALUATION).operations) return 0;
    double interval = ceil(fmax(MIN_REPORT_WORK / (double)work, (double)samples / BATCH_REPORTS));
    return interval < (double)r->batch_size ? (size_t)interval : 0;
}

/* Trains on each batch, or only scores it if `o` is NULL. Reports progress unless `epoch` is 0. */
static score_totals run_epoch(runner *r, const sample_set *s, optimizer *o, size_t epoch,
                              size_t epochs) {
    score_totals total = {0};
    size_t batches = (s->count + r->batch_size - 1) / r->batch_size;
    size_t interval = epoch == 0 ? batches : batch_report_interval(r, batches);
    r->backbone.progress.total = s->count;
    r->backbone.progress.interval = epoch == 1 ? sample_report_interval(r, s->count) : 0;
    if (r->backbone.progress.interval > 0) interval = batches;
    for (size_t start = 0, batch = 1, rows; start < s->count; start += rows, batch++) {
        size_t left = s->count - start;
        rows = left < r->batch_size ? left : r->batch_size;
        if (o == NULL) score_batch(r, s->order + start, rows, &total);
        else train_batch(r, s->order + start, rows, o, &total);
        if (batch % interval != 0 || batch == batches) continue;
        printf("{\"event\":\"batch_finished\",\"epoch\":%zu,\"epochs\":%zu,\"batch\":%zu,"
               "\"batches\":%zu}\n",
               epoch, epochs, batch, batches);
        fflush(stdout);
    }
    return total;
}

static metrics evaluate_samples(model *m, const dataset *data, const sample_set *s,
                                const hyperparams *h) {
    if (m->is_gaussian) return score_gaussian(m, data, s);
    runner r = open_runner(m, data, evaluation_batch_size(m, h, s->count), GRAPH_EVALUATION);
    score_totals total = run_epoch(&r, s, NULL, 0, 0);
    metrics result = total.count > 0 ? mean(total, data) : (metrics){0};
    add_forecast_errors(&result, &r, s);
    close_runner(&r);
    label_shares labels = measure_label_shares(data, s);
    if (labels.shares != NULL) add_shares(&result, labels.shares, data->classes, MAX_CLASS_SHARES);
    align_accuracy(&result, &labels);
    free(labels.shares);
    if (data->classes == 2 && isfinite(total.probability)) {
        add_extra(&result, "mean_probability", total.probability / (double)total.count);
    }
    if (h->reports_auc && isfinite(result.loss)) {
        result.auc_histogram = compute_auc_histogram(m, data, s, h);
        result.encoded_histogram = encode_auc_histogram(result.auc_histogram);
    }
    return result;
}

void put_metrics(FILE *out, metrics result) {
    char loss[NUMBER_CAPACITY], score_value[NUMBER_CAPACITY];
    format_double(result.loss, loss);
    format_double(result.score_value, score_value);
    fprintf(out, "\"loss\":%s,\"%s\":%s", loss, result.score_name, score_value);
    for (size_t i = 0; i < result.extra_count; i++) {
        char value[NUMBER_CAPACITY];
        format_double(result.extras[i].value, value);
        fprintf(out, ",\"%s\":%s", result.extras[i].name, value);
    }
}

static void report_epoch(metrics result, size_t epoch, size_t epochs) {
    printf("{\"event\":\"epoch_finished\",\"epoch\":%zu,\"epochs\":%zu,", epoch, epochs);
    put_metrics(stdout, result);
    printf(",\"num_samples\":%zu}\n", result.num_samples);
    fflush(stdout);
}

static void check_finite(const model *m, double loss, const hyperparams *h, size_t epoch) {
    if (isfinite(loss) && all_finite(m)) return;
    fail(EXIT_DIVERGED,
         "training diverged in epoch %zu: the loss or a parameter is no longer finite; "
         "lower lr (now %g) or scale the data down",
         epoch, (double)h->lr);
}

static void split_holdout(const dataset *data, const hyperparams *h, sample_set *train_set,
                          sample_set *holdout_set) {
    *train_set = new_sample_set(data->count), *holdout_set = new_sample_set(data->count);
    double share = data->count < h->holdout_from && data->span == 0 ? 0 : h->holdout;
    if (data->held_out > 0 && h->holdout > 0) {
        add_range(train_set, 0, data->count - data->held_out);
        add_range(holdout_set, train_set->count, data->count);
    } else if (data->people != NULL) split_people(data, share, train_set, holdout_set);
    else {
        holdout_walk walk = {.count = data->count, .share = share, .span = data->span};
        split(walk, train_set, holdout_set);
    }
}

static void skip_unknown_classes(const dataset *data, sample_set *s) {
    if (data->classes == 0) return;
    size_t kept = 0;
    for (size_t i = 0; i < s->count; i++) {
        if (data->labels[s->order[i]] != UNKNOWN_LABEL) s->order[kept++] = s->order[i];
    }
    if (kept == 0 && s->count > 0) fail_sensitive("no training row has a class of the model");
    s->count = kept;
}

/* Running statistics are not scaled: they estimate the data, whatever the number of steps. */
static void scale_update(model *m, float scale) {
    FOR_EACH_TENSOR(t, m) {
        float *now = t->state->values;
        for (size_t i = 0; t->role == GRAPH_TRAINED && i < t->size; i++) {
            now[i] = t->initial[i] + scale * (now[i] - t->initial[i]);
        }
    }
}

/* Batch normalization cannot use a last batch of one sample, so each epoch leaves that out. */
static size_t samples_per_epoch(const model *m, size_t count, size_t batch_size) {
    return has_batch_norm(m) && count > batch_size && count % batch_size == 1 ? count - 1 : count;
}

training_result train(model *m, const dataset *data, const hyperparams *h, uint64_t seed) {
    /* Sensors drift, so a forecast holds up on later data only if it stays near the last value. */
    hyperparams cautious = *h;
    cautious.lr = 0.03f, cautious.weight_decay = 0.2f;
    if (data->predicts_change && !h->has_optimizer) h = &cautious;
    sample_set train_set, holdout_set;
    split_holdout(data, h, &train_set, &holdout_set);
    skip_unknown_classes(data, &train_set);
    size_t batch_size = h->batch_size < train_set.count ? h->batch_size : train_set.count;
    check_training_memory(m, h, batch_size);
    training_result result = {0};
    if (holdout_set.count > 0 && !is_too_small(data, &holdout_set))
        result.base = evaluate_samples(m, data, &holdout_set, h);
    /* An extreme sample can overflow the loss, and JSON cannot represent NaN or infinity. */
    if (!isfinite(result.base.loss)) result.base = (metrics){0};
    if (m->is_gaussian) {
        fit_gaussian(m, data, &train_set);
        if (!all_finite(m)) fail(EXIT_DIVERGED, "the readings are too large for the model's scaling");
        result.last = score_gaussian(m, data, &train_set);
        result.steps = h->steps;
        report_epoch(result.last, 1, 1);
        return result;
    }
    optimizer o = prepare_optimizer(m, h);
    runner r = open_runner(m, data, batch_size, GRAPH_TRAINING);
    r.seed = seed;
    r.workspace.class_weights = resolve_class_weights(m, data, &train_set, h);
    size_t per_epoch = samples_per_epoch(m, train_set.count, batch_size);
    size_t batches = (per_epoch + batch_size - 1) / batch_size;
    size_t epochs = h->steps ? (h->steps + batches - 1) / batches : h->epochs;
    bool hides_short_epoch = is_limited_to_purposes() && h->steps % batches != 0 &&
                             h->steps % batches * batch_size < MIN_PEOPLE;
    if (hides_short_epoch && epochs == 1) {
        fail(EXIT_BAD_INPUT, "this round would train on fewer than %d samples, which the owner's "
                             "terms forbid; raise batch_size or the steps", MIN_PEOPLE);
    }
    /* A JSON update keeps its two metrics. */
    label_shares labels = {0};
    if (m->format == SAFETENSORS) labels = measure_label_shares(data, &train_set);
    if (epochs > 1) memoize_features(&r.backbone);
    size_t report_every = h->steps ? (epochs + REPORTS - 1) / REPORTS : 1;
    float steps = h->steps ? (float)h->steps * h->update_scale : (float)(batches * epochs);
    if (h->update_scale != 1) save_base_parameters(m);
    scaffold_state scaffold = {.steps = 0};
    bool uses_scaffold = h->scaffold > 0 && has_persistent_storage();
    if (uses_scaffold) scaffold = apply_scaffold(m, h->scaffold, steps);
    checkpoint saved = open_checkpoint(m, data, h, epochs);
    size_t done = resume_checkpoint(&saved);
    for (size_t epoch = 1; epoch <= epochs; epoch++) {
        /* Shuffle for completed epochs too, because each permutation builds on the previous one. */
        shuffle(train_set.order, train_set.count, &seed);
        sample_set taken = {train_set.order, per_epoch};
        /* The partial epoch comes first, so that the last epoch's metrics cover all samples. */
        if (epoch == 1 && h->steps % batches != 0) taken.count = h->steps % batches * batch_size;
        if (epoch <= done) {
            o.steps += (taken.count + batch_size - 1) / batch_size;
            continue;
        }
        result.last = mean(run_epoch(&r, &taken, &o, epoch <= REPORTS ? epoch : 0, epochs), data);
        check_finite(m, result.last.loss, h, epoch);
        align_accuracy(&result.last, &labels);
        if (epoch % report_every != 0 && epoch < epochs) continue;
        if (epoch < epochs) save_checkpoint_if_due(&saved, epoch);
        if (epoch > 1 || !hides_short_epoch) report_epoch(result.last, epoch, epochs);
    }
    if (data->predicts_change) add_forecast_errors(&result.last, &r, &train_set);
    close_runner(&r);
    result.last.num_samples = train_set.count; /* the weight, even after a partial epoch */
    /* Every device reports the same names, whatever its size: a secure sum would reveal a metric
     * that only one device has. */
    if (labels.shares != NULL)
        add_shares(&result.last, labels.shares, data->classes, MAX_TRAINING_CLASS_SHARES);
    result.steps = h->steps;
    if (h->update_scale != 1) {
        scale_update(m, h->update_scale);
        check_finite(m, result.last.loss, h, epochs);
    }
    if (uses_scaffold) save_scaffold_state(&scaffold, m);
    return result;
}

static metrics evaluate_or_fail(model *m, const dataset *data, const sample_set *s,
                                const hyperparams *h) {
    if (is_too_small(data, s)) return (metrics){0};
    metrics result = evaluate_samples(m, data, s, h);
    if (!isfinite(result.loss)) {
        fail(EXIT_DIVERGED,
             "the loss is not finite: the model's scores overflow float32 on this data");
    }
    return result;
}

metrics evaluate(model *m, const dataset *data, const hyperparams *h) {
    sample_set all = new_sample_set(data->count);
    add_range(&all, 0, data->count);
    return evaluate_or_fail(m, data, &all, h);
}

metrics evaluate_held_out(model *m, const dataset *data, const hyperparams *h) {
    sample_set train_set, holdout_set;
    split_holdout(data, h, &train_set, &holdout_set);
    return holdout_set.count == 0 ? (metrics){0} : evaluate_or_fail(m, data, &holdout_set, h);
}
