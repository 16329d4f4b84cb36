// Addresses: all that the page shows has one, such as #/devices/attic or #/search?q=attic.

/** The first part of the addresses of each kind of thing that the service knows. */
export const PLACES = /** @type {Record<string, string>} */ ({
  proplet: "devices", experiment: "experiments", model: "models", round: "rounds", task: "tasks", schedule: "schedules",
});

/** @param {...(string | number)} parts */
export const address = (...parts) => `#/${parts.map((each) => encodeURIComponent(each).replaceAll("%3A", ":")).join("/")}`;

/** @param {string} text */
function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text; // somebody typed a percent sign
  }
}

/** @param {string} hash */
export function routeOf(hash) {
  const [path, ...query] = hash.replace(/^#\/?/, "").split("?");
  const [place = "", ...ids] = path.split("/").filter(Boolean).map(decoded);
  return { path, place, ids, query: new URLSearchParams(query.join("?")) };
}

/** @param {string} to an address */
export function go(to) {
  location.assign(to);
  dispatchEvent(new Event("hashchange")); // the browser's own comes later than the next key
}

/** Change a part of the address's query; the way back does not grow by it. @param {Record<string, string>} change */
export function narrow(change) {
  const { path, query } = routeOf(location.hash);
  for (const [name, value] of Object.entries(change)) {
    if (value === "") query.delete(name);
    else query.set(name, value);
  }
  const said = query.toString();
  history.replaceState(null, "", `#/${path}${said && `?${said}`}`);
  dispatchEvent(new Event("hashchange"));
}
