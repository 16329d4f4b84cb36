// Errors from bridge requests and task execution.

/** The bridge is unreachable or busy; the request can be retried. */
export class BridgeUnavailableError extends Error {}

/** The bridge rejected the request, or does not have the requested file. */
export class RequestRejectedError extends Error {
  /** @param {string} name the reason code @param {string} reason */
  constructor(name, reason) {
    super(reason);
    this.refusal = name;
  }
}

/** A task cannot run, or its output cannot be submitted; `reason` is the failure's reason code. */
export class TaskError extends Error {
  /** @param {string} reason @param {string} message @param {string} [code] the message's code */
  constructor(reason, message, code) {
    super(message);
    this.code = code;
    this.reason = reason;
  }
}

/** The output exceeds the bridge's size limit, so retrying cannot help. */
export class OutputTooLargeError extends RequestRejectedError {}

/** The browser is too old, lacks a feature or computes wrong results. */
export class UnsupportedBrowserError extends Error {}
