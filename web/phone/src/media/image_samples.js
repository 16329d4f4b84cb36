// Converts photos to a model's samples (specs/datasets.md, DATASET-010 to DATASET-012).

import { valueRange } from "../data/stored_checks.js";
import { SampleFile, checkSize, makeFolder, selectLabeled } from "./data_folder.js";
import { UnsuitableDataError, sizeOf } from "./model_input.js";
import { SHORT_SIDE } from "./photo_files.js";

/** @import { Folder, PreparedSize } from "./data_folder.js" */
/** @import { Photo } from "./library.js" */
/** @import { ModelInput, Resizing } from "./model_input.js" */

/** @typedef {{ width: number, height: number, data: ArrayLike<number> }} Pixels opaque RGBA values, row by row */
/** @typedef {{ channels: number, height: number, width: number, hasChannelsLast: boolean }} ImageLayout */

const RGBA = 4;
/** @type {Record<Resizing["filter"], { support: number, weight: (distance: number) => number }>} */
const FILTERS = {
  bilinear: { support: 1, weight: (x) => Math.max(0, 1 - x) },
  bicubic: { support: 2, weight: (x) => (x < 1 ? (1.5 * x - 2.5) * x * x + 1 : x < 2 ? -0.5 * (((x - 5) * x + 8) * x - 4) : 0) },
};

/** Return how a sample's shape holds an image, or null if it cannot. @param {number[]} shape @returns {ImageLayout | null} */
export function imageLayout(shape) {
  const [first, second, third] = shape;
  const isChannels = (/** @type {number} */ size) => size === 1 || size === 3;
  if (shape.length === 3 && isChannels(first)) return { channels: first, height: second, width: third, hasChannelsLast: false };
  if (shape.length === 3 && isChannels(third)) return { channels: third, height: first, width: second, hasChannelsLast: true };
  if (shape.length === 2) return { channels: 1, height: first, width: second, hasChannelsLast: false };
  const channels = shape.length === 1 ? [1, 3].find((count) => Number.isInteger(Math.sqrt(first / count))) : undefined;
  if (channels === undefined) return null;
  const side = Math.sqrt(first / channels);
  return { channels, height: side, width: side, hasChannelsLast: false };
}

/**
 * Return, for each output pixel of one axis, its first source pixel and the filter's weights.
 * @param {number} source the number of source pixels
 * @param {number} size the number of output pixels
 * @param {number} step source pixels per output pixel; the covered range is centered
 * @param {Resizing["filter"]} filter
 */
function filterTaps(source, size, step, filter) {
  const scale = Math.max(1, step);
  const radius = scale * FILTERS[filter].support;
  return Array.from({ length: size }, (_, index) => {
    const center = (source - size * step) / 2 + (index + 0.5) * step;
    const first = Math.max(0, Math.round(center - radius));
    const length = Math.min(source, Math.round(center + radius)) - first;
    const weights = Array.from({ length }, (_, n) => FILTERS[filter].weight(Math.abs(first + n + 0.5 - center) / scale));
    const total = weights.reduce((sum, weight) => sum + weight, 0);
    return { first, weights: weights.map((weight) => weight / total) };
  });
}

/** Return the taps of both axes. @param {number[]} sources @param {number[]} sizes @param {Resizing} [resize] */
function imageTaps(sources, sizes, resize) {
  if (resize && Math.min(...sizes) > SHORT_SIDE) {
    throw new UnsuitableDataError(`this phone stores photos at ${SHORT_SIDE} pixels, but the model takes ${sizes.join(" × ")}; convert it with a smaller --shape`);
  }
  const { crop, filter, stretch } = resize ?? { crop: 1, filter: "bilinear", stretch: false };
  const steps = sources.map((source, axis) => source / sizes[axis]);
  return steps.map((step, axis) => filterTaps(sources[axis], sizes[axis], crop * (stretch ? step : Math.min(...steps)), filter));
}

/** @param {number} value */
const toByte = (value) => Math.max(0, Math.min(255, Math.round(value)));

/** Crop and resize an image. @param {Pixels} image @param {ImageLayout} layout @param {Resizing} [resize] the model's (DATASET-017) */
export function imageSample({ width: sourceWidth, height: sourceHeight, data }, { channels, height, width, hasChannelsLast }, resize) {
  const [across, down] = imageTaps([sourceWidth, sourceHeight], [width, height], resize);
  const store = resize ? toByte : Math.fround;
  const sample = new Uint8Array(channels * height * width);
  const plane = new Uint8Array(sourceWidth * sourceHeight);
  const narrowed = new Float32Array(sourceHeight * width);
  for (let channel = 0; channel < channels; channel++) {
    for (let n = 0, at = 0; n < plane.length; n++, at += RGBA) {
      plane[n] = channels === 1 ? Math.round((299 * data[at] + 587 * data[at + 1] + 114 * data[at + 2]) / 1000) : data[at + channel];
    }
    for (let y = 0; y < sourceHeight; y++) {
      for (let x = 0; x < width; x++) narrowed[y * width + x] = store(weightedSum(plane, y * sourceWidth, 1, across[x]));
    }
    for (let y = 0; y < height; y++) {
      for (let x = 0; x < width; x++) {
        const index = hasChannelsLast ? (y * width + x) * channels + channel : (channel * height + y) * width + x;
        sample[index] = toByte(weightedSum(narrowed, x, width, down[y]));
      }
    }
  }
  return sample;
}

/** @param {ArrayLike<number>} values @param {number} offset @param {number} stride @param {{ first: number, weights: number[] }} taps */
function weightedSum(values, offset, stride, { first, weights }) {
  let sum = 0;
  for (let n = 0; n < weights.length; n++) sum += weights[n] * values[offset + (first + n) * stride];
  return sum;
}

/** Measure photos without preparing them. Return null if the model takes none. @param {ModelInput} model @param {{ label: string }[]} photos @returns {PreparedSize | null} */
export function measurePhotos(model, photos) {
  if ((model.kind ?? "image") !== "image") return null;
  return { count: (model.isAutoencoder ? photos : selectLabeled(model, photos, "photos").items).length, sampleBytes: sizeOf(model.shape), noun: "photos" };
}

/**
 * Prepare photos for a classifier or an autoencoder.
 * @param {ModelInput} model
 * @param {Photo[]} photos
 * @param {(photo: Photo) => Promise<Pixels>} decode
 * @returns {Promise<Folder>}
 */
export async function photoFolder(model, photos, decode) {
  const { kind, shape, classes, classCount, isAutoencoder } = model;
  const layout = imageLayout(shape);
  if (layout === null || (kind ?? "image") !== "image") throw new UnsuitableDataError("this phone offers photos, but the model does not take images");
  if (model.hasPixelRange) throw new UnsuitableDataError("this phone stores 8-bit photos, and cannot apply the model's pixel range; use `roost data import` on another device");
  if (classCount === 0 && !isAutoencoder) throw new UnsuitableDataError("this phone's photos can train only a classifier or an autoencoder");
  const { items, y } = isAutoencoder ? { items: photos, y: null } : selectLabeled(model, photos, "photos");
  checkSize(items.length, sizeOf(shape), "photos");
  const x = new SampleFile(shape);
  const imageRanges = [];
  for (const photo of items) {
    const sample = imageSample(await decode(photo), layout, model.resizing);
    imageRanges.push(valueRange(sample));
    x.add(sample);
  }
  return makeFolder(x, y, { kind: model.dataKind ?? "image", classes: y && classes }, { imageRanges, imageClasses: y ? items.map(({ label }) => label) : [] });
}
