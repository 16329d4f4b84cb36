#include "sum_metrics.h"

#include <math.h>
#include <string.h>

/* The sum of 2,000 digits is below 2^24, so float32 holds it exactly. */
enum { DIGIT_BITS = 13, BASE = 1 << DIGIT_BITS };
enum { COUNT_DIGITS = 3, VALUE_DIGITS = 12, KEY_DIGITS = 44, FRACTION_BITS = 66, VALUE_BITS = 82 };
/* Where each field of a cell starts. */
enum { ENTRIES, EXCLUDED, WEIGHT, VALUE = WEIGHT + COUNT_DIGITS, KEY = VALUE + VALUE_DIGITS };
enum { CELL_DIGITS = KEY + KEY_DIGITS, BANKS = 4, CELLS_PER_BANK = 24 };
enum { KEY_BYTES = 65, CHECKSUM_BYTES = 4, FLAGS = 9 };
enum { APPENDIX_CELLS_PER_BANK = 251, POOLED_DIGITS = 10, POOLED_FRACTION_BITS = 60 };

struct metric_table {
    uint32_t cells_per_bank;
    int32_t cells[][CELL_DIGITS];
};

double power_of_two(int exponent) {
    double power = 1;
    while (exponent-- > 0) power *= 2;
    return power;
}

static metric_table *allocate_table(uint32_t cells_per_bank) {
    size_t size = sizeof(metric_table) + BANKS * cells_per_bank * sizeof(int32_t[CELL_DIGITS]);
    metric_table *table = allocate(1, size, "the table of metrics");
    table->cells_per_bank = cells_per_bank;
    return table;
}

metric_table *new_table(void) { return allocate_table(CELLS_PER_BANK); }

metric_table *new_appendix_table(void) { return allocate_table(APPENDIX_CELLS_PER_BANK); }

static uint32_t crc32_of(const uint8_t *bytes, size_t size) {
    uint32_t crc = UINT32_MAX;
    for (size_t i = 0; i < size; i++) {
        crc ^= bytes[i];
        for (int bit = 0; bit < 8; bit++) crc = (crc >> 1) ^ (crc & 1 ? 0xEDB88320u : 0);
    }
    return ~crc;
}

/* The digits of a number's integer part, least significant first, each with the number's sign. */
static void put_digits(int32_t *to, int count, double number) {
    while (count-- > 0) {
        double unit = power_of_two(DIGIT_BITS * count);
        to[count] = (int32_t)(number / unit);
        number -= to[count] * unit;
    }
}

void add_entry(metric_table *table, enum entry_kind kind, const char *name, size_t weight,
               double value) {
    uint8_t key[KEY_BYTES + CHECKSUM_BYTES] = {(uint8_t)kind};
    memcpy(key + 1, name, strlen(name));
    uint32_t checksum = crc32_of(key, KEY_BYTES);
    for (int i = 0; i < CHECKSUM_BYTES; i++) key[KEY_BYTES + i] = (uint8_t)(checksum >> 8 * i);

    int32_t entry[CELL_DIGITS] = {[ENTRIES] = 1};
    double weighted = (double)weight * value;
    if (fabs(weighted) < power_of_two(VALUE_BITS)) {
        put_digits(entry + WEIGHT, COUNT_DIGITS, (double)weight);
        put_digits(entry + VALUE, VALUE_DIGITS, weighted * power_of_two(FRACTION_BITS));
    } else {
        entry[EXCLUDED] = 1;
    }
    for (size_t bit = 0; bit < 8 * sizeof key; bit++) {
        entry[KEY + bit / DIGIT_BITS] |= (key[bit / 8] >> bit % 8 & 1) << bit % DIGIT_BITS;
    }
    for (uint32_t bank = 0, size = table->cells_per_bank; bank < BANKS; bank++, checksum /= size) {
        int32_t *cell = table->cells[bank * size + checksum % size], carry = 0;
        /* Each field has spare bits, so no carry reaches the next one. */
        for (int i = 0; i < CELL_DIGITS; i++) {
            int32_t digit = cell[i] + entry[i] + carry;
            cell[i] = digit % BASE;
            carry = digit / BASE;
        }
    }
}

static void write_digits(FILE *out, const int32_t *digits, size_t count) {
    float words[CELL_DIGITS];
    for (size_t i = 0; i < count; i++) words[i] = (float)digits[i] / BASE;
    fwrite(words, sizeof *words, count, out);
}

static void write_cells(FILE *out, const metric_table *table) {
    for (size_t i = 0; i < BANKS * table->cells_per_bank; i++)
        write_digits(out, table->cells[i], CELL_DIGITS);
}

void write_appendix(FILE *out, const metric_table *table, const double *values, size_t count,
                    size_t size) {
    write_cells(out, table);
    for (size_t i = 0; i < size; i++) {
        int32_t digits[POOLED_DIGITS] = {0};
        if (i < count && values[i] != 0) {
            put_digits(digits, POOLED_DIGITS, values[i] * power_of_two(POOLED_FRACTION_BITS));
        }
        write_digits(out, digits, POOLED_DIGITS);
    }
    /* The magic number, one device, no omitted metric, and the size in two digits. */
    int32_t trailer[] = {6151, 3079, 769, 1, false, (int32_t)(size % BASE), (int32_t)(size / BASE)};
    write_digits(out, trailer, sizeof trailer / sizeof *trailer);
}

void write_table(FILE *out, const metric_table *table, sum_trailer trailer) {
    write_cells(out, table);
    /* The magic number, one device, and the flags; the guest never omits a metric. */
    int32_t digits[FLAGS + 2 * COUNT_DIGITS] = {
        7919,
        1093,
        5417,
        1,
        trailer.bits,
        trailer.is_capped,
        false,
        trailer.has_overflow,
        trailer.has_underflow,
    };
    put_digits(digits + FLAGS, COUNT_DIGITS, (double)trailer.samples);
    put_digits(digits + FLAGS + COUNT_DIGITS, COUNT_DIGITS, (double)trailer.base_samples);
    write_digits(out, digits, sizeof digits / sizeof *digits);
}
