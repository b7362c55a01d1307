// The event stream. It uses fetch because EventSource cannot send a token.

let token = sessionStorage.getItem("noria-token") || "";

/** setToken sets the token of all requests, "" for none. */
export function setToken(t) {
  token = t;
  if (t) sessionStorage.setItem("noria-token", t); else sessionStorage.removeItem("noria-token");
}

/** hasToken reports whether a token is set. */
export function hasToken() { return token !== ""; }

/** admits reports whether t is an admin token. It throws if that cannot be checked. */
export async function admits(t) {
  const res = await fetch("console/state", { headers: { Authorization: "Bearer " + t }, cache: "no-store" });
  if (res.status === 401) return false;
  const body = await res.json().catch(() => ({}));
  if (!res.ok) throw new Error(body.detail || `the node returned ${res.status}`);
  return body.admin === true;
}

function headers(more) { return token ? { ...more, Authorization: "Bearer " + token } : { ...more }; }

const longestAnswer = 30_000;

/**
 * ask posts data and returns the response. It throws an error with the node's message.
 * @param {string} path relative to the page
 * @param {object} data
 */
export function ask(path, data) { return send(path, { method: "POST", headers: headers({ "Content-Type": "application/json" }), body: JSON.stringify(data) }); }

/**
 * get returns the response to a query. It throws an error with the node's message.
 * @param {string} path relative to the page
 * @param {Record<string, string | number | string[] | null | undefined>} [query] empty values are left out
 */
export function get(path, query = {}) {
  const text = queryOf(query);
  return send(text ? `${path}?${text}` : path, { headers: headers() });
}

/** getFile is get for a response that is a file. It returns a Blob. */
export function getFile(path, query) { return send(`${path}?${queryOf(query)}`, { headers: headers() }, true); }

/** queryOf returns the values that are not empty as the query of a URL. */
export function queryOf(values) {
  return new URLSearchParams(Object.entries(values).flatMap(([name, v]) => [v].flat().filter(Boolean).map((one) => [name, one]))).toString();
}

/** send returns the response's JSON. Errors carry the HTTP status, if any. */
async function send(path, options, isFile) {
  const res = await fetch(path, { ...options, cache: "no-store", signal: AbortSignal.timeout(longestAnswer) }).catch(() => { throw new Error("the node did not respond"); });
  if (res.ok && isFile) return res.blob();
  const body = await res.json().catch(() => null);
  if (!res.ok || !body) throw Object.assign(new Error(body?.detail || `the node returned ${res.status}${res.ok ? " without JSON" : ""}`), { status: res.status });
  return body;
}

const quiet = 25_000; // more than two heartbeats
const longest = 5_000;

/**
 * Stream calls on[event](data) for each event of path, on.refused() when the node does not know the token, and on.down(why, wait)
 * when there is no stream; it tries again forever.
 */
export class Stream {
  constructor(path, on) { this.path = path; this.on = on; this.tries = 0; this.run(); }

  /** again reopens the stream, such as after a token change. */
  again() { this.anew = true; this.abort?.abort(); }

  async run() {
    for (;;) {
      let why = "the node closed the stream";
      try { await this.read(); } catch (e) { why = e.name === "AbortError" ? "the node stopped responding" : e.message; }
      if (this.anew) { this.anew = false; continue; } // nothing is wrong
      const wait = Math.min(longest, 400 * 2 ** this.tries++);
      this.on.down(why, wait);
      await new Promise((done) => setTimeout(done, wait));
    }
  }

  async read() {
    this.abort = new AbortController();
    const res = await fetch(this.path, { headers: headers(), cache: "no-store", signal: this.abort.signal });
    if (!res.ok) {
      if (res.status === 401 && token) this.on.refused(); // it was good once
      const body = await res.json().catch(() => ({}));
      throw new Error(body.detail || `the node returned ${res.status}`);
    }
    const reader = res.body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (;;) {
      const alarm = setTimeout(() => this.abort.abort(), quiet);
      const { value, done } = await reader.read();
      clearTimeout(alarm);
      if (done || this.anew) return;
      this.tries = 0;
      const parts = (rest + value).split("\n\n");
      rest = parts.pop();
      for (const part of parts) this.take(part);
    }
  }

  take(part) {
    let name = "message", data = "";
    for (const line of part.split("\n")) {
      if (line.startsWith("event: ")) name = line.slice(7);
      else if (line.startsWith("data: ")) data += line.slice(6);
    }
    this.on[name]?.(JSON.parse(data));
  }
}
