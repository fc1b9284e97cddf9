// This module calls the REST API. The token is kept in sessionStorage, which belongs to one tab and
// is never sent automatically, so other sites cannot make requests with it.

const tokenKey = "forebay.token";
const defaultTimeoutMs = 60_000;

export const token = {
  get: () => sessionStorage.getItem(tokenKey),
  set: (value) => sessionStorage.setItem(tokenKey, value),
  clear: () => sessionStorage.removeItem(tokenKey),
};

// An APIError is a failed request. Its status is 0 if there was no response.
export class APIError extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }

  // temporary reports whether the same request may succeed later.
  get temporary() {
    return this.status === 0 || this.status === 429 || this.status >= 500;
  }
}

let clockOffsetMs = 0;

// now returns the time by the gateway's clock, so that ages are right on a machine whose clock is
// wrong.
export function now() {
  return Date.now() + clockOffsetMs;
}

// request calls an operation, and returns its JSON result, if any. It throws an APIError, or the
// reason of the signal if that is aborted.
export async function request(method, path, { query = {}, body, signal, timeoutMs = defaultTimeoutMs } = {}) {
  const url = new URL(`../api/v1${path}`, location.href);
  url.search = queryOf(query);
  const headers = { Authorization: `Bearer ${token.get()}` };
  if (body) headers["Content-Type"] = "application/json";
  const timeout = AbortSignal.timeout(timeoutMs);
  let response, text;
  try {
    response = await fetch(url, {
      method,
      headers,
      body: body && JSON.stringify(body),
      cache: "no-store",
      signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
    });
    text = await response.text();
  } catch {
    signal?.throwIfAborted();
    throw new APIError(0, timeout.aborted ? "The cluster did not respond in time." : "The gateway cannot be reached.");
  }
  const offsetMs = Date.parse(response.headers.get("Date")) - Date.now();
  clockOffsetMs = Math.abs(offsetMs) > 5000 ? offsetMs : 0; // The header is only accurate to a second.
  const result = /json/.test(response.headers.get("Content-Type")) ? JSON.parse(text) : undefined;
  if (!response.ok) {
    const details = [result?.detail, ...(result?.errors ?? []).map((e) => e.message)].filter(Boolean);
    throw new APIError(response.status, details.join(": ") || `The gateway responded with status ${response.status}.`);
  }
  return result;
}

// optional returns the result of a request, or null if it fails temporarily.
export async function optional(pending) {
  try {
    return await pending;
  } catch (error) {
    if (error.temporary) return null;
    throw error;
  }
}

// queryOf encodes the parameters that have a value.
export function queryOf(parameters) {
  return String(new URLSearchParams(Object.entries(parameters).filter(([, value]) => value != null && value !== "")));
}
