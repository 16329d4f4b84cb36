// Runs before the page's scripts. It holds a round in the phase that sessionStorage names, and closes databases.
(() => {
  /** Let a page or a Worker lose its IndexedDB connections, as in a backgrounded Safari. */
  function trackDatabases() {
    const [databases, { transaction }] = [new Set(), IDBDatabase.prototype];
    IDBDatabase.prototype.transaction = function (...args) {
      databases.add(this);
      return transaction.apply(this, args);
    };
    self.closeDatabases = () => databases.forEach((database) => database.close());
    self.addEventListener("message", (event) => {
      if (event.data !== "close databases") return;
      event.stopImmediatePropagation();
      self.closeDatabases();
    });
  }
  trackDatabases();
  window.Blob = new Proxy(Blob, {
    construct: (Plain, [parts, options]) => new Plain(options?.type?.includes("javascript") ? [`(${trackDatabases})();`, ...parts] : parts, options),
  });

  const [workers, waiting] = [[], []];
  const faults = (window.faults = {
    heldIn: null,
    failedTransfers: 0,
    closeDatabases() {
      closeDatabases();
      for (const worker of workers) worker.postMessage("close databases");
    },
    /** Continue until the given phase. */
    advance(phase) {
      [sessionStorage.phase, faults.heldIn, faults.failedTransfers] = [phase, null, 0];
      for (const resume of waiting.splice(0)) resume();
    },
  });
  function pass(phase, resume) {
    if (sessionStorage.phase !== phase) return resume();
    faults.heldIn = phase;
    waiting.push(resume);
  }

  window.Worker = class extends Worker {
    runs = [];
    constructor(...args) {
      super(...args);
      workers.push(this);
      this.addEventListener("message", (event) => {
        if (event.data.error) faults.failedTransfers++;
        if (!event.data.end || this.runs.length === 0) return;
        event.stopImmediatePropagation();
        pass(this.runs.shift(), () => this.onmessage(event));
      });
    }
    postMessage(message, ...options) {
      const send = () => super.postMessage(message, ...options);
      if (message.env?.ROUND_ID && this.hasModel) this.runs = ["training", "masking"];
      if (message.load?.name !== "model") return send();
      this.hasModel = true;
      pass("download", send);
    }
  };

  const { fetch } = window;
  window.fetch = async (url, options) => {
    if (options?.method !== "PUT") return fetch(url, options);
    await new Promise((resume) => pass("upload", resume));
    const response = await fetch(url, options).catch((error) => {
      faults.failedTransfers++;
      throw error;
    });
    await new Promise((resume) => pass("report", resume));
    return response;
  };

  // A committee member's answer is lost, with everything that follows it on the connection.
  const { send } = WebSocket.prototype;
  WebSocket.prototype.send = function (bytes) {
    const field = { agreement: '"agreed":{', unmasking: '"opened":{' }[sessionStorage.phase];
    if (field && new TextDecoder().decode(bytes).includes(field)) [this.isSilent, faults.heldIn] = [true, sessionStorage.phase];
    if (!this.isSilent) send.call(this, bytes);
  };
})();
