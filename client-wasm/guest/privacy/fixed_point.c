#include "fixed_point.h"

#include <math.h>

void add_fixed(fixed_point *number, double value) {
    for (int at = number->count - 1; at >= 0; at--) {
        int exponent = number->lowest + at * DIGIT_BITS;
        double digit = trunc(ldexp(value, -exponent));
        number->digits[at] += (int64_t)digit;
        value -= ldexp(digit, exponent);
    }
}

void add_product(fixed_point *number, double a, double b) {
    double product = a * b;
    add_fixed(number, product);
    add_fixed(number, fma(a, b, -product));
}

void add_moments(fixed_point *sum, fixed_point *squares, double count, double mean, double spread) {
    double product = count * mean;
    add_product(sum, count, mean);
    add_fixed(squares, spread);
    add_product(squares, product, mean);
    add_product(squares, fma(count, mean, -product), mean);
}

void carry_digits(fixed_point *number) {
    const int64_t base = (int64_t)1 << DIGIT_BITS;
    int64_t *digits = number->digits;
    for (int at = 0; at < number->count - 1; at++) {
        int64_t low = (digits[at] % base + base) % base;
        digits[at + 1] += (digits[at] - low) / base;
        digits[at] = low;
    }
}
