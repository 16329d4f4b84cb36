#include "signature.h"

#include <math.h>
#include <string.h>

#include "../data/model_data.h"
#include "../predict.h"
#include "cells.h"

#define USE_PROJECT "; serve it with a project: `roost model serve NAME FOLDER`"

enum { MAX_DEVIATIONS = 10 }; /* DICT-042 */

static void require_consistent(bool is_consistent) {
    if (is_consistent) return;
    fail(EXIT_BAD_INPUT, "the model's columns or classes do not fit its network; create it again");
}

/* Opens the JSON text that the metadata holds under `key`. */
static json open_metadata(json metadata, const char *key) {
    json value = find_member(metadata, key);
    if (!has_value(value)) return value;
    const char *text = json_text(&value);
    return json_open(text, strlen(text), key);
}

static string_list strings_of(json object, const char *key) {
    json value = find_member(object, key);
    return has_value(value) ? read_strings(&value) : (string_list){0};
}

static input_column *input_named_by(const signature *s, json description) {
    json name = find_member(description, "name");
    size_t at = find_text(&s->names, json_text(&name));
    return at < s->count ? &s->inputs[at] : NULL;
}

static void add_string(string_list *list, char *text) {
    list->items = reallocate(list->items, list->count + 1, sizeof text, "the model's columns");
    list->items[list->count++] = text;
}

static void add_codes(input_column *in, string_list codes, char *level) {
    for (size_t i = 0; i < codes.count; i++) {
        add_string(&in->codes, codes.items[i]);
        add_string(&in->levels, level);
    }
}

static double scaled_bound(const column *c, json bound, double fallback) {
    if (!has_value(bound)) return fallback;
    double value = is_json_number(bound) ? json_number(&bound) : parse_cell(c, json_text(&bound));
    return (value - c->mean) / c->scale;
}

static void apply_sample_range(input_column *in, json feature) {
    json bounds = open_array(find_member(feature, "bounds"));
    for (bool first = true; json_element(&bounds, &first); json_skip(&bounds)) {
        in->low = fmin(in->low, scaled_bound(&in->column, bounds, 0));
        in->high = fmax(in->high, scaled_bound(&in->column, bounds, 0));
    }
}

static void apply_dictionary_field(input_column *in, json field) {
    in->missing = strings_of(field, "missingValues");
    add_codes(in, strings_of(field, "trueValues"), "yes");
    add_codes(in, strings_of(field, "falseValues"), "no");
    json categories = open_array(find_member(field, "categories"));
    for (bool first = true; json_element(&categories, &first); json_skip(&categories)) {
        json code = find_member(categories, "value"), level = find_member(categories, "label");
        add_string(&in->codes, json_text(&code));
        add_string(&in->levels, json_text(&level));
    }
    json constraints = find_member(field, "constraints");
    json low = find_member(constraints, "minimum"), high = find_member(constraints, "maximum");
    if (!has_value(low) && !has_value(high)) return;
    in->low = fmin(0, scaled_bound(&in->column, low, -MAX_DEVIATIONS));
    in->high = fmax(0, scaled_bound(&in->column, high, MAX_DEVIATIONS));
}

static void apply_to_inputs(signature *s, json list, void apply(input_column *, json)) {
    list = open_array(list);
    for (bool first = true; json_element(&list, &first); json_skip(&list)) {
        input_column *in = input_named_by(s, list);
        if (in != NULL) apply(in, list);
    }
}

static void add_input(signature *s, column c, bool is_scaled) {
    if (c.kind == NULL) c.kind = "number";
    if (c.unit == NULL) c.unit = "";
    require_consistent(strlen(c.name) + strlen(c.unit) < FIELD_CAPACITY - 8);
    bool has_range = is_scaled && (strcmp(c.kind, "number") == 0 || strcmp(c.kind, "date") == 0);
    double limit = has_range ? MAX_DEVIATIONS : INFINITY;
    s->inputs = reallocate(s->inputs, s->count + 1, sizeof *s->inputs, "the model's columns");
    s->inputs[s->count++] = (input_column){.column = c, .low = -limit, .high = limit};
    add_string(&s->names, c.name);
}

