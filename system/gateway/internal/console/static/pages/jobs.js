import { now, request } from "../api.js";
import { h, name } from "../dom.js";
import { bytes, capitalize, count, dateTime, duration, none, percent, plural, rate } from "../format.js";
import { badge, bar, button, card, confirm, empty, facts, href, message, meter, stats, table, toast } from "../ui.js";

const pageJobs = 25;
const tones = { running: "info", paused: "warn", done: "good", failed: "bad" };

export default {
  title: "Jobs",
  summary: "Background work, such as loading, copying and freeing files.",
  icon: "jobs",
  intervalMs: 1500,
  navigation: (view) => view.parameters.has("id") && toolbar(view, view.parameters.get("id")),

  async load(view) {
    const { id, active, finished } = Object.fromEntries(view.parameters);
    if (id) return { job: await view.get(`/jobs/${parseInt(id, 10)}`) };
    const pages = await Promise.all([
      view.get("/jobs", { limit: pageJobs, after: active }),
      view.get("/jobs", { limit: pageJobs, after: finished, finished: true }),
    ]);
    return { active: pages[0], finished: pages[1] };
  },

  render({ job, active, finished }, view) {
    if (job) return details(view, job);
    return [
      list(view, "active", active, empty("jobs", "No jobs are active",
        "Load a directory under ", h("a", { href: href("files") }, "Files"), ", or run ",
        h("code", "forebay fs load"), ".")),
      list(view, "finished", finished, empty("jobs", "No jobs have finished")),
    ];
  },
};

const state = (job) => badge(capitalize(job.state), tones[job.state]);
const share = (job) => (job.state === "done" ? 1 : (job.done + job.failed) / (job.found || 1));
const files = (job) => `${count(job.done)} of ${job.listed || job.finished ? "" : "≥ "}${plural(job.found, "file")}`;

function elapsed(job) {
  return job.started ? duration((job.finished ? Date.parse(job.finished) : now()) - Date.parse(job.started)) : none;
}

// list shows one page of jobs. The parameter that has the name of the list holds its cursor.
function list(view, which, page, placeholder) {
  const title = `${capitalize(which)} jobs`;
  const go = (cursor) => (location.hash = href("jobs", { ...Object.fromEntries(view.parameters), [which]: cursor }));
  const paged = view.parameters.has(which);
  const what = (job) => {
    const [first = "", ...more] = job.paths ?? [];
    return [
      h("a", { href: href("jobs", { id: job.id }) }, `Job ${job.id}: ${job.kind}`),
      h("div.detail.clip", name(first), more.length > 0 && ` and ${count(more.length)} more`,
        job.target && [" → ", name(job.target)]),
    ];
  };
  return card(title, null,
    page.items.length === 0 ? placeholder : table(title, page.items, (job) => job.id, [
      ["Job", what, "grow"],
      ["State", state, "job-state"],
      ["Progress", (job) => [meter(share(job), tones[job.state] ?? "plain"),
        h("div.detail", files(job), job.failed > 0 && `, ${count(job.failed)} failed`)], "progress"],
      ["Data", (job) => bytes(job.bytes), "number measure"],
      ["Time", elapsed, "number measure"],
      ["User", (job) => h("span.clip.short", name(job.user || "system")), "muted"],
      which === "active"
        ? ["Actions", (job) => controls(view, job), "row-actions last"]
        : ["Finished", (job) => dateTime(job.finished), "number muted last"],
    ]),
    (paged || page.next) && h("footer", h("span"),
      button("Newest", () => go(null), { disabled: !paged }),
      button("Older", () => go(page.next), { disabled: !page.next })));
}

function controls(view, job) {
  return h("div.actions", [job.state === "paused" ? "Resume" : "Pause", "Cancel"].map((verb) =>
    button(verb, () => control(view, job, verb.toLowerCase()), { "aria-label": `${verb} job ${job.id}` })));
}

async function control(view, job, action) {
  if (action === "cancel" && !(await confirm(`Cancel job ${job.id}?`,
    "The work so far stays in place. A canceled job cannot be resumed.", "Cancel the job", "Keep it"))) {
    return;
  }
  try {
    await request("POST", `/jobs/${job.id}/${action}`);
  } catch (error) {
    toast("bad", `Cannot ${action} job ${job.id}: `, message(error.message));
  }
  view.refresh();
}

function toolbar(view, id, job) {
  return h("div.toolbar", { key: "toolbar" },
    h("nav.breadcrumbs", { "aria-label": "Path" }, h("a", { href: href("jobs") }, "All jobs"),
      h("span", { "aria-hidden": "true" }, "/"), h("strong.clip", `Job ${id}`)),
    job && !job.finished && controls(view, job));
}

function details(view, job) {
  const lines = (title, texts) =>
    texts?.length > 0 && card(title, null, h("ul.findings", texts.map((text) => h("li", h("span", message(text))))));
  return [
    toolbar(view, job.id, job),
    stats(
      ["Progress", percent(share(job)), bar(share(job), tones[job.state] ?? "plain"), files(job)],
      ["Data transferred", bytes(job.bytes), `The files hold ${bytes(job.foundBytes)}`],
      ["Failed files", count(job.failed), `${count(job.unchanged)} needed no change`],
      ["Time", elapsed(job), `${count(job.running)} of ${plural(job.tasks, "task")} running`]),
    card("Details", null, facts(
      ["Kind", job.kind],
      ["State", state(job)],
      job.reason && ["Reason", message(job.reason)],
      ["Paths", job.paths?.map((path) => h("div", name(path))) ?? none],
      job.target && ["Target", name(job.target)],
      ["User", name(job.user || "system")],
      ["Submitted", dateTime(job.created)],
      job.finished && ["Finished", dateTime(job.finished)],
      job.after && ["Runs after", h("a", { href: href("jobs", { id: job.after }) }, `Job ${job.after}`)],
      job.maxRate && ["Rate limit", rate(job.maxRate)],
      job.lastRetry && [`Latest of ${plural(job.retries, "retry", "retries")}`, message(job.lastRetry)])),
    lines("Problems", job.problems),
    lines("Planned actions", job.planned),
  ];
}
