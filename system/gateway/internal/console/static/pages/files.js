import { optional, request } from "../api.js";
import { h, name } from "../dom.js";
import { bytes, count, dateTime, none, percent, plural } from "../format.js";
import {
  badge, bar, button, card, confirm, empty, facts, href, icon, message, meter, pagedTable, stats, table, toast,
} from "../ui.js";

const pageEntries = 100;
const maxRememberedPages = 1000;
const jobPollMs = 700;
const heartbeatMs = 2000; // Workers report changes of their blocks within about this time.

const persistence = {
  PERSISTED: ["Persisted", "good"],
  TO_BE_PERSISTED: ["Waiting to persist", "warn"],
  NOT_PERSISTED: ["Only in the cache", "warn"],
};

const protection = {
  versions: ["Object versions", "good"],
  copies: ["Copies", "good"],
  none: ["Only detects changes", "warn"],
};

// previousPages maps the address of a page of entries to that of the page before it, because the API
// only lists forward.
const previousPages = new Map();

const pathOf = (view) => view.parameters.get("path") || "/";
const isDirectory = (entry) => entry.type === "directory";

export default {
  title: "Files",
  summary: "Browse the namespace, and choose what is cached.",
  icon: "directory",
  slow: "The first listing of a large directory reads it from the under store, which can take minutes.",
  // A listing can make the leader sync with the under store, so an idle tab must not repeat it.
  intervalMs: (data) => (data?.blocks ? 5000 : 0),
  navigation: (view) => h("div.toolbar", { key: "toolbar" }, breadcrumbs(pathOf(view))),

  async load(view) {
    const path = pathOf(view);
    const entry = await view.get("/status", { path, locations: true });
    if (!isDirectory(entry)) {
      return { entry, blocks: entry.type === "file" && entry.completed ? await view.get("/blocks", { path }) : null };
    }
    const from = view.parameters.get("from");
    const after = from ? justBefore(from) : view.parameters.get("after");
    const page = await view.get("/entries", { path, after, limit: pageEntries, locations: true, skipUnmappable: true });
    summarize(view, [entry, ...page.items.filter(isDirectory)]);
    const virtual = entry.inSnapshot || entry.name === ".snapshot";
    return { entry, page, snapshots: virtual ? null : await view.get("/snapshots", { path }) };
  },

  render({ entry, page, blocks, snapshots }, view) {
    return [
      h("div.toolbar", { key: "toolbar" }, breadcrumbs(entry.path),
        h("div.actions", entry.inSnapshot && badge("Read-only snapshot", "info"), actions(view, entry, false),
          button("", () => view.refresh(), { icon: "refresh", "aria-label": "Refresh", title: "Refresh" }))),
      page ? directory(view, entry, page, snapshots) : file(view, entry, blocks),
    ];
  },
};

// justBefore returns a cursor after which a listing begins with the given name.
function justBefore(text) {
  const characters = [...text];
  const last = characters.pop().codePointAt(0);
  const previous = last === 0xe000 ? 0xd7ff : Math.max(last - 1, 0); // Surrogates are not characters.
  return characters.join("") + String.fromCodePoint(previous, 0x10ffff);
}

// summarize fetches the totals of directories into view.state.summaries. It sends one request at a
// time, because each may walk thousands of entries.
async function summarize(view, directories) {
  const summaries = (view.state.summaries ??= new Map());
  const get = view.getter();
  for (const { path } of directories) {
    try {
      summaries.set(path, await get("/summary", { path }));
    } catch (error) {
      if (error.name === "AbortError") return;
      summaries.set(path, null); // Opening the directory shows the reason.
    }
    view.draw();
  }
}

function breadcrumbs(path) {
  const names = path.split("/").filter(Boolean);
  const crumb = (content, depth) => h("a.clip", {
    href: href("files", { path: `/${names.slice(0, depth).join("/")}` }),
    "aria-current": depth === names.length && "location",
    title: names[depth - 1],
  }, content);
  return h("nav.breadcrumbs", { "aria-label": "Path" },
    crumb("Root", 0), names.map((n, i) => [h("span", { "aria-hidden": "true" }, "/"), crumb(name(n), i + 1)]));
}

