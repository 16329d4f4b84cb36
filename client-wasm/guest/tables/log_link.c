#include "log_link.h"

#include "../base/portable_math.h"

enum { TAYLOR_TERMS = 14, MAX_EXPONENT = 700 };

/* Like portable_exp(), but in double precision and for either sign. */
static double wide_exp(double x) {
    if (!(fabs(x) < MAX_EXPONENT)) return isnan(x) ? x : x < 0 ? 0 : INFINITY;
    double twos = floor(x / LOG_OF_2 + 0.5), rest = x - twos * LOG_OF_2, sum = 1;
    for (int n = TAYLOR_TERMS; n > 0; n--) sum = 1 + sum * rest / n;
    return ldexp(sum, (int)twos);
}

double row_exposure(const table_schema *schema, const float *inputs, bool is_raw) {
    const column *exposure = schema->link.exposure;
    if (exposure == NULL) return 1;
    for (const column *c = schema->inputs; c < exposure; c++) inputs += encoded_width(c, is_raw);
    return is_raw ? (double)*inputs : (double)*inputs * exposure->scale + exposure->mean;
}

double rate_of(float score) { return wide_exp((double)score); }

double row_deviance(double variance_power, double label, double exposure, float score) {
    double expected = exposure * rate_of(score), p = variance_power;
    double log_ratio = label > 0 ? portable_log(label / exposure) - (double)score : 0;
    if (p == 1) return 2 * (label * log_ratio - label + expected);
    double observed = label * (wide_exp((1 - p) * log_ratio) / (2 - p) - 1) / (1 - p);
    return 2 * wide_exp((1 - p) * (double)score) * (observed + expected / (2 - p));
}
