#include "comparison.h"

#include <math.h>

enum { MIN_PEOPLE_FOR_SPREAD = 30, MAX_SPREAD_RATIO = 30 };

/* Pooled values are rounded, so a device that dominates them cannot derive those of the others. */
static bool can_compare(tally present, double own, double pooled) {
    return present.people >= MIN_PEOPLE && 3 * own <= 2 * pooled;
}

/* Returns -1 for much smaller values, 1 for much larger ones, and otherwise 0. */
static int compare_magnitude(tally present, running_moments own, const double *pooled) {
    if (!can_compare(present, own.count, pooled[0])) return 0;
    double mean = own.origin + own.mean, variance = own.spread / own.count;
    /* A constant describes the site, as its number of beds does. Zeros may mean "not measured". */
    if (variance <= 0 && mean != 0) return 0;

    double share = own.count / pooled[0], rest = 1 - share, pooled_variance = pooled[2] * pooled[2];
    double other_mean = (pooled[1] - share * mean) / rest, gap = mean - other_mean;
    double other_variance = fmax(0, (pooled_variance - share * variance) / rest - share * gap * gap);
    bool is_large = fabs(gap) > fmax(fabs(mean), fabs(other_mean)) / 3 &&
                    fabs(gap) > 3 * sqrt(fmin(variance, other_variance));
    /* The first test excludes sampling error, and the second a few outliers on this device. */
    bool is_significant = fabs(gap) > 4 * sqrt(pooled_variance / (present.people * rest)) &&
                          fabs(gap) > 3 * sqrt(variance / present.people);
    if (is_large && is_significant) return gap > 0 ? 1 : -1;

    /* Values around zero, such as changes, show their unit only in their spread. */
    bool is_narrow = present.people >= MIN_PEOPLE_FOR_SPREAD && fabs(mean) < sqrt(variance) &&
                     pooled[2] > MAX_SPREAD_RATIO * sqrt(variance);
    return is_narrow ? -1 : 0;
}

void put_magnitude_flags(result *out, tally present, running_moments own, const double *pooled) {
    int order = compare_magnitude(present, own, pooled);
    put_number(out, order < 0);
    put_number(out, order > 0);
}

void put_coding_flag(result *out, tally present, const tally *cells, size_t levels,
                     const double *pooled) {
    /* With more levels, one is more likely to be absent by chance. */
    double min_expected = 2 + 2 * log((double)levels);
    bool lacks_common = false, has_other = false;
    for (size_t i = 0; i < levels && can_compare(present, present.people, pooled[0]); i++) {
        double expected = pooled[i + 1] * present.people / (pooled[0] - present.people);
        lacks_common |= cells[i].rows == 0 && expected >= min_expected;
        has_other |= expected > 0 && cells[i].people >= MIN_PEOPLE && cells[i].rows < present.rows;
    }
    put_number(out, lacks_common && has_other);
}
