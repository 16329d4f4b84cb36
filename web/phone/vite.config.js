import { defineConfig } from "vite";

import { licensesPlugin } from "../licenses.js";
import { guestBuildsPlugin } from "./tools/guest_builds.js";

const OTHERS = `Handwritten digits of the demo: "Optical Recognition of Handwritten Digits", E. Alpaydin and
C. Kaynak, UC Irvine repository, https://doi.org/10.24432/C50P49, CC BY 4.0
(https://creativecommons.org/licenses/by/4.0/): 160 of them, in the form that scikit-learn ships.

The browser build of mqtt holds parts of @jspm/core (Apache-2.0) and of regenerator-runtime (MIT,
Copyright (c) 2014-present, Facebook, Inc.).`;

// The bridge's policy allows no inline script, no inline style and no data: scripts.
export default defineConfig({
  base: "./",
  plugins: [guestBuildsPlugin(), licensesPlugin(["@bjorn3/browser_wasi_shim", "@huggingface/tokenizers", "@noble/hashes", "mqtt"], OTHERS)],
  build: {
    outDir: "../../ios-bridge/src/roost/ios_bridge/page",
    emptyOutDir: true,
    target: "ios15.4",
    assetsInlineLimit: 0,
    modulePreload: { polyfill: false },
    chunkSizeWarningLimit: 700,
    reportCompressedSize: false,
  },
});
