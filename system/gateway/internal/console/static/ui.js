// This module has the components that the pages share.

import { queryOf } from "./api.js";
import { h, name } from "./dom.js";
import { count, percent } from "./format.js";

const circle = "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18z";
const icons = {
  overview: "M4 4h7v9H4zM15 4h5v5h-5zM15 13h5v7h-5zM4 17h7v3H4z",
  directory: "M3 7a2 2 0 0 1 2-2h4l2 2.5h8a2 2 0 0 1 2 2V17a2 2 0 0 1-2 2H5a2 2 0 0 1-2-2z",
  file: "M7 3h7l5 5v11a2 2 0 0 1-2 2H7a2 2 0 0 1-2-2V5a2 2 0 0 1 2-2zM14 3v5h5",
  symlink: "M5 19v-5a5 5 0 0 1 5-5h9M15 5l4 4-4 4",
  workers: "M4 4h16v6H4zM4 14h16v6H4zM8 7h.01M8 17h.01",
  masters: "M9 3h6v6H9zM3 15h6v6H3zM15 15h6v6h-6zM10 9l-4 6M14 9l4 6M9 18h6",
  mounts: "M4 6c0-4 16-4 16 0s-16 4-16 0v12c0 4 16 4 16 0V6M4 12c0 4 16 4 16 0",
  jobs: `${circle}M10 8.5l5.5 3.5-5.5 3.5z`,
  policies: "M11 6h9M11 12h9M11 18h9M4 6l1.5 1.5L8 4.5M4 12l1.5 1.5L8 10.5M5 18h2",
  doctor: "M3 12h4l3-7 4 14 3-7h4",
  shares: "M12 4a8 8 0 1 0 0 16 8 8 0 0 0 0-16v8l6 5M12 12H4",
  advice: "M4 4v16h16M8 16c2-6 5-8 12-8",
  configuration: "M4 7h9M17 7h3M4 17h3M11 17h9M13 5h4v4h-4zM7 15h4v4H7z",
  good: `${circle}M8 12.5l3 3 5-6`,
  warn: "M12 4l9.5 16h-19zM12 10v4M12 17h.01",
  bad: `${circle}M12 7.5v5.5M12 16.5h.01`,
  lock: "M5 11h14v9H5zM8 11V8a4 4 0 0 1 8 0v3",
  load: "M13 3L5 13.5h6L10.5 21 19 10.5h-6z",
  pin: "M8 4h8M9.5 4v6L6 15h12l-3.5-5V4M12 15v6",
  free: `${circle}M8 12h8`,
  refresh: "M20 12a8 8 0 1 1-2.5-5.8L20 9M20 4v5h-5",
  theme: `${circle}M12 3v18M12 8l6-2M12 13l8.5-3M12 18l8.5-3`,
  exit: "M10 4H5v16h5M15 8l4 4-4 4M9 12h10",
  close: "M6 6l12 12M18 6L6 18",
};

export function icon(kind) {
  return h("svg.icon", { viewBox: "0 0 24 24", "aria-hidden": "true" }, h("path", { d: icons[kind] ?? icons.file }));
}

// href returns the address of a page. Parameters are in a query string within the fragment, because
// that can hold any name.
export function href(page, parameters = {}) {
  const query = queryOf(parameters).replaceAll("%2F", "/");
  return `#/${page}${query && "?"}${query}`;
}

export function pathLink(path) {
  return h("a.clip", { href: href("files", { path }), title: path }, name(path));
}

// button returns a button. A disabled one stays focusable, so that the keyboard does not lose its
// place.
export function button(label, onclick, { icon: kind, disabled, ...attributes } = {}) {
  return h("button.button",
    { type: "button", onclick: disabled ? null : onclick, "aria-disabled": disabled && "true", ...attributes },
    kind && icon(kind), label);
}

// badge returns a label whose tone is "good", "warn", "bad", "info" or "plain".
export function badge(text, tone = "plain") {
  return h(`span.badge.${tone}`, text);
}

export function card(title, aside, ...content) {
  return h("section.card", { key: title }, h("header", h("h2", title), aside), content);
}

// stats returns a row of figures, each given as [label, value, ...notes].
export function stats(...figures) {
  return h("div.stats", { key: "stats" }, figures.map(([label, value, ...notes]) =>
    h("div.stat", h("div.label", label), h("div.value", value), h("div.note", notes))));
}

