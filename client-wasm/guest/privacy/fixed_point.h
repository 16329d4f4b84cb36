/* Wide fixed-point numbers, as digits in base 2^32 that a secure sum adds exactly. */
#ifndef ROOST_FIXED_POINT_H
#define ROOST_FIXED_POINT_H

#include "../base/common.h"

enum { DIGIT_BITS = 32, WIDE_DIGITS = 16 };

typedef struct {
    int count; /* digits in use */
    int lowest; /* the first digit counts 2^lowest */
    int64_t digits[WIDE_DIGITS];
} fixed_point;

/* This format holds the square of any float32, times the row count. */
#define WIDE_ZERO ((fixed_point){.count = WIDE_DIGITS, .lowest = -192})

/* Adds `value`, which must be within the number's range. */
void add_fixed(fixed_point *number, double value);

/* Adds a * b without rounding. */
void add_product(fixed_point *number, double a, double b);

/* Adds the sum and the sum of squares of `count` values, without rounding: their variance is the
 * small difference of the two. `spread` is the sum of squared distances from the mean. */
void add_moments(fixed_point *sum, fixed_point *squares, double count, double mean, double spread);

/* Carries, so that the digits depend on the value alone. The highest digit has the sign. */
void carry_digits(fixed_point *number);

#endif
