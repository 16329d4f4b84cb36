// Checks the built page, including its bundled dependencies, against the features of iOS 15.4 (PHONE-066).
import assert from "node:assert/strict";
import { readFileSync, readdirSync } from "node:fs";
import { test } from "node:test";

import { mayUseSimd } from "../src/guest/memory_growth.js";
import { checkModule, checkScript, checkStyles } from "../tools/compatibility.js";
import { readBuild } from "../tools/guest_builds.js";

const ASSETS = new URL("../../../ios-bridge/src/roost/ios_bridge/page/assets/", import.meta.url);
/** The reported features that cause no failure, with the reason. */
const HARMLESS = {
  "navigator.connection": "optional: sensors.js",
  "navigator.deviceMemory": "optional",
  "navigator.getBattery": "optional: sensors.js",
  "navigator.wakeLock": "optional: wake_lock.js",
  cursor: "cosmetic",
  resize: "cosmetic",
  "text-wrap": "cosmetic",
};

function findProblems(suffix, check) {
  const names = readdirSync(ASSETS).filter((name) => name.endsWith(suffix));
  assert.notEqual(names.length, 0);
  return [...new Set(names.flatMap((name) => check(readFileSync(new URL(name, ASSETS), "utf8"))))].filter((feature) => !(feature in HARMLESS));
}

test("the scripts use no newer feature", () => assert.deepEqual(findProblems(".js", checkScript), []));

test("the styles use no newer feature", () => assert.deepEqual(findProblems(".css", checkStyles), []));

test("the scalar builds use no newer feature, unlike the SIMD builds", async () => {
  for (const guest of ["trainer", "masks"]) {
    const [scalar, simd] = [readBuild("scalar")[guest], readBuild("simd")[guest]];
    await checkModule(scalar);
    await assert.rejects(checkModule(simd));
    assert.deepEqual([scalar, simd].map(mayUseSimd), [false, true]);
  }
});

test("the checks report newer features", () => {
  for (const source of ["AbortSignal.timeout(1)", "if (a) new OffscreenCanvas(1, 1)", "a.toSorted()", "a.requestSubmit()", "/(?<=a)b/", "Object.groupBy(a, b)", "crypto.subtle.generateKey(`X25519`)"]) {
    assert.notDeepEqual(checkScript(source), [], source);
  }
  for (const source of ["a{color:color-mix(in srgb,red,blue)}", "@container (min-width:1px){}", "a:user-invalid{}", "a{container-type:size}"]) {
    assert.notDeepEqual(checkStyles(source), [], source);
  }
});
