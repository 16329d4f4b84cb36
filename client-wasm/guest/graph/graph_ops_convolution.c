/* 2-D convolutions, as matrix products with a matrix of image patches (im2col).
 *
 * A convolution takes an image to feature maps, and a transposed convolution takes the maps to the
 * image. The two share three routines, with the roles of the forward and backward pass swapped. */
#include "graph_matrix.h"
#include "graph_operator.h"

/* The sizes of one group of one sample. Such blocks are consecutive in the image and the maps. */
typedef struct {
    const graph_node *node;
    const size_t *image, *maps, *kernel; /* each points to (height, width) */
    size_t blocks, channels, filters;
    size_t image_size, patch_size, positions;
    bool is_pointwise; /* the image already is its matrix of patches */
} geometry;

static bool is_transposed(const graph_value *v) { return v->node->op->variant != NULL; }

static geometry geometry_of(const graph_value *v) {
    const graph_node *node = v->node;
    const size_t *image = (is_transposed(v) ? v : v->in[0])->shape.sizes;
    const size_t *maps = (is_transposed(v) ? v->in[0] : v)->shape.sizes;
    const size_t *weight = v->in[1]->shape.sizes;
    geometry g = {.node = node, .image = image + 2, .maps = maps + 2, .kernel = weight + 2};
    g.blocks = image[0] * node->groups;
    g.channels = weight[1];
    g.filters = weight[0] / node->groups;
    g.image_size = g.channels * image[2] * image[3];
    g.patch_size = g.channels * weight[2] * weight[3];
    g.positions = maps[2] * maps[3];
    g.is_pointwise = true;
    for (size_t axis = 0; axis < 2; axis++) {
        g.is_pointwise = g.is_pointwise && g.kernel[axis] == 1 && node->stride[axis] == 1 &&
                         node->padding[axis] == 0 && g.image[axis] == g.maps[axis];
    }
    return g;
}

static void convolution_plan(graph_value *v, size_t batch_size) {
    (void)batch_size;
    const graph_node *node = v->node;
    const graph_shape *x = &v->in[0]->shape, *weight = &v->in[1]->shape;
    graph_require(v, x->rank == 4 && weight->rank == 4, "the input and the weight need 4 axes");
    graph_require(v, node->stride[0] && node->stride[1] && node->dilation[0] && node->dilation[1],
                  "stride and dilation must be positive");
    graph_require(v, node->groups > 0 && weight->sizes[0] % node->groups == 0,
                  "groups must divide the weight's first axis");
    size_t filters = weight->sizes[0], channels = graph_product(v, weight->sizes[1], node->groups);
    graph_require(v, x->sizes[1] == (is_transposed(v) ? filters : channels),
                  "the input's channels do not match the weight");
    size_t outputs = is_transposed(v) ? channels : filters;
    graph_require(v, graph_has_shape(v->in[2], (graph_shape){1, {outputs}}),
                  "the bias needs one value per output channel");
    graph_set_shape(v, (graph_shape){4, {x->sizes[0], outputs, node->size[0], node->size[1]}});
    geometry g = geometry_of(v);
    size_t patches = graph_product(v, g.patch_size, g.positions);
    v->scratch_count = g.is_pointwise ? 0 : patches;
    v->work = (double)g.blocks * (double)g.filters * (double)patches;
}

/* The map positions along one axis for which a kernel tap lies inside the image. */
typedef struct {
    size_t first, count;
    size_t source; /* the image coordinate for `first` */
} span;

static span tap_span(const geometry *g, size_t axis, size_t tap) {
    int64_t stride = (int64_t)g->node->stride[axis];
    int64_t shift =
        (int64_t)tap * (int64_t)g->node->dilation[axis] - (int64_t)g->node->padding[axis];
    int64_t first = shift < 0 ? (stride - 1 - shift) / stride : 0;
    int64_t end = ((int64_t)g->image[axis] - shift + stride - 1) / stride;
    if (end > (int64_t)g->maps[axis]) end = (int64_t)g->maps[axis];
    if (end <= first) return (span){0, 0, 0};
    return (span){(size_t)first, (size_t)(end - first), (size_t)(first * stride + shift)};
}

INLINE void transfer_line(bool to_image, float *image, size_t stride, float *patches,
                          size_t count) {
    size_t i = 0;
    for (; stride == 1 && i + LANES <= count; i += LANES) {
        if (to_image) store(image + i, load(image + i) + load(patches + i));
        else store(patches + i, load(image + i));
    }
#ifdef __clang__
#pragma clang loop vectorize(disable) unroll(disable) /* usually at most three values are left */
#endif
    for (; i < count; i++) {
        if (to_image) image[i * stride] += patches[i];
        else patches[i] = image[i * stride];
    }
}

/* Copies an image into `patches` (patch_size, positions), or adds the patches to the image. Entries
 * that belong to the padding are not touched. `to_image` is a compile-time constant. */
