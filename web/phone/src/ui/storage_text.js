// Text about how long the browser stores the phone's data. Pure functions, with no DOM access.

/**
 * Explain how long stored data lasts. Safari deletes a site's data after seven days of Safari use without interaction
 * with the site, even if it granted persistence. Home Screen apps are exempt.
 * @param {"agreed" | "refused" | "absent"} persistence the result of the persistence request
 * @param {{ isInstalled: boolean, isPaired: boolean, device: string }} now
 */
export function storageText(persistence, { isInstalled, isPaired, device }) {
  if (!isPaired) return "";
  const isAgreed = persistence === "agreed";
  if (isInstalled || device === "phone") {
    const until = isAgreed ? "until you leave" : `as long as the ${device} has free space`;
    return `Your data and enrollment are stored here ${until}.`;
  }
  const eviction = isAgreed ? "It will not delete them" : "It may also delete them";
  return `Safari deletes your data and enrollment after 7 days of Safari use without a tap on this page. ${eviction} when the ${device} is low on storage.`;
}

/**
 * Explain how to add the page to the Home Screen, where an already used invitation does not work.
 * @param {{ isInstalled: boolean, isPaired: boolean, isOldIos: boolean }} now
 */
export function homeText({ isInstalled, isPaired, isOldIos }) {
  if (isInstalled) return "";
  const screen = isOldIos ? " Keeping the screen on there requires iOS 18.4 or newer." : "";
  const steps = isPaired
    ? "To switch, export your data, open the link of another invitation, tap Share › Add to Home Screen, tap Start there, and import your data."
    : "Tap Share › Add to Home Screen now, then tap Start there.";
  return `For long-term use, open Roost from the Home Screen, where its data does not expire. ${steps}${screen}`;
}
