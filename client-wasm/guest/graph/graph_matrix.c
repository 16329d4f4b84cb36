/* A blocked matrix product. Both operands are repacked into panels: for each step along the depth,
 * a panel holds 12 adjacent rows of a, or 12 adjacent columns of b. A register tile of 3 rows x 3
 * vectors then reads two panels sequentially from the L1 cache. */
#include "graph_matrix.h"

#define PANEL_WIDTH ((size_t)12)
#define PANEL_DEPTH ((size_t)256)
#define PANEL_SIZE (PANEL_WIDTH * PANEL_DEPTH)
#define BLOCK_COLUMNS ((GRAPH_PACKING_SIZE / PANEL_SIZE - 1) * PANEL_WIDTH)
#define TILE ((size_t)3)

/* An optimization barrier that helps Cranelift; see kernels.c. */
#ifdef __wasm__
#define OPAQUE(x) __asm__("" : "+r"(x))
#else
#define OPAQUE(x) ((void)(x))
#endif

/* Packs panel[step][i] = from[step * stride + i], padded with zeros to whole vectors. */
static void pack_adjacent(float *panel, const float *from, size_t stride, size_t width,
                          size_t steps) {
    if (width == PANEL_WIDTH) {
        for (; steps > 0; steps--, panel += PANEL_WIDTH, from += stride) {
            for (size_t i = 0; i < PANEL_WIDTH; i += LANES) store(panel + i, load(from + i));
        }
        return;
    }
    for (; steps > 0; steps--, panel += PANEL_WIDTH, from += stride) {
        for (size_t i = 0; i < width; i += LANES) store(panel + i, load_some(from + i, width - i));
    }
}

/* Packs panel[step][i] = from[i * stride + step]. Padding lanes repeat the last line. */
static void pack_strided(float *panel, const float *from, size_t stride, size_t width,
                         size_t steps) {
    for (size_t i = 0; i < width; i += LANES) {
        const float *p = from + i * stride, *q = from + smaller(i + 1, width - 1) * stride;
        const float *r = from + smaller(i + 2, width - 1) * stride;
        const float *s = from + smaller(i + 3, width - 1) * stride;
        float *to = panel + i;
        size_t step = 0;
        for (; step + LANES <= steps; step += LANES, to += LANES * PANEL_WIDTH) {
            OPAQUE(to);
            vec w = load(p + step), x = load(q + step), y = load(r + step), z = load(s + step);
            vec wx_low = __builtin_shufflevector(w, x, 0, 4, 1, 5);
            vec wx_high = __builtin_shufflevector(w, x, 2, 6, 3, 7);
            vec yz_low = __builtin_shufflevector(y, z, 0, 4, 1, 5);
            vec yz_high = __builtin_shufflevector(y, z, 2, 6, 3, 7);
            store(to, __builtin_shufflevector(wx_low, yz_low, 0, 1, 4, 5));
            store(to + PANEL_WIDTH, __builtin_shufflevector(wx_low, yz_low, 2, 3, 6, 7));
            store(to + 2 * PANEL_WIDTH, __builtin_shufflevector(wx_high, yz_high, 0, 1, 4, 5));
            store(to + 3 * PANEL_WIDTH, __builtin_shufflevector(wx_high, yz_high, 2, 3, 6, 7));
        }
        for (; step < steps; step++, to += PANEL_WIDTH) {
            store(to, (vec){p[step], q[step], r[step], s[step]});
        }
    }
}

/* Packs `width` columns of m, from `column` on, and `steps` rows, from `row` on. */
static void pack(float *panel, matrix m, size_t row, size_t column, size_t width, size_t steps) {
    if (m.is_transposed) {
        pack_strided(panel, m.data + column * m.stride + row, m.stride, width, steps);
    } else {
        pack_adjacent(panel, m.data + row * m.stride + column, m.stride, width, steps);
    }
}

typedef struct {
    const float *a, *b; /* positions in two panels */
    float *c;
    size_t steps, c_stride, width;
} tile;

/* Adds one tile's product to c. `rows` and `vectors` are compile-time constants. */
INLINE void multiply_tile(size_t rows, size_t vectors, const tile *t) {
    vec sums[TILE][TILE] = {0};
    const float *a = t->a, *b = t->b, *end = b + t->steps * PANEL_WIDTH;
    do {
        OPAQUE(a);
        OPAQUE(b);
        vec columns[TILE];
        for (size_t v = 0; v < vectors; v++) columns[v] = load(b + v * LANES);
        for (size_t r = 0; r < rows; r++) {
            float scalar = a[r];
            OPAQUE(scalar);
            for (size_t v = 0; v < vectors; v++) sums[r][v] += splat(scalar) * columns[v];
        }
        a += PANEL_WIDTH;
        b += PANEL_WIDTH;
    } while (b != end);
    for (size_t r = 0; r < rows; r++) {
        float *c = t->c + r * t->c_stride;
        for (size_t v = 0; v < vectors; v++) {
            add_some(c + v * LANES, sums[r][v], v + 1 < vectors ? LANES : t->width - v * LANES);
        }
    }
}

INLINE void multiply_tiles(size_t rows, size_t vectors, tile t) {
    for (; rows >= TILE; rows -= TILE, t.a += TILE, t.c += TILE * t.c_stride) {
        multiply_tile(TILE, vectors, &t);
    }
    if (rows == 2) multiply_tile(2, vectors, &t);
    else if (rows == 1) multiply_tile(1, vectors, &t);
}

/* Not inlined, so that the outer loops do not compete for registers. */
static __attribute__((noinline)) void multiply_panels(size_t rows, const tile *t) {
    if (t->width > 2 * LANES) multiply_tiles(rows, 3, *t);
    else if (t->width > LANES) multiply_tiles(rows, 2, *t);
    else multiply_tiles(rows, 1, *t);
}

void graph_multiply_add(float *c, matrix a, matrix b, size_t rows, size_t depth, size_t columns,
                        float *packing) {
    float *a_panel = packing, *b_panels = packing + PANEL_SIZE;
    a.is_transposed = !a.is_transposed; /* pack() takes columns */
    for (size_t first = 0; first < columns; first += BLOCK_COLUMNS) {
        size_t block = smaller(BLOCK_COLUMNS, columns - first);
        for (size_t step = 0; step < depth; step += PANEL_DEPTH) {
            size_t steps = smaller(PANEL_DEPTH, depth - step);
            for (size_t j = 0; j < block; j += PANEL_WIDTH) {
                pack(b_panels + j * steps, b, step, first + j, smaller(PANEL_WIDTH, block - j),
                     steps);
            }
            for (size_t i = 0; i < rows; i += PANEL_WIDTH) {
                /* One product can take minutes. Small ones skip the cost of the call. */
                if (steps == PANEL_DEPTH || first > 0) GUEST_MAY_STOP();
                size_t height = smaller(PANEL_WIDTH, rows - i);
                pack(a_panel, a, step, i, height, steps);
                for (size_t j = 0; j < block; j += PANEL_WIDTH) {
                    tile t = {
                        a_panel, b_panels + j * steps,           c + i * columns + first + j, steps,
                        columns, smaller(PANEL_WIDTH, block - j)};
                    multiply_panels(height, &t);
                }
            }
        }
    }
}