INLINE void transfer(bool to_image, const geometry *g, float *image, float *patches) {
    size_t taps = g->kernel[0] * g->kernel[1], width = g->image[1], map_width = g->maps[1];
    size_t row_stride = g->node->stride[0], column_stride = g->node->stride[1];
    for (size_t tap = 0; tap < taps; tap++) {
        span rows = tap_span(g, 0, tap / g->kernel[1]),
             columns = tap_span(g, 1, tap % g->kernel[1]);
        for (size_t c = 0; c < g->channels; c++) {
            size_t pixel = (c * g->image[0] + rows.source) * width + columns.source;
            size_t entry = (c * taps + tap) * g->positions + rows.first * map_width + columns.first;
            for (size_t y = 0; y < rows.count;
                 y++, pixel += row_stride * width, entry += map_width) {
                transfer_line(to_image, image + pixel, column_stride, patches + entry,
                              columns.count);
            }
        }
    }
}

/* Returns the patches of one block. Call it for block 0 first, which zeroes the padding for all. */
static const float *patches_of(const geometry *g, float *images, size_t block, float *scratch) {
    float *image = images + block * g->image_size;
    if (g->is_pointwise) return image;
    if (block == 0) memset(scratch, 0, g->patch_size * g->positions * sizeof(float));
    transfer(false, g, image, scratch);
    return scratch;
}

static size_t weight_offset(const geometry *g, size_t block) {
    return block % g->node->groups * g->filters * g->patch_size;
}

static void add_to_maps(const geometry *g, float *maps, float *images, const float *weight,
                        const graph_pass *pass) {
    for (size_t block = 0; block < g->blocks; block++, maps += g->filters * g->positions) {
        const float *patches = patches_of(g, images, block, pass->scratch);
        graph_multiply_add(maps, row_major(weight + weight_offset(g, block), g->patch_size),
                           row_major(patches, g->positions), g->filters, g->patch_size,
                           g->positions, pass->packing);
    }
}

static void add_to_images(const geometry *g, const float *maps, float *images, const float *weight,
                          const graph_pass *pass) {
    for (size_t block = 0; block < g->blocks; block++, maps += g->filters * g->positions) {
        float *image = images + block * g->image_size;
        float *patches = g->is_pointwise ? image : pass->scratch;
        if (!g->is_pointwise) memset(patches, 0, g->patch_size * g->positions * sizeof(float));
        graph_multiply_add(patches, transposed(weight + weight_offset(g, block), g->patch_size),
                           row_major(maps, g->positions), g->patch_size, g->filters, g->positions,
                           pass->packing);
        if (!g->is_pointwise) transfer(true, g, image, patches);
    }
}

static void add_to_weight(const geometry *g, const float *maps, float *images, float *weight,
                          const graph_pass *pass) {
    for (size_t block = 0; block < g->blocks; block++, maps += g->filters * g->positions) {
        const float *patches = patches_of(g, images, block, pass->scratch);
        graph_multiply_add(weight + weight_offset(g, block), row_major(maps, g->positions),
                           transposed(patches, g->positions), g->filters, g->positions,
                           g->patch_size, pass->packing);
    }
}

static void convolution_forward(const graph_value *v, const graph_pass *pass) {
    const graph_value *x = v->in[0], *weight = v->in[1], *bias = v->in[2];
    geometry g = geometry_of(v);
    graph_split s = graph_split_at(v, 1);
    for (size_t plane = 0; plane < s.outer * s.length; plane++) {
        graph_fill(v->data + plane * s.inner, bias->data[plane % s.length], s.inner);
    }
    if (is_transposed(v)) add_to_images(&g, x->data, v->data, weight->data, pass);
    else add_to_maps(&g, v->data, x->data, weight->data, pass);
}

static void convolution_backward(const graph_value *v, const graph_pass *pass) {
    const graph_value *x = v->in[0], *weight = v->in[1], *bias = v->in[2];
    geometry g = geometry_of(v);
    if (x->gradient != NULL) {
        if (is_transposed(v)) add_to_maps(&g, x->gradient, v->gradient, weight->data, pass);
        else add_to_images(&g, v->gradient, x->gradient, weight->data, pass);
    }
    if (weight->gradient != NULL) {
        if (is_transposed(v)) add_to_weight(&g, x->data, v->gradient, weight->gradient, pass);
        else add_to_weight(&g, v->gradient, x->data, weight->gradient, pass);
    }
    if (bias->gradient == NULL) return;
    graph_split s = graph_split_at(v, 1);
    for (size_t plane = 0; plane < s.outer * s.length; plane++) {
        bias->gradient[plane % s.length] +=
            (float)graph_sum(v->gradient + plane * s.inner, s.inner);
    }
}

const graph_operator *graph_convolution_operators(void) {
    enum { ATTRIBUTES = HAS_STRIDE | HAS_PADDING | HAS_DILATION | HAS_SIZE | HAS_GROUPS };
    static const graph_operator operators[] = {
        {"conv", 3, 3, ATTRIBUTES, convolution_plan, convolution_forward, convolution_backward,
         NULL},
        {"conv_transpose", 3, 3, ATTRIBUTES, convolution_plan, convolution_forward,
         convolution_backward, "transposed"},
        {0},
    };
    return operators;
}
