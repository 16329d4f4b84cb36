/* fl-client: a WASI command that trains, evaluates or runs a model on one device's data, or
 * describes the columns of that data. */
#include <stdlib.h>
#include <string.h>

#include "privacy/dp_sgd.h"
#include "training/hyperparams.h"
#include "training/local_baseline.h"
#include "data/model_data.h"
#include "model/feature_cache.h"
#include "model/runner.h"
#include "model/model_identity.h"
#include "model/model_reader.h"
#include "data/people.h"
#include "predict.h"
#include "data/preparation.h"
#include "base/random.h"
#include "privacy/purposes.h"
#include "privacy/sum_input.h"
#include "serving/serve.h"
#include "tables/table.h"
#include "tables/table_summary.h"
#include "formats/text.h"
#include "update/topk.h"
#include "training/training.h"
#include "update/update.h"

enum { ID_LIMIT = 1024 };

static const char *required_env(const char *name) {
    const char *value = getenv(name);
    if (value == NULL || *value == '\0') {
        fail(EXIT_BAD_INPUT,
             "the environment variable %s is missing; training needs ROUND_ID, "
             "MODEL_URI and PROPLET_ID",
             name);
    }
    if (strlen(value) > ID_LIMIT || !is_utf8(value)) {
        fail(EXIT_BAD_INPUT, "%s must be UTF-8 text of at most %d bytes", name, ID_LIMIT);
    }
    return value;
}

/* DP requests use a different input name, so that a guest without DP support cannot train on
 * them. */
static const char *base_model_path(const hyperparams *h) {
    if (!h->is_private) return IN_DIR "/model";
    if (is_file(IN_DIR "/model")) {
        fail(EXIT_BAD_INPUT, "dp_sgd requires the input private_model, not model. If the manager's "
                             "federated-learning.toml is from an earlier release, replace it with "
                             "the current one and run `roost workload reload`");
    }
    return IN_DIR "/private_model";
}

/* Returns whether the output goes into a secure sum (secure aggregation). */
static bool uses_secure_sum(void) {
    const char *type = getenv("UPDATE_TYPE");
    return type != NULL && strcmp(type, "sum") == 0;
}

/* The coordinator cannot check the base of a masked input, so the device must. */
static model *load_base_model(const hyperparams *h, model_identity *identity) {
    const char *path = base_model_path(h);
    file_bytes file = read_model_file(path);
    model *m = parse_model(file, path);
    if (m->is_gaussian && h->is_private) {
        fail(EXIT_BAD_INPUT, "anomaly detection cannot use differential privacy; train it with "
                             "--sum-of instead of --epsilon, on data without a privacy budget");
    }
    *identity = identify_model(file, m->format, path);
    if (!m->borrows_file) free((void *)file.bytes);
    if (uses_secure_sum()) verify_base(identity, getenv("MODEL_URI"));
    return m;
}

static dataset load_samples(const model *m, const hyperparams *h, const npy *labels,
                            bool is_training) {
    if (m->graph != NULL) return load_graph_dataset(graph_describe(m->graph), h, labels);
    size_t inputs = model_input_size(m);
    if (m->schema == NULL)
        return load_dataset(h->dataset, h->scale, inputs, classes(&m->net), labels);
    if (h->scale != 1) {
        fail(EXIT_BAD_INPUT, "\"scale\" is %g, but the model scales by its schema; leave it out",
             h->scale);
    }
    table_use use = {is_training, h->is_private || uses_secure_sum(), h->is_private,
                     h->keeps_all_rows};
    return load_table(h->dataset, m->schema, inputs, model_output_size(m), m->trees != NULL, use);
}

static void require_model_purposes(const model *m, const hyperparams *h, bool is_training) {
    require_purpose("training", SENDS_UPDATES, "training or evaluating a model");
    if (m->schema != NULL) require_purpose("training", SENDS_TABLES, "models of tables");
    if (m->graph != NULL) require_purpose("training", SENDS_GRAPHS, "graph models");
    if (m->is_gaussian && is_training)
        require_purpose("training", SENDS_COVARIANCES, "the covariances of an anomaly detector");
    if (h->reports_auc) require_purpose("auc", 1, "AUC histograms");
}

