import { defineConfig } from "vite";

import page from "../phone/vite.config.js";

// The Worker and the guests are inlined, so that the package works with any bundler, or with none.
export default defineConfig({
  plugins: page.plugins,
  build: {
    target: page.build.target,
    lib: { entry: "../phone/src/index.js", formats: ["es"], fileName: "index" },
    reportCompressedSize: false,
  },
});