export function bar(fraction, tone = "info") {
  const width = 100 * Math.min(1, fraction || 0);
  return h(`span.bar.${tone}`, { "aria-hidden": "true" }, h("span", { style: `width:${width.toFixed(1)}%` }));
}

// meter returns a bar with its value as text.
export function meter(fraction, tone, text = percent(fraction)) {
  return h("span.meter", bar(fraction, tone), h("span", text));
}

// facts returns a list of [term, value] pairs. It skips pairs that are false.
export function facts(...pairs) {
  return h("dl.facts", pairs.filter(Boolean).map(([term, value]) => h("div", h("dt", term), h("dd", value))));
}

// table returns a table. A column is [heading, function from a row to its cell, classes].
export function table(label, rows, keyOf, columns) {
  const shown = columns.filter(Boolean);
  return h("div.scroll", { key: label, role: "group", "aria-label": label, tabindex: 0 },
    h("table", { "aria-label": label },
      h("thead", h("tr", shown.map(([heading, , classes]) => h("th", { scope: "col", class: classes }, heading)))),
      h("tbody", rows.map((row) =>
        h("tr", { key: keyOf(row) }, shown.map(([, cell, classes]) => h("td", { class: classes }, cell(row))))))));
}

const pageRows = 50;

// pagedTable is like table, for rows that are all loaded but may be too many to show at once.
export function pagedTable(view, label, rows, keyOf, columns) {
  const last = Math.max(0, Math.ceil(rows.length / pageRows) - 1);
  const page = Math.min(view.state[label] ?? 0, last);
  const [from, to] = [page * pageRows, Math.min(rows.length, (page + 1) * pageRows)];
  return [
    table(label, rows.slice(from, to), keyOf, columns),
    last > 0 && h("footer", h("span", `${count(from + 1)} to ${count(to)} of ${count(rows.length)}`),
      button("Previous", () => view.set({ [label]: page - 1 }), { disabled: page === 0 }),
      button("Next", () => view.set({ [label]: page + 1 }), { disabled: page === last })),
  ];
}

// filter returns an input whose text is kept in view.state.filter, for matches.
export function filter(view, label) {
  return h("input", {
    type: "search", placeholder: label, "aria-label": label, spellcheck: "false", value: view.state.filter,
    oninput: (event) => view.set({ filter: event.target.value }),
  });
}

export function matches(view, ...texts) {
  return texts.join(" ").toLowerCase().includes((view.state.filter ?? "").trim().toLowerCase());
}

// empty returns the message that takes the place of missing content.
export function empty(kind, title, ...text) {
  return h(`div.empty.${kind}-state`, { key: "empty" }, icon(kind), h("strong", title), h("p", text));
}

// notice returns a message whose tone is "good", "warn" or "bad".
export function notice(tone, title, ...content) {
  return h(`div.notice.${tone}`, { key: `notice ${title}` }, icon(tone), h("div", h("strong", title), content));
}

// message returns text from the cluster, with the commands that it quotes set as code.
export function message(text) {
  return text.split(/`(forebay [^`]+)`/).map((part, i) => (i % 2 ? h("code", part) : part));
}

const maxToasts = 4;
const toastMs = 8000;

// toast announces the outcome of an action, and returns the element. A failure stays until it is
// dismissed.
export function toast(tone, ...content) {
  const all = document.getElementById("toasts");
  const element = h(`div.toast.${tone}`, icon(tone), h("div", content),
    button("", () => element.remove(), { icon: "close", class: "quiet", "aria-label": "Dismiss" }));
  all.append(element);
  if (all.children.length > maxToasts) all.firstChild.remove();
  if (tone !== "bad") setTimeout(() => element.remove(), toastMs);
  return element;
}

// confirm asks a question in a modal dialog, and resolves to whether the user chose the action.
export function confirm(title, text, action, refusal = "Cancel") {
  const dialog = h("dialog", { "aria-label": title }, h("h2", title), h("p", text),
    h("div.actions",
      button(refusal, () => dialog.close(), { autofocus: true }),
      button(action, () => dialog.close("yes"), { class: "primary" })));
  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.onclose = () => {
      dialog.remove();
      resolve(dialog.returnValue === "yes");
    };
  });
}