static dataset load_model_data(model *m, const hyperparams *h, bool is_training) {
    require_model_purposes(m, h, is_training);
    redact_sensitive_errors(h->is_private);
    require_label(h->dataset);
    preparation prepared = {0};
    if (m->schema == NULL) prepared = check_preparation(m, h->dataset, uses_secure_sum());
    else require_table(h->dataset);
    dataset data = load_samples(m, h, prepared.labels, is_training);
    apply_preparation(&prepared, &data);
    if (h->reports_auc && data.classes != 2) {
        fail(EXIT_BAD_INPUT, "AUC needs a model with two classes; choose another objective, and "
                             "leave out \"auc\"");
    }
    if (data.people == NULL) data.people = read_people(h->dataset, data.count);
    /* The cache would record which samples DP-SGD drew, and that must stay secret. */
    if (!h->is_private) m->cache = open_feature_cache(m, &data);
    return data;
}

/* Parses UPDATE_TYPE. `topk_fraction` receives the fraction of deltas to send, or 0 for all. */
static enum dtype parse_update_type(double *topk_fraction) {
    const char *type = getenv("UPDATE_TYPE");
    *topk_fraction = 0;
    if (type == NULL || *type == '\0' || strcmp(type, "F32") == 0) return F32;
    if (strcmp(type, "F16") == 0) return F16;
    if (strcmp(type, "I8") == 0) return I8;
    if (strncmp(type, "topk:", 5) == 0) {
        char *end;
        double wanted = strtod(type + 5, &end);
        if (*end == '\0' && wanted > 0 && wanted < 1) {
            /* Without persistent storage the residual would be lost, so send every delta. */
            *topk_fraction = has_persistent_storage() ? wanted : 0;
            return I8;
        }
    }
    fail(EXIT_BAD_INPUT,
         "unknown UPDATE_TYPE \"%.40s\"; expected F32, F16, I8, sum or topk:FRACTION, such as "
         "topk:0.05",
         type);
}

static void reject_topk_with_dp(void) {
    fail(EXIT_BAD_INPUT, "UPDATE_TYPE topk carries state between rounds, which dp_sgd does not "
                         "account for; use I8");
}

static void require_trainable(const model *m) {
    if (m->trees == NULL) return;
    fail(EXIT_BAD_INPUT, "boosted trees cannot be trained by gradient descent; fit them with "
                         "`roost experiment start --dataset NAME --arch trees`");
}

static void run_training(void) {
    const char *round_id = required_env("ROUND_ID"), *proplet_id = required_env("PROPLET_ID");
    update_header header = {.round_id = round_id, .base_model_uri = required_env("MODEL_URI")};
    hyperparams h = parse_hyperparams(getenv("HYPERPARAMS"));
    parse_steps(&h, getenv("STEPS"), getenv("UPDATE_SCALE"));
    model_identity base;
    model *m = load_base_model(&h, &base);
    require_trainable(m);
    header.base_digest = base.digest;
    m->uri = header.base_model_uri;
    if (h.is_private) check_dp_training(m, &h);
    dataset data = load_model_data(m, &h, true);
    double topk_fraction = 0;
    enum dtype type = uses_secure_sum() ? F32 : parse_update_type(&topk_fraction);
    if (topk_fraction > 0 && h.is_private) reject_topk_with_dp();
    if (m->format == SAFETENSORS) choose_update_encoding(m, type);
    if (uses_secure_sum()) save_base_parameters(m);
    if (m->schema == NULL) header.columns = data.columns ? data.columns : column_names(h.dataset);
    uint64_t seed = h.has_seed ? h.seed : derived_seed(round_id, proplet_id);
    header.trained = h.is_private ? train_with_dp(m, &data, &h) : train(m, &data, &h, seed);
    close_feature_cache(m->cache);
    if (topk_fraction > 0 && m->format == SAFETENSORS) encode_topk(m, topk_fraction);
    if (uses_secure_sum()) write_sum_input(m, header.trained, &h);
    else write_update(&header, m);
}

