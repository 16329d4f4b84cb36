#include "answer.h"

#include <stdlib.h>
#include <string.h>

#include "../base/portable_math.h"
#include "../data/model_data.h"
#include "../formats/text.h"
#include "../predict.h"
#include "../tables/log_link.h"
#include "message.h"

enum { LISTED_CLASSES = 5 };

static void print_class(const signature *s, size_t index) {
    if (s->output.words.count == 0) printf("\"%zu\"", index);
    else put_json_string(stdout, s->output.words.items[index]);
}

static double softmax_total(const float *z, size_t count, size_t best) {
    double total = 0;
    for (size_t k = 0; k < count; k++) total += (double)portable_exp(z[k] - z[best]);
    return total;
}

static void print_positive_probability(const signature *s, double probability) {
    const char *name = s->output.words.items[s->positive];
    char *key = allocate(strlen(s->output.name) + strlen(name) + 32, 1, "an answer");
    sprintf(key, "probability of %s = %s", s->output.name, name);
    fputc(',', stdout);
    put_json_string(stdout, key);
    printf(":%.4g", probability);
    free(key);
}

double predict_amount(const signature *s, const float *sample, float score) {
    return fabs(row_exposure(&s->schema, sample, s->inputs[0].is_raw)) * rate_of(score); /* not -0 */
}

/* Prints five significant digits, without an exponent. */
static void print_amount(double amount) {
    int places = 0;
    for (double shifted = amount; shifted > 0 && shifted < 1e4; shifted *= 10) places++;
    printf("%.*f", places, amount);
}

static void print_label(const signature *s, const float *sample, const float *z) {
    char key[REASON_CAPACITY];
    snprintf(key, sizeof key, "predicted %s", s->output.name);
    put_json_string(stdout, key);
    fputc(':', stdout);
    if (s->schema.link.is_present) {
        print_amount(predict_amount(s, sample, z[0]));
        return;
    }
    size_t count = s->info.classes;
    if (count == 0) {
        int places = 0; /* enough for a thousandth of the label's spread */
        for (double power = 1; s->output.scale * power < 1000; power *= 10) places++;
        printf("%.*f", places, (double)z[0] * s->output.scale + s->output.mean);
        return;
    }
    size_t best = next_best(z, count, count);
    double total = softmax_total(z, count, best);
    double probability = (double)portable_exp(z[s->positive] - z[best]) / total;
    size_t chosen = best;
    if (s->threshold > 0 && probability >= s->threshold) chosen = s->positive;
    else if (s->threshold > 0 && best == s->positive) chosen = next_best(z, count, best);
    print_class(s, chosen);
    printf(",\"certainty\":%.4f", (double)portable_exp(z[chosen] - z[best]) / total);
    print_positive_probability(s, probability);
}

static void print_probabilities(const signature *s, const float *z) {
    bool has_logits = s->info.loss != GRAPH_BCE;
    float binary[] = {has_logits ? 0 : 1 - z[0], z[0]};
    size_t count = s->info.classes;
    if (s->info.output_size < count) z = binary;
    size_t best = next_best(z, count, count);
    double total = softmax_total(z, count, best);
    printf("\"class\":");
    print_class(s, best);
    for (size_t i = 0, k = best; i < LISTED_CLASSES && k < count; i++, k = next_best(z, count, k)) {
        fputs(i == 0 ? ",\"probabilities\":{" : ",", stdout);
        print_class(s, k);
        printf(":%.7g", has_logits ? (double)portable_exp(z[k] - z[best]) / total : (double)z[k]);
    }
    fputc('}', stdout);
}

static void print_forecast(const signature *s, const float *z) {
    for (size_t at = 0; at < s->targets.count; at++) {
        const column *c = &s->inputs[find_text(&s->names, s->targets.items[at])].column;
        fputs(at == 0 ? "\"forecast\":{" : ",", stdout);
        put_json_string(stdout, c->name);
        for (size_t row = 0; row < s->forecast.rows; row++) {
            double value = z[window_index(s->forecast, s->targets.count, row, at)];
            printf("%s%.12g", row == 0 ? ":[" : ",", value * c->scale + c->mean);
        }
        fputc(']', stdout);
    }
    fputc('}', stdout);
}

void print_prediction(const signature *s, const float *sample, const float *z) {
    const graph_info *info = &s->info;
    if (s->is_table) {
        print_label(s, sample, z);
        return;
    }
    printf("\"prediction\":{");
    if (s->targets.count > 0) print_forecast(s, z);
    else if (info->classes > 0 && info->target_size == 1) print_probabilities(s, z);
    else if (info->classes > 0) put_position_classes(stdout, z, info->classes, info->target_size);
    else if (is_autoencoder(info)) printf("\"anomaly_score\":%.7g", anomaly_score(info, sample, z));
    else put_values(stdout, info, z);
    fputc('}', stdout);
}
