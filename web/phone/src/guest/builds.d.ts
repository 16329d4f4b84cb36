// The module that tools/guest_builds.js generates.
declare module "virtual:guest-builds" {
  type ByGuest = { trainer: string; masks: string };
  /** The digest that the self-test must give. */
  export const answer: string;
  /** The digests of the SIMD builds, which tasks name. */
  export const digests: ByGuest;
  /** The purposes of the release, with the digests of its guests. */
  export const purposes: import("../types.js").Purpose[];
  export const urls: { simd: ByGuest; scalar: ByGuest };
}
