// Text about requests for the owner's consent. Pure functions, with no DOM access.

import { DIGEST_SCHEME } from "../phone/consents.js";

/** @import { Consent, Invitation } from "../../../client/index.js" */
/** @import { ConsentEntry, Purpose } from "../types.js" */

const SHORT_DIGEST_CHARS = 12;

/** @param {Invitation | null} invitation */
export const organizerOf = (invitation) => invitation?.organizer ?? "The person who invited you";

/**
 * Describe a request to the phone's owner.
 * @param {ConsentEntry} entry
 * @param {Purpose | undefined} purpose undefined if the subject is a program
 * @param {Invitation | null} invitation
 * @returns {Consent}
 */
export function describeConsent({ subject, state, label }, purpose, invitation) {
  const organizer = organizerOf(invitation);
  const description = label ? ` The sender calls it “${label}”.` : "";
  if (purpose !== undefined) {
    return { subject, state, title: purpose.title, text: `${organizer} asks to use your samples for ${purpose.title}. Roost’s own code would send ${purpose.leaves}. This can reveal single samples.${description}` };
  }
  const title = `program ${subject.slice(DIGEST_SCHEME.length, DIGEST_SCHEME.length + SHORT_DIGEST_CHARS)}`;
  return { subject, state, title, text: `${organizer} asks to run ${title} on your samples. This is not Roost’s own code, so it could send your samples themselves.${description}` };
}