/* Parses the second argument of `evaluate`. The default is all samples. */
static bool only_held_out(const char *subset) {
    if (subset == NULL || strcmp(subset, "all") == 0) return false;
    if (strcmp(subset, "held_out") == 0) return true;
    fail(EXIT_BAD_INPUT, "unknown samples \"%s\": evaluate takes all or held_out", subset);
}

/* Repeats a round alone, with the seed that it had. */
static metrics train_alone(model *m, const dataset *data, hyperparams h) {
    if (uses_secure_sum()) fail(EXIT_BAD_INPUT, "a local baseline cannot use secure aggregation");
    require_trainable(m);
    char round_id[ID_LIMIT + 1];
    strcpy(round_id, required_env("ROUND_ID"));
    char *suffix = strrchr(round_id, '.');
    if (suffix != NULL) *suffix = '\0';
    m->uri = required_env("MODEL_URI");
    h.steps = h.local.steps;
    uint64_t seed = h.has_seed ? h.seed : derived_seed(round_id, required_env("PROPLET_ID"));
    return run_local_step(m, data, &h, round_id, seed);
}

static void run_evaluation(const char *subset) {
    bool held_out = only_held_out(subset);
    hyperparams h = parse_hyperparams(getenv("HYPERPARAMS"));
    model_identity base;
    model *m = load_base_model(&h, &base);
    if (base.has_version) verify_base(&base, getenv("MODEL_URI")); /* Metrics carry no digest. */
    dataset data = load_model_data(m, &h, false);
    metrics result = h.is_private           ? evaluate_with_dp(m, &data, &h, held_out)
                     : h.local.is_requested ? train_alone(m, &data, h)
                     : held_out             ? evaluate_held_out(m, &data, &h)
                                            : evaluate(m, &data, &h);
    close_feature_cache(m->cache);
    if (uses_secure_sum()) write_evaluation_sum_input(result, &h);
    else write_evaluation(result, h.is_private);
}

/* Writes the memory that training a graph needs. It reads no data. */
static void report_memory(void) {
    static const char path[] = OUT_DIR "/memory.json";
    hyperparams h = parse_hyperparams(getenv("HYPERPARAMS"));
    const model *m = read_model(IN_DIR "/model");
    if (m->graph == NULL) fail(EXIT_BAD_INPUT, "the argument memory needs a graph model");
    unsigned long long model_bytes = 0, working_bytes = training_bytes(m, &h, h.batch_size);
    FOR_EACH_TENSOR(t, m) model_bytes += t->size * sizeof(float);
    size_t features = m->parts.backbone == NULL ? 0 : graph_describe(m->parts.head)->input_size;
    FILE *out = open_output(path);
    fprintf(out, "{\"model_bytes\":%llu,\"working_bytes\":%llu,\"feature_bytes\":%zu}\n",
            model_bytes, working_bytes, features * sizeof(float));
    close_output(out, path);
}

static void require_summarizable(const hyperparams *h) {
    require_purpose("training", SENDS_TABLES, "table summaries");
    require_table(h->dataset);
}

/* Clients request `describe` as `rounded-columns` with REPORT_WITHHELD, because a device may run
 * the guest of 0.6.0, whose `describe` has exact statistics and every class. */
static void report_on_table(const char *mode) {
    hyperparams h = parse_hyperparams(getenv("HYPERPARAMS"));
    require_summarizable(&h);
    const string_list none = {0};
    bool reports_withheld = getenv("REPORT_WITHHELD") != NULL;
    if (strcmp(mode, "describe") == 0) write_summary(h.dataset, (summary_options){true, true});
    else if (strcmp(mode, "columns") == 0) write_summary(h.dataset, (summary_options){false, false});
    else if (strcmp(mode, "rounded-columns") == 0)
        write_summary(h.dataset, (summary_options){true, reports_withheld});
    else if (strcmp(mode, "survey") == 0) write_survey(h.dataset, OUT_DIR "/table", true, none);
    else if (strcmp(mode, "classes") == 0) write_survey(h.dataset, OUT_DIR "/table", false, none);
    else if (strcmp(mode, "categories") == 0)
        write_survey(h.dataset, OUT_DIR "/table", false, h.surveyed_inputs);
    else if (strcmp(mode, "moments") == 0) write_moments(h.dataset);
    else if (strcmp(mode, "check") == 0) write_schema_check(h.dataset, false);
    else if (strcmp(mode, "private-check") == 0) write_schema_check(h.dataset, true);
    else fail(EXIT_BAD_INPUT, "unknown argument \"%s\": train, evaluate, predict or describe", mode);
}