/* Reads a classifier's positive class and threshold (MODEL-120). */
static void read_decision_rule(signature *s, json metadata) {
    const string_list *classes = &s->output.words;
    json positive = find_member(metadata, "positive_class");
    json threshold = open_metadata(metadata, "threshold");
    s->positive = has_value(positive) ? find_text(classes, json_text(&positive)) : classes->count - 1;
    s->threshold = has_value(threshold) ? json_number(&threshold) : 0;
    bool is_threshold_valid = !has_value(threshold) || (s->threshold > 0 && s->threshold < 1);
    if (s->positive < classes->count && is_threshold_valid) return;
    fail(EXIT_BAD_INPUT, "the model's positive class or threshold is invalid; set both with `roost "
                         "model configure`");
}

static void read_table_signature(signature *s, const model *m, json metadata) {
    table_schema schema = parse_schema(m->schema, strlen(m->schema), "the model's schema");
    size_t width = 0;
    for (const column *c = schema.inputs; c < schema.inputs + schema.count; c++) {
        add_input(s, *c, true);
        s->inputs[s->count - 1].is_raw = m->trees != NULL;
        s->inputs[s->count - 1].is_exposure = c == schema.link.exposure;
        width += encoded_width(c, m->trees != NULL);
    }
    s->is_table = true;
    s->schema = schema;
    s->output = schema.output;
    s->info.classes = schema.output.words.count;
    s->series = schema.series;
    size_t outputs = m->is_gaussian ? width : s->info.classes > 0 ? s->info.classes : 1;
    require_consistent(width == s->info.input_size && s->info.output_size == outputs);
    if (s->series.target != NULL) {
        size_t at = find_text(&s->names, s->series.target);
        require_consistent(at < s->count && !s->inputs[at].column.is_categorical);
        s->inputs[at].column.required = true;
    }
    if (s->info.classes > 0) read_decision_rule(s, metadata);
    json sample = open_metadata(metadata, "columns");
    json dictionary = open_metadata(metadata, "input_dictionary");
    apply_to_inputs(s, find_member(sample, "features"), apply_sample_range);
    apply_to_inputs(s, find_member(dictionary, "fields"), apply_dictionary_field);
}

static void read_graph_signature(signature *s, json input) {
    if (s->info.has_token_input) fail(EXIT_BAD_INPUT, "the model takes text" USE_PROJECT);
    json version = find_member(input, "v");
    if (has_value(version) && json_uint(&version) != 1) {
        json_fail(&version, "written by a newer Roost; use its guest");
    }
    bool is_binary = s->info.loss == GRAPH_BCE || s->info.loss == GRAPH_BCE_WITH_LOGITS;
    if (is_binary && s->info.output_size == 1) s->info.classes = 2;
    s->output.words = strings_of(input, "classes");
    size_t named = s->output.words.count;
    require_consistent(named == 0 || s->info.classes == 0 || named == s->info.classes);
    string_list names = strings_of(input, "columns"), units = strings_of(input, "units");
    if (names.count == 0) return;
    json means = open_array(find_member(input, "mean"));
    json scales = open_array(find_member(input, "scale"));
    bool is_scaled = json_peek(&means) != ']';
    for (size_t i = 0; i < names.count; i++) {
        column c = {.name = names.items[i], .scale = 1};
        if (i < units.count) c.unit = units.items[i];
        if (is_scaled) {
            require_consistent(json_element(&means, &(bool){i == 0}) &&
                               json_element(&scales, &(bool){i == 0}));
            c.mean = json_number(&means);
            c.scale = json_number(&scales);
        }
        add_input(s, c, is_scaled);
    }
    s->window = find_layout(s->info.input_shape, s->count, false);
    require_consistent(s->window.rows > 0);
    string_list targets = strings_of(input, "targets");
    if (s->info.classes > 0 || (targets.count == 0 && is_autoencoder(&s->info))) return;
    s->targets = targets.count > 0 ? targets : names;
    for (size_t i = 0; i < targets.count; i++) {
        require_consistent(find_text(&names, targets.items[i]) < names.count);
    }
    s->forecast = find_layout(s->info.output_shape, s->targets.count, s->window.is_time_last);
    require_consistent(s->forecast.rows > 0);
}

signature read_signature(const model *m, file_bytes file) {
    json metadata = {0};
    if (m->format == SAFETENSORS) {
        metadata = find_member(json_open(file.bytes + 8, file.size - 8, "the model"), "__metadata__");
        if (!has_value(find_member(metadata, "architecture"))) {
            fail(EXIT_BAD_INPUT, "only the model's script defines its network" USE_PROJECT);
        }
    }
    signature s = {.info = describe_model(m), .window.rows = 1};
    if (m->graph != NULL) read_graph_signature(&s, open_metadata(metadata, "input"));
    else if (m->schema != NULL) read_table_signature(&s, m, metadata);
    return s;
}
