#include "policy.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "../guest/data/dataset.h"
#include "../guest/tables/column_matching.h"
#include "../guest/base/buffer.h"
#include "../guest/privacy/purposes.h"

/* A histogram with more bins than this is a quantile estimate, whatever the query calls it. */
enum { MAX_HISTOGRAM_BINS = 200, NAME_CAPACITY = 40 };

/* In the order of roost.client_wasm.ANALYSES, followed by the one that no default includes. */
static const char *const analyses[] = {
    "describe", "quantiles", "histogram", "crosstab", "corr", "glm", "km", "cox", "roc",
    "trees", NULL,
};
enum {
    MAY_DESCRIBE = BIT(0),
    MAY_QUANTILES = BIT(1),
    MAY_HISTOGRAM = BIT(2),
    MAY_CROSSTAB = BIT(3),
    MAY_CORR = BIT(4),
    MAY_GLM = BIT(5),
    MAY_KM = BIT(6),
    MAY_COX = BIT(7),
    MAY_ROC = BIT(8),
    ANY_ANALYSIS = BIT(9) - 1,
    MAY_TREES = BIT(9),
    ANY_MODEL = MAY_GLM | MAY_COX,
};

/* Parsing. An invalid setting must surface as a refusal, so types are checked before reading. */

static void check_setting(bool is_valid, const char *key, const char *expected) {
    if (!is_valid) refuse("the setting %s in mounts.toml must be %s", key, expected);
}

static string_list read_name_setting(json *j, const char *key) {
    json ahead = *j;
    check_setting(json_peek(&ahead) == '[', key, "a list of names");
    FOR_EACH_ELEMENT(&ahead) {
        check_setting(json_peek(&ahead) == '"', key, "a list of names");
        json_skip(&ahead);
    }
    return read_strings(j);
}

static uint32_t read_analyses(json *j) {
    string_list names = read_name_setting(j, "analyses");
    uint32_t set = 0;
    for (size_t i = 0; i < names.count; i++) {
        int analysis = find_name(analyses, names.items[i]);
        if (analysis < 0) refuse("unknown analysis \"%s\" in mounts.toml", names.items[i]);
        set |= BIT(analysis);
    }
    return set;
}

static uint32_t read_threshold(json *j, const char *key) {
    double value = json_peek(j) >= '0' && json_peek(j) <= '9' ? json_number(j) : -1;
    check_setting(value >= 0 && value <= 1e9 && value == floor(value), key, "a number of people");
    return (uint32_t)value;
}

static uint32_t larger(uint32_t a, uint32_t b) { return a > b ? a : b; }

static policy_entry read_entry(json *j, policy *p) {
    enum { ANALYSES, COLUMNS, MIN_SUBSET, MIN_CELL, PER_DEVICE };
    static const char *const keys[] = {"analyses", "columns",    "min_subset",
                                       "min_cell", "per_device", NULL};
    policy_entry entry = {0};
    bool has_analyses = false;
    uint32_t min_cell = 1;
    char key[NAME_CAPACITY];
    if (json_peek(j) != '{') refuse("ROOST_POLICY must be a list of objects");
    json_expect(j, '{');
    for (bool first = true; json_member(j, &first, key, sizeof key);) {
        switch (find_name(keys, key)) {
        case ANALYSES: entry.analyses = read_analyses(j), has_analyses = true; break;
        case COLUMNS: entry.columns = read_name_setting(j, key), entry.has_columns = true; break;
        case MIN_SUBSET: p->min_subset = larger(p->min_subset, read_threshold(j, key)); break;
        case MIN_CELL: min_cell = larger(min_cell, read_threshold(j, key)); break;
        case PER_DEVICE:
            check_setting(json_peek(j) == 't' || json_peek(j) == 'f', key, "true or false");
            entry.allows_per_device = read_boolean(j, key);
            break;
        default:
            refuse("unknown setting \"%s\" in mounts.toml; the statistics guest knows analyses, "
                   "columns, min_subset, min_cell and per_device",
                   key);
        }
    }
    /* Fine bins cannot meet a smallest cell, so the owner has to list these two by name. */
    uint32_t needing_fine_bins = min_cell > 1 ? MAY_QUANTILES | MAY_ROC : 0;
    if (!has_analyses) entry.analyses = ANY_ANALYSIS & ~needing_fine_bins;
    p->min_cell = larger(p->min_cell, min_cell);
    return entry;
}

