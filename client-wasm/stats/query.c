#include "query.h"

#include <string.h>
#include <sys/stat.h>

#include "../guest/formats/text.h"

enum {
    MAX_QUERY_BYTES = 1 << 20,
    MAX_GROUPS = 1000,
    MAX_STRATA = 10000,
    MAX_MODEL_TERMS = 100,
    MAX_NAME_CELLS = 5000,
    MAX_SCORE_BINS = 9000,
    MAX_DEVICES = 1000,
    MAX_ROWS_PER_PERSON = 1000,
    MAX_MOUNT_LENGTH = 128,
};

enum key {
    V, DATA, OP, WHERE, OPTIONAL, DEVICES, BY, PRIVACY, CELLS, COLUMNS, LEVELS, TERMS, COMPLETE,
    GRIDS, TIME, EVENT, TIME_STEP, FAMILY, RESPONSE, OFFSET, COEFFICIENTS, BINS, POSITIVE, ROWS,
    HOLDOUT, CURVES, COMPARE, COMBINE, UNTIL, DERIVED, WEIGHTS, FAILURES, SANDWICH, ENTRY, STRATA,
    TIME_POWER, TIME_SCALE, DOMINANCE, OWN_INTERCEPT,
};
static const char *const keys[] = {
    "v", "data", "op", "where", "optional", "devices", "by", "privacy", "cells", "columns",
    "levels", "terms", "complete", "grids", "time", "event", "time_step", "family", "response",
    "offset", "coefficients", "bins", "positive", "rows", "holdout", "curves", "compare",
    "combine", "until", "derived", "weights", "failures", "sandwich", "entry", "strata",
    "time_power", "time_scale", "dominance", "own_intercept", NULL,
};

static const char *const operations[] = {"discover", "moments", "counts", "products", "survival",
                                         "glm",      "cox",     "scores", "follow_up", "logrank",
                                         "summary",  "concordance", NULL};

static const struct {
    uint64_t required, optional;
} operation_keys[] = {
    [DISCOVER] = {BIT(CELLS), BIT(COLUMNS) | BIT(LEVELS)},
    [MOMENTS] = {BIT(TERMS),
                 BIT(BY) | BIT(PRIVACY) | BIT(COMPLETE) | BIT(COMPARE) | BIT(DOMINANCE) |
                     BIT(HOLDOUT)},
    [COUNTS] = {BIT(GRIDS), BIT(BY) | BIT(PRIVACY) | BIT(COMPARE)},
    [PRODUCTS] = {BIT(TERMS), BIT(BY)},
    [SURVIVAL] = {BIT(TIME) | BIT(EVENT), BIT(BY) | BIT(CURVES)},
    [GLM] = {BIT(FAMILY) | BIT(RESPONSE) | BIT(TERMS),
             BIT(BY) | BIT(OFFSET) | BIT(COEFFICIENTS) | BIT(WEIGHTS) | BIT(FAILURES) |
                 BIT(SANDWICH) | BIT(OWN_INTERCEPT)},
    [COX] = {BIT(TIME) | BIT(EVENT) | BIT(TERMS),
             BIT(BY) | BIT(COEFFICIENTS) | BIT(TIME_STEP) | BIT(WEIGHTS) | BIT(SANDWICH) |
                 BIT(ENTRY) | BIT(STRATA) | BIT(TIME_POWER) | BIT(TIME_SCALE) | BIT(HOLDOUT)},
    [SCORES] = {BIT(BINS), BIT(BY) | BIT(POSITIVE) | BIT(ROWS) | BIT(HOLDOUT)},
    [FOLLOW_UP] = {BIT(TIME) | BIT(EVENT), BIT(BY) | BIT(COMBINE)},
    [LOGRANK] = {BIT(TIME) | BIT(EVENT) | BIT(CURVES), BIT(UNTIL)},
    [SUMMARY] = {BIT(CELLS), 0},
    [CONCORDANCE] = {BIT(TIME) | BIT(EVENT) | BIT(TERMS) | BIT(COEFFICIENTS) | BIT(HOLDOUT),
                     BIT(BY) | BIT(TIME_STEP) | BIT(ENTRY) | BIT(STRATA)},
};

/* Parsing */

void read_query_version(json *j) {
    if (json_uint(j) != 1) json_fail(j, "this query needs a newer statistics guest");
}

