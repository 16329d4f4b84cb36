/* The person behind each row, for data that was imported with --id.
 *
 * `people` has one non-decreasing number per row, so a person's rows are contiguous. If it is NULL,
 * each row is a person. */
#ifndef ROOST_PEOPLE_H
#define ROOST_PEOPLE_H

#include "../base/common.h"

/* Reads /data/<name>/subjects.npy, which must have `rows` numbers. Returns NULL if there is none. */
uint32_t *read_people(const char *name, size_t rows);

/* Returns the index after the last row of the person in row `first`. */
static inline size_t person_end(const uint32_t *people, size_t first, size_t rows) {
    size_t end = first + 1;
    while (people != NULL && end < rows && people[end] == people[first]) end++;
    return end;
}

/* For counting the people in a subset of the rows, visited in ascending order: returns whether `row`
 * is its person's first in the subset. `previous` is the subset's state, and starts at 0. */
static inline bool is_new_person(const uint32_t *people, size_t row, size_t *previous) {
    bool is_new = people == NULL || *previous == 0 || people[*previous - 1] != people[row];
    *previous = row + 1;
    return is_new;
}

#endif