function directory(view, entry, page, snapshots) {
  const { path } = entry;
  const { summaries } = view.state;
  const [after, from] = [view.parameters.get("after"), view.parameters.get("from")];
  const here = href("files", { path, after, from });
  const previous = previousPages.get(here);
  const next = () => {
    if (previousPages.size >= maxRememberedPages) previousPages.delete(previousPages.keys().next().value);
    previousPages.set(href("files", { path, after: page.next }), here);
    location.hash = href("files", { path, after: page.next });
  };
  const onsubmit = (event) => {
    event.preventDefault();
    const text = event.target.elements.name.value.toWellFormed();
    location.hash = href("files", text.startsWith("/") ? { path: text } : { path, from: text });
  };
  const size = (e) => {
    const total = isDirectory(e) ? summaries.get(e.path) : { bytes: e.length, complete: true };
    return total && (total.complete || total.bytes > 0) ? `${total.complete ? "" : "≥ "}${bytes(total.bytes)}` : none;
  };
  const cached = (e) => {
    const total = isDirectory(e) ? summaries.get(e.path) : { ...e, bytes: e.length };
    const share = total?.cachedBytes / total?.bytes;
    if (total?.cachedUncertain) return cachedPercent(total, share);
    return Number.isFinite(share) && e.type !== "symlink" ? meter(share) : h("span.muted", none);
  };
  const label = "Jump to a name, or go to a /path";
  // The buttons are both above and below the table, so that the keyboard need not pass all rows.
  const pager = () => (page.next || after || from) && h("div.actions",
    button("First", () => (location.hash = href("files", { path })), { disabled: !after && !from }),
    button("Previous", () => (location.hash = previous), { disabled: !previous }),
    button("Next", next, { disabled: !page.next }));
  return [
    totals(summaries.get(path)),
    snapshots?.items.length > 0 && snapshotTable(view, path, snapshots),
    card("Entries",
      h("div.actions", h("form", { onsubmit },
        h("input", { type: "search", name: "name", placeholder: label, "aria-label": label, autocomplete: "off" })),
      pager()),
      page.items.length === 0
        ? empty("directory", after || from ? "No entries follow this name" : "This directory is empty")
        : table("Entries", page.items, (e) => e.name, [
          ["Name", entryName, "grow"],
          ["Size", size, "number"],
          ["Cached", cached],
          ["Owner", (e) => h("span.clip.short", name(e.owner)), "muted"],
          ["Modified", (e) => dateTime(e.modTime), "muted"],
          ["Actions", (e) => h("div.actions", actions(view, e, true)), "row-actions"],
        ]),
      pager() && h("footer", h("span", `${plural(page.items.length, "entry", "entries")} on this page`), pager())),
  ];
}

// snapshotTable shows a directory's dataset snapshots. One that the user may not read has no digest.
function snapshotTable(view, path, { items, next }) {
  const label = (s) => (s.removing
    ? [h("span.clip", name(s.name)), badge("Being removed", "warn")]
    : h("a.clip", { href: href("files", { path: s.path }), title: s.name }, name(s.name)));
  const all = href("files", { path: `${path === "/" ? "" : path}/.snapshot` });
  return card("Dataset snapshots", next && h("a", { href: all }, "Show all"),
    pagedTable(view, "Dataset snapshots", items, (s) => s.name, [
      ["Name", (s) => h("div.entry", label(s)), "grow"],
      ["Digest", (s) => (s.digest ? h("code", { title: s.digest }, `${s.digest.slice(0, 19)}…`) : none)],
      ["Files", (s) => (s.digest ? count(s.files) : none), "number"],
      ["Size", (s) => (s.digest ? bytes(s.bytes) : none), "number"],
      ["Protection", (s) => badge(...protection[s.protection])],
      ["Created", (s) => dateTime(s.created), "muted"],
    ]));
}

// totals shows a directory's summary, which is undefined while it loads and null if that failed.
function totals(summary) {
  if (!summary) {
    const note = summary === null ? "Not available" : "Loading";
    return stats(["Files", none, note], ["Size", none, note], ["Cached", none, note]);
  }
  const { files, directories, complete, quota, cachedBytes } = summary;
  const share = cachedBytes / summary.bytes;
  const atLeast = complete ? "" : "≥ ";
  return stats(
    ["Files", atLeast + count(files), complete
      ? directories > 0 && `including those in ${plural(directories, "subdirectory", "subdirectories")}`
      : "Some directories have not been listed or counted"],
    ["Size", atLeast + bytes(summary.bytes), quota.bytes ? `of a quota of ${bytes(quota.bytes)}` : "No quota"],
    ["Cached", cachedPercent(summary, share), cachedBytes === undefined
      ? `Not counted ${complete ? "for large or partly private trees" : "for large trees, or until all is listed"}`
      : [bar(share), bytes(cachedBytes)]]);
}

function entryName(entry) {
  const incomplete = entry.type === "file" && !entry.completed;
  return h("div.entry",
    h(`span.kind.${entry.type}`, { role: "img", "aria-label": entry.type }, icon(entry.type)),
    h("a.clip", { href: href("files", { path: entry.path }), title: entry.name }, name(entry.name)),
    entry.mountPoint && badge("Mount"),
    entry.pinned && badge("Pinned", "info"),
    incomplete && badge("Being written", "warn"),
    entry.type === "file" && !incomplete && entry.persist !== "PERSISTED" && badge(...persistence[entry.persist]));
}