const char *read_mount(json *j) {
    const char *name = json_text(j);
    if (name[0] == '\0' || name[0] == '.' || strlen(name) > MAX_MOUNT_LENGTH ||
        strpbrk(name, "/\\") != NULL) {
        json_fail(j, "data must be the name of a mount, got \"%.40s\"", name);
    }
    return name;
}

static void read_privacy(json *j, query *q) {
    enum { NOISE, MAX_ROWS };
    static const char *const privacy_keys[] = {"noise", "max_rows", NULL};
    object_reader o = open_object(j, "privacy", privacy_keys);
    for (int key; (key = next_key(&o)) != END_OF_OBJECT;) {
        if (key == NOISE) q->noise = read_in_range(j, "noise", 0.01, 1e6);
        else q->max_rows = read_integer(j, "max_rows", 1, MAX_ROWS_PER_PERSON);
    }
    check_keys(&o, BIT(NOISE), BIT(MAX_ROWS));
}

static grid *read_grid(json *j, field_list *fields) {
    enum { AXES, FINE };
    static const char *const grid_keys[] = {"axes", "fine", NULL};
    grid *g = allocate(1, sizeof *g, "a grid");
    object_reader o = open_object(j, "a grid", grid_keys);
    for (int key; (key = next_key(&o)) != END_OF_OBJECT;) {
        if (key == AXES) g->axes = read_axes(j, fields);
        else g->is_fine = read_boolean(j, "fine");
    }
    check_keys(&o, BIT(AXES), BIT(FINE));
    if (g->is_fine && (g->axes.count != 1 || g->axes.items[0].bins == 0)) {
        json_fail(j, "a fine grid must have exactly one axis, with bins");
    }
    return g;
}

/* Coefficients and pooled values are skipped here and read last, once their shape is known. */
static void read_member(json *j, enum key key, query *q) {
    static const char *const families[] = {"gaussian", "binomial", "poisson", NULL};
    static const char *const row_sets[] = {"held_out", "held_out_private", "all", NULL};
    static const char *const units[] = {"rows", "people", NULL};
    field_list *fields = &q->fields;
    switch (key) {
    case V: read_query_version(j); break;
    case DATA: q->data = read_mount(j); break;
    case OP: q->op = read_choice(j, "operation", operations); break;
    case WHERE: read_filter(j, fields, &q->where); break;
    case OPTIONAL: q->optional = read_names(j, "optional columns", MAX_FIELDS); break;
    case DEVICES: q->devices = read_names(j, "devices", MAX_DEVICES); break;
    case BY: q->by = read_axes(j, fields); break;
    case PRIVACY: read_privacy(j, q); break;
    case CELLS: q->name_cells = read_integer(j, "cells", 4, MAX_NAME_CELLS); break;
    case COLUMNS: q->columns = read_names(j, "columns", MAX_FIELDS); break;
    case LEVELS: q->wants_levels = read_boolean(j, "levels"); break;
    case TERMS:
        FOR_EACH_ELEMENT(j) {
            check_room(j, "terms", q->term_count, MAX_TERMS);
            q->terms[q->term_count++] = read_term(j, fields);
        }
        break;
    case COMPLETE: q->wants_complete_rows = read_boolean(j, "complete"); break;
    case GRIDS:
        FOR_EACH_ELEMENT(j) {
            check_room(j, "grids", q->grid_count, MAX_GRIDS);
            q->grids[q->grid_count++] = read_grid(j, fields);
        }
        break;
    case TIME:
        if (json_peek(j) == '"') q->time = read_column_term(j, fields);
        else q->time_bins = read_axis(j, fields);
        break;
    case CURVES: q->curves = (axis_list){{read_axis(j, fields)}, 1}; break;
    case EVENT: q->event = read_term(j, fields); break;
    case TIME_STEP: q->time_step = read_in_range(j, "time_step", 1e-30, 1e30); break;
    case UNTIL: q->until = read_in_range(j, "until", 1e-30, 1e30); break;
    case COMBINE:
        q->combined = read_number_list(j, "groups", MAX_GROUPS, &q->combined_count);
        q->wants_series = true;
        break;
    case FAMILY: q->family = read_choice(j, "family", families); break;
    case OWN_INTERCEPT: q->has_own_intercept = read_boolean(j, "own_intercept"); break;
    case RESPONSE: q->response = read_term(j, fields); break;
    case OFFSET: q->offset = read_term(j, fields); break;
    case DERIVED: read_derived(j, fields, q->derived); break;
    case WEIGHTS: q->weights = read_term(j, fields); break;
    case FAILURES: q->failures = read_term(j, fields); break;
    case SANDWICH: q->sandwich = read_choice(j, "unit", units) == 0 ? BY_ROW : BY_PERSON; break;
    case ENTRY: q->entry = read_column_term(j, fields); break;
    case STRATA: q->strata = read_axes(j, fields); break;
    case TIME_POWER: q->time_power = read_integer(j, "time_power", 1, 2); break;
    case TIME_SCALE: q->time_scale = read_in_range(j, "time_scale", 1e-30, 1e30); break;
    case COMPARE:
    case DOMINANCE:
    case COEFFICIENTS: json_skip(j); break;
    case BINS: q->score_bins = read_integer(j, "bins", 1, MAX_SCORE_BINS); break;
    case POSITIVE: q->positive = json_text(j); break;
    case ROWS: q->rows = read_choice(j, "set of rows", row_sets); break;
    case HOLDOUT: q->holdout = read_in_range(j, "holdout", 0, 0.5); break;
    }
}

