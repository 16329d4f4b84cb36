// Asks the service.

const ROOT = "api/v1/";
const AWAY = "Roost does not answer. Is it running? `roost up` starts it, and this page goes on by itself.";

/** What was refused, in the service's own words. */
export class Refused extends Error {
  /** @param {number} status of HTTP; 0: nobody answered @param {string} detail */
  constructor(status, detail) {
    super(detail);
    this.status = status;
  }
}

/** Seconds that the service's clock is ahead of this one's; where both are the same machine, none. */
let ahead = 0;

/** Now, in Unix seconds of the service. */
export const now = () => Date.now() / 1000 + ahead;

/** @param {string} path @param {RequestInit} [options] @returns {Promise<Response>} */
async function fetched(path, options) {
  const reply = await fetch(ROOT + path, options).catch(() => {
    throw new Refused(0, AWAY);
  });
  const told = Date.parse(reply.headers.get("date") ?? "") / 1000 - Date.now() / 1000;
  if (Math.abs(told) > 3) ahead = told;
  if (reply.ok) return reply;
  const isJson = /json/.test(reply.headers.get("content-type") ?? "");
  throw new Refused(reply.status, isJson ? (await reply.json()).detail : `${reply.status} ${reply.statusText}`);
}

/** @param {string} path @returns {Promise<string>} JSON */
export const read = async (path) => (await fetched(path)).text();

/** @param {string} path @param {object} body @param {string} method */
function send(path, body, method) {
  const isFile = body instanceof Blob;
  // What the service does not know it shall refuse: ignored, a wish for privacy would be a lie.
  const headers = { "content-type": isFile ? "application/octet-stream" : "application/json", prefer: "handling=strict" };
  return fetched(path, { method, headers, body: isFile ? body : JSON.stringify(body) });
}

/** @param {string} path @param {object} [body] fields, or a file @param {string} [method] @returns {Promise<any>} */
export const order = async (path, body = {}, method = "POST") => JSON.parse(await (await send(path, body, method)).text() || "null");

/** @param {string} path @param {object} body @returns {Promise<Blob>} a file */
export const orderFile = async (path, body) => (await send(path, body, "POST")).blob();

/** Save a file of the service, or throw why there is none. @param {string} path @param {string} name unless the service has one */
export async function download(path, name) {
  const reply = await fetched(path);
  const link = document.createElement("a");
  link.download = /filename="([^"]+)"/.exec(reply.headers.get("content-disposition") ?? "")?.[1] ?? name;
  link.href = URL.createObjectURL(await reply.blob());
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}

/** A part of an address. @param {string} id */
export const part = (id) => encodeURIComponent(id);
