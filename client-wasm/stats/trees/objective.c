#include "objective.h"

#include <math.h>

static double margin_of(const fit_state *fit, size_t output, size_t row) {
    return (double)fit->margins[output * fit->rows->rows + row] * fit->setup.margin_unit;
}

static double clamp(double value, double low, double high) {
    return value < low ? low : value > high ? high : value;
}

static uint32_t quantize(double value) {
    return (uint32_t)(int32_t)clamp(rint(value), -INT32_MAX, INT32_MAX);
}

static double exposure_of(const fit_state *fit, size_t row) {
    return fit->rows->exposures == NULL ? 1 : (double)fit->rows->exposures[row];
}

/* The limit keeps every power of a rate finite, whatever trees a query has. */
static double log_rate(double margin) { return clamp(margin, -300, 300); }

/* Returns the Poisson or Tweedie deviance of a row's observed rate, weighted by its exposure. */
static double deviance(double p, double label, double exposure, double margin) {
    double expected = exposure * exp(margin);
    double log_ratio = label > 0 ? log(label / exposure) - margin : 0;
    if (p == 1) return 2 * (label * log_ratio - label + expected);
    double observed = label * (exp((1 - p) * log_ratio) / (2 - p) - 1) / (1 - p);
    return 2 * exp((1 - p) * margin) * (observed + expected / (2 - p));
}

objective open_objective(const fit_state *fit) {
    objective o = {.fit = fit};
    size_t rows = fit->rows->rows, outputs = fit->setup.outputs;
    if (outputs == 1) return o;
    o.largest = allocate(rows, sizeof *o.largest, "the probabilities");
    o.total = allocate(rows, sizeof *o.total, "the probabilities");
    for (size_t row = 0; row < rows; row++) {
        double largest = -INFINITY;
        for (size_t k = 0; k < outputs; k++) largest = fmax(largest, margin_of(fit, k, row));
        for (size_t k = 0; k < outputs; k++) o.total[row] += exp(margin_of(fit, k, row) - largest);
        o.largest[row] = largest;
    }
    return o;
}

gradient_pair row_gradient(const objective *o, size_t output, size_t row) {
    const tree_setup *setup = &o->fit->setup;
    double margin = margin_of(o->fit, output, row), label = o->fit->rows->labels[row];
    double gradient = margin - label, hessian = 1;
    if (setup->schema.output.is_categorical) {
        bool is_binary = setup->outputs == 1;
        double p = is_binary ? 1 / (1 + exp(-margin))
                             : exp(margin - o->largest[row]) / o->total[row];
        gradient = p - (is_binary ? label : label == (double)output);
        hessian = p * (1 - p);
    } else if (setup->schema.link.is_present) {
        double p = setup->schema.link.variance_power;
        double expected = exposure_of(o->fit, row) * exp(log_rate(margin));
        double factor = p == 1 ? 1 : exp((1 - p) * log_rate(margin));
        gradient = factor * (expected - label);
        hessian = factor * ((2 - p) * expected + (p - 1) * label);
    }
    return (gradient_pair){quantize(gradient * setup->gradient_unit),
                           quantize(hessian * setup->hessian_unit)};
}

uint64_t row_loss(const objective *o, size_t row) {
    const tree_setup *setup = &o->fit->setup;
    double margin = margin_of(o->fit, 0, row), label = o->fit->rows->labels[row];
    double loss = (margin - label) * (margin - label);
    if (setup->outputs > 1) {
        loss = log(o->total[row]) + (o->largest[row] - margin_of(o->fit, (size_t)label, row));
    } else if (setup->schema.output.is_categorical) {
        loss = log1p(exp(-fabs(margin))) + fmax(label == 1 ? -margin : margin, 0);
    } else if (setup->schema.link.is_present) {
        loss = deviance(setup->schema.link.variance_power, label, exposure_of(o->fit, row),
                        log_rate(margin));
    }
    return (uint64_t)clamp(rint(loss * setup->loss_unit), 0, 0x1p48 - 1);
}