function file(view, entry, blocks) {
  const details = card("Details", null, facts(
    ["Type", entry.type + (entry.type === "file" && !entry.completed ? ", being written" : "")],
    entry.target && ["Target", h("a", { href: href("files", { path: targetOf(entry) }) }, name(entry.target))],
    ["Owner and group", [name(entry.owner), " : ", name(entry.group)]],
    ["Mode", entry.mode],
    ["Modified", dateTime(entry.modTime)],
    ["Durability", badge(...persistence[entry.persist])],
    entry.ufsPath && ["In the under store", name(entry.ufsPath)],
    ["Pinned", entry.pinned ? "Yes" : "No"],
    ["Replicas", `at least ${entry.replicationMin}${entry.replicationMax ? `, at most ${entry.replicationMax}` : ""}`]));
  if (!blocks) return details;
  const share = entry.cachedBytes / entry.length;
  const workers = new Set(blocks.flatMap((block) => block.workers));
  return [
    stats(
      ["Size", bytes(entry.length), plural(entry.length, "byte")],
      ["Blocks", count(blocks.length), `of up to ${bytes(entry.blockSize)}, on ${plural(workers.size, "worker")}`],
      ["Cached", cachedPercent(entry, share), bar(share), bytes(entry.cachedBytes)]),
    h("div.columns.top", { key: "columns" },
      card("Block locations", null, blocks.length === 0
        ? empty("file", "This file is empty")
        : pagedTable(view, "Blocks", blocks, (block) => block.offset, [
          ["Block", (block) => count(block.offset / entry.blockSize), "number"],
          ["Offset", (block) => bytes(block.offset), "number"],
          ["Length", (block) => bytes(block.length), "number"],
          ["Workers", (block) => (block.workers.length === 0
            ? h("span.muted", "Not cached")
            : h("div.tags", block.workers.map((address) => badge(address, "info")))), "grow"],
        ])),
      details),
  ];
}

// targetOf returns the absolute path that a symbolic link points to.
function targetOf({ path, target }) {
  const names = target.startsWith("/") ? [] : path.split("/").slice(1, -1);
  for (const n of target.split("/")) {
    if (n === "..") names.pop();
    else if (n !== "" && n !== ".") names.push(n);
  }
  return `/${names.join("/")}`;
}

function actions(view, entry, inRow) {
  if (!isDirectory(entry) && entry.type !== "file") return null;
  return [["Load", "load"], [entry.pinned ? "Unpin" : "Pin", "pin"], ["Free", "free"]].map(([verb, kind]) =>
    button(inRow ? "" : verb, () => act(view, entry, verb), {
      icon: kind,
      class: inRow && "quiet",
      title: inRow && verb,
      "aria-label": inRow && `${verb} ${entry.name}`,
    }));
}

// operations has the job of each action, and the question to ask before applying it to a tree.
const operations = {
  Load: [{ kind: "load" }, "will be read into the cache. If the cache is full, that evicts other data."],
  Free: [{ kind: "free" }, "will be dropped from the cache, unless they are pinned or not yet persisted."],
  Pin: [{ kind: "setattr", attributes: { pinned: true } }, "will be protected from eviction. Pinning loads nothing."],
  Unpin: [{ kind: "setattr", attributes: { pinned: false } }, "may be evicted again."],
};

async function act(view, entry, verb) {
  const { path } = entry;
  const [job, consequence] = operations[verb];
  const subject = h("strong.clip", name(entry.name || "/"));
  const question = ["All files below ", h("strong", name(path)), " ", consequence];
  if (isDirectory(entry) && !(await confirm(`${verb} this directory?`, question, verb))) return;
  if (verb === "Free" && !isDirectory(entry) && (entry.pinned || entry.persist !== "PERSISTED")) {
    toast("warn", subject, entry.pinned ? " is pinned. Unpin it first." : " has no copy in an under store yet.");
    return;
  }
  try {
    if (job.attributes && !isDirectory(entry)) {
      await request("PATCH", "/status", { query: { path }, body: job.attributes });
      toast("good", `${verb}ned `, subject, ".");
      view.refresh();
    } else {
      await follow(view, verb, subject, await request("POST", "/jobs", { body: { ...job, paths: [path] } }));
    }
  } catch (error) {
    if (error.name === "AbortError") return;
    toast("bad", `Cannot ${verb.toLowerCase()} `, subject, ": ", message(error.message));
    if (error.status === 401) view.refresh();
  }
}

// follow reports a job's start and outcome, and then refreshes the view. It stops when the user
// leaves the page.
async function follow(view, verb, subject, job) {
  const { id } = job;
  const link = () => h("a", { href: href("jobs", { id }) }, `job ${id}`);
  const started = toast("good", `${verb} `, subject.cloneNode(true), ": started as ", link(), ".");
  while (!job.finished) {
    await new Promise((resolve) => setTimeout(resolve, jobPollMs));
    job = (await optional(request("GET", `/jobs/${id}`, { signal: view.signal }))) ?? job;
  }
  started.remove();
  const reason = job.problems?.[0] ?? job.reason;
  if (job.state === "done") {
    toast("good", `${verb} `, subject, ": ", link(), " is done.");
  } else {
    toast("bad", `${verb} `, subject, ": ", link(), job.state === "failed" ? " failed" : " was canceled",
      reason ? [": ", message(reason)] : ".");
  }
  for (const delayMs of [0, heartbeatMs, 3 * heartbeatMs]) setTimeout(() => view.refresh(), delayMs);
}

// The cached share is a lower bound if a worker did not answer.
function cachedPercent({ cachedUncertain }, share) {
  return (cachedUncertain ? "≥ " : "") + percent(share);
}