size_t count_copies(const query *q) { return q->devices.count > 0 ? q->devices.count : 1; }

static void read_coefficients(json *j, query *q) {
    size_t lists = 0, expected = count_copies(q) * q->group_count, count;
    FOR_EACH_ELEMENT(j) {
        const double *list = read_number_list(j, "coefficients", q->term_count, &count);
        if (count != q->term_count) json_fail(j, "each term needs a coefficient");
        if (lists / q->group_count == q->device) {
            memcpy(q->coefficients + lists % q->group_count * count, list, count * sizeof *list);
        }
        lists++;
    }
    if (lists != expected) {
        json_fail(j, "expected %zu lists of coefficients, got %zu", expected, lists);
    }
}

static void read_pooled(json *j, query *q) {
    size_t lists = 0, expected = q->op == MOMENTS ? q->term_count : q->grid_count, count;
    q->pooled = allocate(expected, sizeof *q->pooled, "the pooled values");
    FOR_EACH_ELEMENT(j) {
        check_room(j, "lists of pooled values", lists, expected);
        size_t size = q->op == MOMENTS ? 3 : (size_t)count_cells(&q->grids[lists]->axes);
        q->pooled[lists++] = read_number_list(j, "pooled values", size, &count);
        if (count != size) json_fail(j, "expected %zu pooled values, got %zu", size, count);
    }
    if (lists != expected) json_fail(j, "each term or grid needs a list of pooled values");
}

/* In a result per device, each device uses its own moments and receives no others. */
static void read_dominance(json *j, query *q) {
    size_t count, expected = q->devices.count > 0 ? 0 : 3 * q->group_count * q->term_count;
    q->pooled_moments = read_number_list(j, "pooled moments", expected, &count);
    if (count != expected) json_fail(j, "expected %zu pooled moments, got %zu", expected, count);
    q->tests_dominance = true;
}

/* Validation */

static void require(bool is_valid, const char *problem) {
    if (!is_valid) fail(EXIT_BAD_INPUT, "query: %s", problem);
}

static bool is_unscaled(const term *t) {
    return t == NULL || (t->center == 0 && t->scale == 1 && !t->has_bounds);
}

static void validate_terms(const query *q) {
    for (size_t i = 0; i < q->term_count; i++) {
        const term *t = q->terms[i];
        require(t->has_bounds == q->is_private,
                "terms must have \"low\" and \"high\" with \"privacy\", and only then");
        require(is_plain(t) || !(q->is_private || q->op == PRODUCTS),
                "products and private moments take only plain columns");
    }
    require(is_unscaled(q->event), "the event cannot be centered, scaled or bounded");
    require(q->family == GAUSSIAN || is_unscaled(q->response),
            "only a Gaussian response can be centered or scaled");
    require(q->op != GLM || !(q->response->has_bounds || (q->offset && q->offset->has_bounds)),
            "a response or offset cannot have \"low\" and \"high\"");
}

