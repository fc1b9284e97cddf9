// This module keeps one page up to date.

import { APIError, optional, request } from "./api.js";
import { h, patch } from "./dom.js";
import { clock } from "./format.js";
import { button, empty, message, notice } from "./ui.js";

const optionalTimeoutMs = 5000;
const slowMs = 6000;
const maxRetryMs = 8000;

// A View is one visit to a page. It loads the page's data, reloads it at the page's interval while
// the tab is visible, and retries temporary failures. Meanwhile it keeps showing the last data, and
// says how old that is.
//
// A page is an object with these properties:
//
//   title, summary, icon  describe the page
//   superuser             is set if only the superuser may load it
//   load(view)            resolves to the data
//   render(data, view)    returns the elements for the data
//   intervalMs            is the pause between loads, or a function from the data to it; 0 means once
//   slow                  optionally explains why the first load can take long
//   navigation(view)      optionally returns the links or controls to show while there is no data
export class View {
  state = {}; // what the user has selected or typed, for the page's own use
  loading = false;

  #page;
  #element;
  #onUnauthenticated;
  #closed = new AbortController();
  #attempt = null; // aborts the running load
  #timer = 0;
  #data;
  #loadedAt = 0;
  #error = null;
  #failures = 0;
  #slow = false;

  constructor(page, element, { parameters, user, onUnauthenticated }) {
    this.#page = page;
    this.#element = element;
    this.#onUnauthenticated = onUnauthenticated;
    this.parameters = parameters;
    this.user = user;
    this.signal = this.#closed.signal;
    document.addEventListener("visibilitychange", () => {
      if (!document.hidden && !this.loading && this.#pauseMs() > 0) this.refresh();
    }, { signal: this.signal });
  }

  // get calls an operation of the API. The request is aborted if the view is closed or refreshed.
  get(path, query, options) {
    return this.getter()(path, query, options);
  }

  // getIfAvailable is like get, but resolves to null if the operation is slow or fails temporarily.
  // Pages use it for the parts that need a leader, so that they show the rest during an election.
  getIfAvailable(path) {
    return optional(this.get(path, {}, { timeoutMs: optionalTimeoutMs }));
  }

  // getter returns a function like get for work that outlasts the current load. All of its calls
  // are aborted once the view is closed or refreshed.
  getter() {
    const signal = AbortSignal.any([this.signal, this.#attempt.signal]);
    return (path, query, options) => request("GET", path, { query, signal, ...options });
  }

  // set changes the state, and renders the page again.
  set(changes) {
    Object.assign(this.state, changes);
    this.draw();
  }

  // refresh loads the data now, in place of a running or scheduled load.
  async refresh() {
    if (this.signal.aborted) return;
    clearTimeout(this.#timer);
    this.#attempt?.abort();
    const attempt = (this.#attempt = new AbortController());
    const outdated = () => attempt.signal.aborted || this.signal.aborted;
    this.#timer = setTimeout(() => {
      this.#slow = true;
      this.draw();
    }, slowMs);
    this.loading = true;
    this.draw();
    try {
      const data = await this.#page.load(this);
      if (outdated()) return;
      [this.#data, this.#loadedAt, this.#error, this.#failures] = [data, Date.now(), null, 0];
    } catch (error) {
      if (outdated()) return;
      if (error.status === 401) return this.#onUnauthenticated();
      if (!(error instanceof APIError)) console.error(error);
      if (!error.temporary) this.#data = undefined;
      this.#error = error;
      this.#failures++;
    }
    clearTimeout(this.#timer);
    this.loading = this.#slow = false;
    if (this.#pauseMs() > 0) {
      this.#timer = setTimeout(() => document.hidden || this.refresh(), this.#pauseMs());
    }
    this.draw();
  }

  // reload is like refresh, but discards the current data because it no longer applies.
  reload() {
    [this.#data, this.#error, this.#failures] = [undefined, null, 0];
    this.refresh();
  }

  // close stops all of the view's requests and timers.
  close() {
    this.#closed.abort();
    clearTimeout(this.#timer);
  }

  draw() {
    if (this.signal.aborted) return;
    const loaded = this.#data !== undefined;
    const hadFocus = this.#element.contains(document.activeElement);
    this.#element.setAttribute("aria-busy", !loaded && !this.#error);
    patch(this.#element,
      h("div.status", { key: "status", role: "status" }, loaded && this.#staleness()),
      loaded ? this.#page.render(this.#data, this) : [this.#page.navigation?.(this), this.#placeholder()]);
    if (hadFocus && document.activeElement === document.body) {
      this.#element.focus({ preventScroll: true }); // The focused element is gone.
    }
  }

  #pauseMs() {
    if (this.#error) return this.#error.temporary ? Math.min(500 * 2 ** this.#failures, maxRetryMs) : 0;
    const interval = this.#page.intervalMs;
    return typeof interval === "function" ? interval(this.#data) : interval;
  }

  #staleness() {
    const age = `This page shows the state at ${clock(this.#loadedAt)}.`;
    if (this.#error) return notice("warn", "Reconnecting", h("p", age, " ", message(this.#error.message)));
    return this.#slow && notice("warn", "Waiting for the cluster", h("p", age));
  }

  #placeholder() {
    const error = this.#error;
    if (!error) {
      const slow = this.#page.slow ?? "The cluster is slow to respond. It may be electing a leader.";
      return h("div.loading", { key: "loading", role: "status" },
        h("span.spinner"), h("strong", "Loading"), this.#slow && h("p", slow));
    }
    const title = error.temporary
      ? "The cluster is unavailable"
      : { 403: "Permission denied", 404: "Not found" }[error.status] ?? "This page cannot be loaded";
    return h("div.card.failure", { key: "failure", role: "alert" },
      empty(error.status === 403 ? "lock" : "bad", title, message(error.message)),
      error.temporary && h("p", "The console keeps trying."),
      button("Try again", () => this.refresh(), { icon: "refresh" }));
  }
}
