/* stats: a WASI command that answers one query about a table with a vector for a secure sum.
 * specs/statistics.md is its contract. */
#include <stdlib.h>
#include <string.h>

#include "operations.h"
#include "privacy.h"
#include "trees/fit_cache.h"
#include "trees/op_trees.h"

static const struct {
    double (*block_size)(const query *q);
    void (*run)(scan *s, result *out);
} operations[] = {
    [DISCOVER] = {discover_size, run_discover},
    [MOMENTS] = {moments_size, run_moments},
    [COUNTS] = {counts_size, run_counts},
    [PRODUCTS] = {products_size, run_products},
    [SURVIVAL] = {survival_size, run_survival},
    [GLM] = {glm_size, run_glm},
    [COX] = {cox_size, run_cox},
    [SCORES] = {scores_size, run_scores},
    [FOLLOW_UP] = {follow_up_size, run_follow_up},
    [LOGRANK] = {logrank_size, run_logrank},
    [SUMMARY] = {discover_size, run_summary},
    [CONCORDANCE] = {concordance_size, run_concordance},
};

int main(void) {
    delete_expired_fits();
    policy rules = parse_policy(getenv("ROOST_POLICY"), getenv("ROOST_GUARDED"));
    const char *cost_mode = getenv("ROOST_COST"), *proplet_id = getenv("PROPLET_ID");
    const tree_query *for_trees = read_tree_query(IN_DIR "/query");
    if (for_trees != NULL) {
        if (cost_mode != NULL) refuse("trees add no noise, so a privacy budget forbids them");
        run_trees(for_trees, &rules, proplet_id);
        return 0;
    }

    query *q = read_query(IN_DIR "/query", proplet_id);
    check_query(&rules, q);
    result out = new_result(q, operations[q->op].block_size(q));

    if (cost_mode != NULL) {
        declare_cost(q);
        if (strcmp(cost_mode, "ask") == 0) return 0;
        /* Under a budget, a refusal would reveal a count without noise. */
        rules.min_subset = rules.min_cell = 1;
    }

    table *data = open_table(q->data);
    bind_query(q, data);
    scan *s = open_scan(q, &rules, data);
    operations[q->op].run(s, &out);
    write_result(&out, s);
    return 0;
}