static void validate_comparison(const query *q, uint64_t seen) {
    require(!(seen & (BIT(BY) | BIT(PRIVACY) | BIT(DEVICES))),
            "compare cannot be combined with by, privacy or devices");
    for (size_t i = 0; i < q->term_count; i++) {
        require(is_plain(q->terms[i]), "compare takes only plain columns");
    }
    for (size_t i = 0; i < q->grid_count; i++) {
        const axis_list *axes = &q->grids[i]->axes;
        require(axes->count == 1 && axes->items[0].bins == 0, "compare takes one axis with levels");
    }
}

static void validate_model(const query *q) {
    require(is_unscaled(q->weights) && is_unscaled(q->failures),
            "weights and failures cannot be centered, scaled or bounded");
    require(q->weights == NULL || is_plain(q->weights), "weights must be a plain column");
    require(q->failures == NULL || q->family == BINOMIAL, "failures need the binomial family");
    require(q->entry == NULL || q->time_step == 0, "entry cannot be combined with time_step");
    require(!(q->time_power && q->sandwich), "time_power cannot be combined with sandwich");
    require(count_cells(&q->strata) * count_cells(&q->by) <= MAX_STRATA, "too many strata");
    for (size_t i = 0; i < q->strata.count; i++) {
        require(q->strata.items[i].bins == 0, "strata must be axes with levels");
    }
}

static void validate_derived(const query *q, uint64_t seen) {
    require(q->op != DISCOVER && q->op != PRODUCTS && q->op != SCORES &&
                !(seen & (BIT(PRIVACY) | BIT(COMPARE))),
            "this query cannot have derived columns");
    bool selects = q->curves.count > 0 && q->curves.items[0].field->derived != NULL;
    for (size_t i = 0; i < q->by.count; i++) selects |= q->by.items[i].field->derived != NULL;
    for (size_t i = 0; i < q->where.count; i++) {
        selects |= q->where.conditions[i].field->derived != NULL;
    }
    require(!selects, "where, by and curves cannot use derived columns");
    for (size_t i = 0; i < q->grid_count; i++) {
        const axis_list *axes = &q->grids[i]->axes;
        for (const axis *a = axes->items; a < axes->items + axes->count; a++) {
            require(a->field->derived == NULL || a->field->derived->op == CUT,
                    "a grid can use only the derived columns of cut");
        }
    }
}

static bool has_coefficients(const query *q) {
    return q->op == GLM || q->op == COX || q->op == CONCORDANCE;
}

static void validate(const query *q, uint64_t seen) {
    require(q->name_cells % 4 == 0, "cells must be a multiple of 4");
    require(q->term_count > 0 || !(seen & BIT(TERMS)), "terms cannot be empty");
    require(q->grid_count > 0 || !(seen & BIT(GRIDS)), "grids cannot be empty");
    require(q->devices.count > 0 || !(seen & BIT(DEVICES)), "devices cannot be empty");
    require(q->op != PRODUCTS || q->term_count > 1, "products need at least 2 terms");
    require((q->op != SURVIVAL && q->op != FOLLOW_UP) || q->time_bins.bins > 0,
            "time must be an axis with bins");
    require(q->curves.items[0].bins == 0, "curves must be an axis with levels");
    require((q->op != COX && q->op != CONCORDANCE && q->op != LOGRANK) || q->time != NULL,
            "time must be the name of a column");
    for (size_t i = 0; i < q->grid_count; i++) {
        require(!(q->is_private && q->grids[i]->is_fine), "a fine grid cannot have \"privacy\"");
    }
    validate_terms(q);
    validate_model(q);
    if (seen & BIT(DERIVED)) validate_derived(q, seen);
    if (seen & BIT(COMPARE)) validate_comparison(q, seen);
    require(!(seen & BIT(DOMINANCE)) || !(seen & (BIT(PRIVACY) | BIT(COMPARE))),
            "dominance cannot be combined with privacy or compare");
    require(!(seen & BIT(HOLDOUT)) || !(seen & (BIT(PRIVACY) | BIT(COMPARE) | BIT(DOMINANCE))),
            "holdout cannot be combined with privacy, compare or dominance");
    if (has_coefficients(q) && q->term_count > MAX_MODEL_TERMS) {
        fail(EXIT_BAD_INPUT, "query: a model can have %d terms, got %zu", MAX_MODEL_TERMS,
             q->term_count);
    }
    if (count_cells(&q->by) > MAX_GROUPS) {
        fail(EXIT_BAD_INPUT, "query: \"by\" makes %.0f groups; the limit is %d",
             count_cells(&q->by), MAX_GROUPS);
    }
}

