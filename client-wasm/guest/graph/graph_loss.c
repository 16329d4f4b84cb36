/* The losses. Each one follows PyTorch's with reduction="mean". */
#include "graph_operator.h"

/* One target's loss, and its derivative by the output. */
typedef struct {
    double loss, slope;
} loss_term;

static size_t class_index(const graph_info *info, float label) {
    if (!(label >= 0 && label < (float)info->classes) || label != (float)(size_t)label) {
        fail_sensitive("a label is not a class of the model, which has classes 0 to %zu" FOR_OWNER
                       "it is %g",
                       info->classes - 1, (double)label);
    }
    return (size_t)label;
}

/* Scores one position's classes. `weight` is the position's share in the mean. */
static double score_classes(const graph_info *info, const float *scores, float *gradient,
                            size_t label, double weight, graph_score *total) {
    float largest = graph_max(scores, info->classes);
    total->correct += scores[label] == largest && graph_max(scores, label) < largest;
    double loss = -(double)scores[label];
    if (info->loss == GRAPH_CROSS_ENTROPY) {
        double sum = graph_sum_exp(scores, largest, info->classes, gradient);
        loss = (loss + largest) + real_log(sum);
        if (gradient != NULL) graph_scale(gradient, (float)(weight / sum), info->classes);
    } else if (gradient != NULL) {
        graph_fill(gradient, 0, info->classes);
    }
    if (gradient != NULL) gradient[label] -= (float)weight;
    return loss;
}

static double clamped_log(double x) {
    double log = real_log(x);
    return log < -100 ? -100 : log;
}

static loss_term binary_term(const graph_info *info, float output, float target) {
    if (!(target >= 0 && target <= 1)) {
        fail_unless_private("binary cross-entropy needs targets from 0 to 1" FOR_OWNER "got %g",
                            (double)target);
        target = target > 1 ? 1 : 0;
    }
    double x = output, y = target;
    if (info->loss == GRAPH_BCE_WITH_LOGITS) {
        return (loss_term){real_softplus(output) - x * y, vec_sigmoid(splat(output))[0] - y};
    }
    if (x < 0 || x > 1) {
        fail_unless_private("the loss bce needs outputs from 0 to 1; end the model with a "
                            "sigmoid, or use bce_with_logits" FOR_OWNER "got %g",
                            x);
        x = x > 1 ? 1 : 0;
    }
    double variance = x * (1 - x);
    return (loss_term){-y * clamped_log(x) - (1 - y) * clamped_log(1 - x),
                       (x - y) / (variance < 1e-12 ? 1e-12 : variance)};
}

static loss_term score_value(const graph_info *info, float output, float target,
                             graph_score *total) {
    if (info->loss == GRAPH_MSE || info->loss == GRAPH_L1) {
        double error = (double)output - target;
        total->error += fabs(error);
        if (info->loss == GRAPH_MSE) return (loss_term){error * error, 2 * error};
        return (loss_term){fabs(error), (error > 0) - (error < 0)};
    }
    total->correct += (output > (info->loss == GRAPH_BCE ? 0.5f : 0)) == (target > 0.5f);
    return binary_term(info, output, target);
}

static bool is_ignored(const graph_info *info, float target) {
    return info->classes > 0 && target == (float)info->ignore_index;
}

graph_score graph_score_output(const graph_info *info, const graph_value *output,
                               const float *targets, double *sample_losses) {
    size_t rows = output->shape.sizes[0], width = info->output_size / info->target_size;
    graph_score total = {0};
    for (size_t i = 0; i < rows * info->target_size; i++) {
        total.count += !is_ignored(info, targets[i]);
    }
    double weight = total.count > 0 ? 1 / (double)total.count : 0;
    for (size_t row = 0, i = 0; row < rows; row++) {
        double loss = 0;
        for (; i < (row + 1) * info->target_size; i++) {
            const float *data = output->data + i * width;
            float *gradient = output->gradient == NULL ? NULL : output->gradient + i * width;
            if (is_ignored(info, targets[i])) {
                if (gradient != NULL) graph_fill(gradient, 0, width);
            } else if (info->classes > 0) {
                size_t label = class_index(info, targets[i]);
                loss += score_classes(info, data, gradient, label, weight, &total);
            } else {
                loss_term term = score_value(info, *data, targets[i], &total);
                loss += term.loss;
                if (gradient != NULL) *gradient = (float)(term.slope * weight);
            }
        }
        if (sample_losses != NULL) sample_losses[row] = loss;
        total.loss += loss;
    }
    return total;
}
