/* exp and log built from basic arithmetic. C libraries differ in the last bit, and the guest must
 * produce identical output when it is compiled natively into iPhone apps. */
#ifndef ROOST_PORTABLE_MATH_H
#define ROOST_PORTABLE_MATH_H

#include <math.h>
#include <stdint.h>
#include <string.h>

#define LOG_OF_2 0.6931471805599453

/* Returns e^x for x <= 0, by range reduction to a power of two and a Taylor series. */
static inline float portable_exp(float x) {
    if (!(x > -104)) return isnan(x) ? x : 0;
    int twos = (int)((double)x * (1 / LOG_OF_2) - 0.5);
    double r = (double)x - twos * LOG_OF_2, r2 = r * r, r4 = r2 * r2;
    double low = 1 + r + r2 * (1. / 2 + r * (1. / 6));
    double middle = 1. / 24 + r * (1. / 120) + r2 * (1. / 720 + r * (1. / 5040));
    double high = 1. / 40320 + r * (1. / 362880);
    uint64_t bits = (uint64_t)(1023 + twos) << 52;
    double power;
    memcpy(&power, &bits, sizeof power);
    return (float)((low + r4 * (middle + r4 * high)) * power);
}

static inline double portable_sigmoid(float z) {
    double small = (double)portable_exp(-fabsf(z));
    return (z >= 0 ? 1 : small) / (1 + small);
}

/* log(1 + x) for x from 0 to 1, as 2 artanh(x / (2 + x)). */
static inline double portable_log1p(double x) {
    double s = x / (2 + x), s2 = s * s, s4 = s2 * s2, even = 0, odd = 0;
#pragma clang loop unroll(full)
    for (int n = 29; n > 0; n -= 4) even = even * s4 + 1. / n, odd = odd * s4 + 1. / (n + 2);
    return 2 * s * (even + s2 * odd);
}

/* log(x) for x > 0. */
static inline double portable_log(double x) {
    int twos = 0;
    double half = frexp(x, &twos);
    return (twos - 1) * LOG_OF_2 + portable_log1p(2 * half - 1);
}

#endif