query *read_query(const char *path, const char *proplet_id) {
    struct stat info;
    require(stat(path, &info) != 0 || info.st_size <= MAX_QUERY_BYTES, "it is larger than 1 MB");
    file_bytes file = read_file(path, "the task needs an input named query");
    require(is_utf8(file.bytes), "it is not UTF-8");
    query *q = allocate(1, sizeof *q, "the query");
    q->derived = allocate(1, sizeof *q->derived, "the query");
    q->max_rows = 1;
    q->time_scale = 1;
    q->wants_levels = true;
    json j = json_open(file.bytes, file.size, "query"), deferred = j;
    object_reader o = open_object(&j, "this query", keys);
    for (int key; (key = next_key(&o)) != END_OF_OBJECT;) {
        if (key == COEFFICIENTS || key == COMPARE || key == DOMINANCE) deferred = j;
        read_member(&j, key, q);
    }
    json_finish(&j);
    uint64_t common = BIT(V) | BIT(DATA) | BIT(OP);
    check_keys(&o, common, UINT64_MAX);
    check_keys(&o, common | operation_keys[q->op].required,
               BIT(WHERE) | BIT(OPTIONAL) | BIT(DEVICES) | BIT(DERIVED) |
                   operation_keys[q->op].optional);
    if (q->op == SUMMARY) check_keys(&o, common | BIT(CELLS), 0);
    q->is_private = o.seen & BIT(PRIVACY);
    q->has_columns = o.seen & BIT(COLUMNS);
    q->has_holdout = o.seen & BIT(HOLDOUT);
    validate(q, o.seen);
    q->proplet_id = proplet_id;
    if (q->devices.count > 0) {
        q->device = proplet_id == NULL ? q->devices.count : find_text(&q->devices, proplet_id);
        require(q->device < q->devices.count, "devices must include PROPLET_ID");
    }
    q->group_count = (size_t)count_cells(&q->by);
    if (has_coefficients(q)) {
        q->coefficients = allocate(q->group_count * q->term_count, sizeof(double), "coefficients");
    }
    if (o.seen & BIT(COEFFICIENTS)) read_coefficients(&deferred, q);
    if (o.seen & BIT(COMPARE)) read_pooled(&deferred, q);
    if (o.seen & BIT(DOMINANCE)) read_dominance(&deferred, q);
    return q;
}

/* Binding */

static void bind_axes(axis_list *axes) {
    for (size_t i = 0; i < axes->count; i++) bind_axis(&axes->items[i]);
}

static void bind_limited_term(term *t) {
    double degree = 0;
    for (const factor *f = t->factors; f < t->factors + t->factor_count; f++) {
        if (!f->is_condition) degree += (double)f->power * field_degree(f->condition.field);
    }
    require(degree <= MAX_DERIVED_DEGREE, "a term's degree is too high");
    bind_term(t);
}

void bind_query(query *q, table *data) {
    for (field *f = q->fields.items; f < q->fields.items + q->fields.count; f++) {
        bool is_optional = find_text(&q->optional, f->name) < q->optional.count;
        if (f->derived == NULL) f->column = find_table_column(data, f->name, is_optional);
    }
    bind_derived(q->derived);
    bind_axes(&q->strata);
    for (size_t i = 0; i < q->where.count; i++) bind_condition(&q->where.conditions[i]);
    bind_axes(&q->by);
    bind_axes(&q->curves);
    for (size_t i = 0; i < q->grid_count; i++) bind_axes(&q->grids[i]->axes);
    if (q->time_bins.bins > 0) bind_axis(&q->time_bins);
    for (size_t i = 0; i < q->term_count; i++) bind_limited_term(q->terms[i]);
    term *others[] = {q->time, q->event, q->response, q->offset, q->entry, q->weights, q->failures};
    for (size_t i = 0; i < sizeof others / sizeof *others; i++) {
        if (others[i] != NULL) bind_limited_term(others[i]);
    }
}
