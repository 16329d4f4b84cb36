#include "privacy.h"

#include "../guest/privacy/csprng.h"
#include "../guest/formats/text.h"
#include "../guest/update/update.h"
#include "policy.h"

static const char path[] = OUT_DIR "/cost";

void declare_cost(const query *q) {
    if (!q->is_private) {
        refuse("this data has a privacy budget, so it answers only counts, means and histograms "
               "with noise; use --epsilon");
    }
    char noise[NUMBER_CAPACITY];
    format_double(q->noise, noise);
    FILE *out = open_output(path);
    fprintf(out, "{\"gaussian\":[{\"noise\":%s,\"rate\":1,\"steps\":%zu}]}\n", noise,
            q->grid_count + 2 * q->term_count);
    close_output(out, path);
}

void add_privacy_noise(const query *q, double *numbers, size_t count) {
    csprng *rng = csprng_open();
    double deviation = q->noise * (double)q->max_rows;
    for (size_t i = 0; i < count; i++) numbers[i] = with_noise(rng, numbers[i], deviation);
}