/* Returns whether an entry adds trees to the analyses of the dataset's other entries. With several
 * guarded datasets, the other entries could belong to another one. */
static bool only_adds_trees(const policy *p, const policy_entry *e) {
    bool has_others = false;
    for (size_t i = 0; i < p->entry_count; i++) has_others |= p->entries[i].analyses != MAY_TREES;
    return e->analyses == MAY_TREES && has_others && p->guarded_datasets == 1;
}

policy parse_policy(const char *text, const char *guarded) {
    policy p = {.min_subset = 1, .min_cell = 1};
    if (guarded != NULL) p.guarded_datasets = strtoul(guarded, NULL, 10);
    if (text == NULL) return p;
    json j = json_open(text, strlen(text), "ROOST_POLICY");
    if (json_peek(&j) != '[') refuse("ROOST_POLICY must be a list of objects");
    FOR_EACH_ELEMENT(&j) {
        policy_entry entry = read_entry(&j, &p);
        p.entries = reallocate(p.entries, p.entry_count + 1, sizeof entry, "the policy");
        p.entries[p.entry_count++] = entry;
    }
    json_finish(&j);
    p.min_subset = larger(p.min_subset, p.min_cell);
    p.allows_per_device = true;
    for (const policy_entry *e = p.entries; e < p.entries + p.entry_count; e++) {
        p.allows_per_device &= e->allows_per_device || only_adds_trees(&p, e);
    }
    p.allows_per_device &= p.entry_count > 0;
    return p;
}

/* Columns */

bool allows_column(const policy *p, const char *name) {
    for (size_t i = 0; i < p->entry_count; i++) {
        const policy_entry *e = &p->entries[i];
        if (e->has_columns && find_text(&e->columns, name) == e->columns.count) return false;
    }
    return true;
}

void check_column(const policy *p, const char *name) {
    if (!allows_column(p, name)) refuse("column %s is not among the allowed columns", name);
}

void check_schema_columns(const policy *p, const table_schema *schema, const char *data) {
    bool limits_columns = false;
    for (size_t i = 0; i < p->entry_count; i++) limits_columns |= p->entries[i].has_columns;
    if (!limits_columns) return;
    table_schema local = read_schema_file(dataset_path(data, "table.json"));
    string_list names = list_headings(&local);
    check_column(p, find_heading(&names, schema, schema->output.name));
    for (size_t i = 0; i < schema->count; i++)
        check_column(p, find_heading(&names, schema, schema->inputs[i].name));
}

/* Analyses */

void check_trees(const policy *p) {
    require_purpose("trees", 1, "the histograms of boosted trees");
    if (p->guarded_datasets > 1) refuse("a task for trees can read only one guarded dataset");
    if (p->min_cell > 1) refuse("the histograms of trees cannot meet min_cell");
    size_t naming = 0;
    for (size_t i = 0; i < p->entry_count; i++) naming += (p->entries[i].analyses & MAY_TREES) != 0;
    if (p->guarded_datasets == 1 ? naming > 0 : naming == p->entry_count) return;
    refuse("the query needs trees among the allowed analyses; see `roost data allow --trees`");
}

/* Refuses unless every entry allows one of the analyses in `set`, all of which compute `what`. */
static void require_any(const policy *p, uint32_t set, const char *what) {
    for (size_t i = 0; i < p->entry_count; i++) {
        if ((p->entries[i].analyses & set) || only_adds_trees(p, &p->entries[i])) continue;
        buffer names = {0};
        for (int a = 0; analyses[a] != NULL; a++) {
            if (set & BIT(a)) append_text(&names, "%s%s", names.size ? " or " : "", analyses[a]);
        }
        refuse("the query computes %s, which needs %.*s among the allowed analyses", what,
               (int)names.size, names.bytes);
    }
}