/* Answers a coordinator's survey, and returns whether one was requested. It arrives through the
 * binding that creates initial models, which passes no argument and publishes the file `model`. */
static bool answer_survey(void) {
    if (getenv("ROUND_ID") != NULL) return false;
    hyperparams h = parse_hyperparams(getenv("HYPERPARAMS"));
    if (!h.is_survey) return false;
    require_summarizable(&h);
    write_survey(h.dataset, OUT_DIR "/model", h.surveys_statistics, h.surveyed_inputs);
    return true;
}

/* Runs every check that needs no data, so that an invalid request spends no privacy budget. */
static void validate_private_request(hyperparams *h, bool is_training, const char *subset) {
    if (is_training) {
        const char *type = getenv("UPDATE_TYPE");
        double topk_fraction;
        if (type != NULL && strncmp(type, "topk:", 5) == 0) reject_topk_with_dp();
        if (!uses_secure_sum()) parse_update_type(&topk_fraction);
        parse_steps(h, getenv("STEPS"), getenv("UPDATE_SCALE"));
    } else {
        only_held_out(subset);
    }
    if (!is_file(IN_DIR "/model") && !is_file(IN_DIR "/private_model")) return;
    model_identity base;
    const model *m = load_base_model(h, &base);
    if (!is_training) return;
    require_trainable(m);
    check_dp_training(m, h);
}

/* Reports the task's privacy cost if the data has a budget. Returns true if the host asked only for
 * the cost. */
static bool report_privacy_cost(const char *mode, const char *subset) {
    const char *wanted = getenv("ROOST_COST");
    if (wanted == NULL) return false;
    hyperparams h = parse_hyperparams(getenv("HYPERPARAMS"));
    if (strcmp(mode, "predict") == 0 || strcmp(mode, "serve") == 0) {
        fail(EXIT_BAD_INPUT, "predictions have no noise, so they cannot use data with a privacy "
                             "budget; put the samples in another mount");
    }
    if (h.is_survey || (strcmp(mode, "train") != 0 && strcmp(mode, "evaluate") != 0)) {
        fail(EXIT_BAD_INPUT,
             "describing a table would reveal its means without noise: create the model "
             "from a public sample, with `roost model init --table FILE`");
    }
    if (!h.is_private) fail(EXIT_BAD_INPUT, "this request adds no noise: submit it with --epsilon");
    bool is_cost_query = strcmp(wanted, "ask") == 0;
    if (is_cost_query) validate_private_request(&h, strcmp(mode, "train") == 0, subset);
    write_privacy_cost(&h.dp);
    return is_cost_query;
}

int main(int argc, char **argv) {
    const char *mode = argc > 1 ? argv[1] : "train";
    bool is_evaluation = strcmp(mode, "evaluate") == 0;
    bool is_prediction = strcmp(mode, "predict") == 0;
    bool is_serving = strcmp(mode, "serve") == 0;
    if (argc > (is_evaluation || is_prediction || is_serving ? 3 : 2)) {
        fail(EXIT_BAD_INPUT, "one argument at most: train, evaluate, predict or describe; evaluate "
                             "may be followed by all or held_out, and predict by a count or raw");
    }
    if (report_privacy_cost(mode, argc > 2 ? argv[2] : NULL)) return 0;
    if (argc == 1 && answer_survey()) return 0;
    if (strcmp(mode, "train") == 0) run_training();
    else if (is_evaluation) run_evaluation(argc > 2 ? argv[2] : NULL);
    else if (is_prediction) run_prediction(argc > 2 ? argv[2] : NULL);
#ifndef ROOST_MAIN /* An app that embeds the guest has no streams. */
    else if (is_serving) run_serving(argc > 2 ? argv[2] : NULL);
#endif
    else if (strcmp(mode, "memory") == 0) report_memory();
    else report_on_table(mode);
    return 0;
}