static void check_axes(const policy *p, const axis_list *axes) {
    if (axes->count > 1) require_any(p, MAY_CROSSTAB, "a contingency table");
    for (size_t i = 0; i < axes->count; i++) {
        size_t bins = axes->items[i].bins;
        if (bins > 0) require_any(p, MAY_HISTOGRAM, "a histogram");
        if (bins > MAX_HISTOGRAM_BINS) require_any(p, MAY_QUANTILES, "fine bins");
    }
}

static void check_grid(const policy *p, const grid *g) {
    if (g->is_fine) {
        require_any(p, MAY_QUANTILES, "fine bins");
        return;
    }
    check_axes(p, &g->axes);
    if (g->axes.count == 1) {
        require_any(p, MAY_DESCRIBE | MAY_HISTOGRAM | MAY_CROSSTAB | ANY_MODEL, "category counts");
    }
}

static void check_moments(const policy *p, const query *q) {
    uint32_t set = MAY_DESCRIBE | MAY_QUANTILES | MAY_CORR | ANY_MODEL;
    if (q->term_count == 1) set |= MAY_HISTOGRAM | MAY_KM; /* these choose their bins from it */
    require_any(p, set, "means");
    for (size_t i = 0; i < q->term_count; i++) {
        if (!is_plain(q->terms[i])) require_any(p, ANY_MODEL, "means of model terms");
    }
}

/* Sums, differences and changes of unit suffice for a duration. */
static bool is_linear(const derived_column *d) {
    return d->op >= ADD && d->op <= DIVIDE && d->degree <= 1 &&
           (d->op != DIVIDE || d->args[1].field == NULL);
}

/* Returns the level of `statistics` of the first release that could send a query's result. Parts
 * that only withhold results, such as the test for dominance, need no consent. */
static unsigned find_level(const query *q) {
    if (q->op == CONCORDANCE || splits_people(q)) return 4;
    if (q->has_own_intercept) return 3;
    bool has_derived = false;
    for (size_t i = 0; i < q->fields.count; i++) has_derived |= q->fields.items[i].derived != NULL;
    bool extends_model = q->entry != NULL || q->weights != NULL || q->failures != NULL ||
                         q->strata.count > 0 || q->sandwich != NO_SANDWICH || q->time_power > 0;
    bool is_new = q->op == FOLLOW_UP || q->op == LOGRANK || q->pooled != NULL;
    return has_derived || extends_model || is_new ? 2 : 1;
}

void check_query(const policy *p, const query *q) {
    if (q->op != SUMMARY) require_purpose("statistics", find_level(q), "this analysis");
    for (const field *f = q->fields.items; f < q->fields.items + q->fields.count; f++) {
        if (f->derived == NULL) check_column(p, f->name);
        else require_any(p, ANY_MODEL | (is_linear(f->derived) ? MAY_KM : 0), "a derived column");
    }
    if (q->devices.count > 0 && !p->allows_per_device) {
        refuse("the query asks for this device's own results, which needs per_device = true");
    }
    switch (q->op) {
    case DISCOVER: break;
    case SUMMARY: check_trees(p); return;
    case MOMENTS: check_moments(p, q); break;
    case COUNTS:
        for (size_t i = 0; i < q->grid_count; i++) check_grid(p, q->grids[i]);
        break;
    case PRODUCTS: require_any(p, MAY_CORR, "cross-products"); break;
    case FOLLOW_UP:
    case LOGRANK:
    case SURVIVAL: require_any(p, MAY_KM, "a survival table"); break;
    case GLM: require_any(p, MAY_GLM, "a regression"); break;
    case CONCORDANCE:
    case COX: require_any(p, MAY_COX, "a Cox model"); break;
    case SCORES: require_any(p, MAY_ROC, "a model's scores"); break;
    }
    if (splits_people(q)) require_any(p, MAY_COX, "the sums of a holdout");
    check_axes(p, &q->by);
    require_any(p, ANY_ANALYSIS, "a count");
}
