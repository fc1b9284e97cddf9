import { ceiling, chart } from "../chart.js";
import { h } from "../dom.js";
import { bytes, clock, count, none, percent, plural, rate, sum } from "../format.js";
import { bar, card, empty, facts, href, message, meter, notice, pathLink, stats, table } from "../ui.js";

const maxProblems = 3;
const maxHotFiles = 5;

const read = (rates) => rates.cacheBytesPerSecond + rates.storeBytesPerSecond;
const hitRatio = (rates) => rates.cacheBytesPerSecond / read(rates); // NaN without reads

export default {
  title: "Overview",
  summary: "The health, capacity and traffic of the cluster.",
  icon: "overview",
  superuser: true,
  intervalMs: 2500,

  async load(view) {
    const [report, masters, activity] = await Promise.all([
      view.get("/cluster"),
      view.get("/cluster/masters/status"),
      view.getIfAvailable("/cluster/activity"),
    ]);
    return { report, masters, activity };
  },

  render({ report, masters, activity }, view) {
    // Only the leader knows the workers.
    const workers = report.workers.filter((w) => w.state !== "lost" && w.state !== "stopped");
    const [used, capacity] = [sum(workers, (w) => w.usedBytes), sum(workers, (w) => w.capacityBytes)];
    const now = activity?.history.at(-1) ?? activity?.now; // The figures agree with the end of the charts.
    const ofLeader = (value) => (report.serving ? value : none);
    return [
      health(report, masters, workers),
      stats(
        ["Cache used", ofLeader(bytes(used)),
          report.serving && [bar(used / capacity), `${percent(used / (capacity || 1))} of ${bytes(capacity)}`]],
        ["Hit ratio", now ? percent(hitRatio(now), 1) : none,
          now && read(now) === 0 ? "Nothing is being read" : "of the bytes being read"],
        ["Reads", now ? rate(read(now)) : none, now && `${rate(now.storeBytesPerSecond)} from under stores`],
        ["Writes", now ? rate(now.writeBytesPerSecond) : none,
          report.serving && `${plural(report.filesToPersist, "file")} waiting to persist`]),
      h("div.columns", { key: "charts" }, charts(activity, view)),
      h("div.columns", { key: "details" },
        card("Hot files", null, hotFiles(activity?.hotFiles ?? [])),
        card("Cluster", null, facts(
          ["Leader", h("a", { href: href("masters") }, report.serving ? `${report.node} at ${report.leader}` : "None")],
          ["Files and directories", count(report.inodes)],
          ["Cached blocks", ofLeader(count(report.blocks))],
          ["Metadata operations", now ? `${count(now.operationsPerSecond)} per second` : none],
          ["Client sessions", ofLeader(count(report.sessions))],
          ["Version", report.version]))),
    ];
  },
};

function health(report, masters, workers) {
  const down = masters.filter((m) => m.error);
  const problems = [...down.map((m) => `The master at ${m.address} does not respond.`), ...report.problems];
  const summary = `${masters.length - down.length} of ${plural(masters.length, "master")}` +
    (report.serving ? ` and ${count(workers.length)} of ${plural(report.workers.length, "worker")}` : "") + " are up.";
  if (report.serving && report.workers.length === 0 && problems.length === 0) {
    problems.push("No worker has registered, so nothing can be cached. Start one with `forebay worker`.");
  }
  if (report.serving && problems.length === 0) {
    return notice("good", "Healthy", h("span", summary));
  }
  const more = problems.length - maxProblems;
  return notice(report.serving ? "warn" : "bad", report.serving ? "Needs attention" : "No leader",
    h("span", summary),
    h("ul", problems.slice(0, maxProblems).map((p) => h("li", message(p))), more > 0 && h("li", `And ${more} more.`)),
    h("a", { href: href("doctor") }, "Run all checks"));
}

function charts(activity, view) {
  const points = activity?.history ?? [];
  if (points.length < 2) {
    return ["Throughput", "Hit ratio over time"].map((title) => card(title, null, activity
      ? empty("advice", "Collecting samples", "The leader takes one every five seconds.")
      : empty("warn", "No leader is responding", "The chart returns once one does.")));
  }
  const [first, last] = [Date.parse(points[0].time), Date.parse(points.at(-1).time)];
  const time = {
    points,
    x: (p) => (Date.parse(p.time) - first) / (last - first),
    caption: (p) => clock(p.time),
    ticks: [0, 1, 2, 3].map((i) => clock(first + ((last - first) * i) / 3)),
  };
  const series = [
    { label: "Cache", color: "blue", y: (p) => p.cacheBytesPerSecond },
    { label: "Stores", color: "amber", y: (p) => p.storeBytesPerSecond },
    { label: "Writes", color: "violet", y: (p) => p.writeBytesPerSecond },
  ];
  const max = ceiling(Math.max(1024, ...series.flatMap((s) => points.map(s.y))), 1024);
  return [
    card("Throughput", null, chart(view, "Throughput", { ...time, series, max, format: rate })),
    card("Hit ratio over time", null, chart(view, "Hit ratio", {
      ...time, series: [{ label: "Read from the cache", color: "green", y: hitRatio }], max: 1, format: percent,
    })),
  ];
}

function hotFiles(files) {
  if (files.length === 0) {
    return empty("file", "No files are being read", "The files with the most traffic appear here.");
  }
  const max = Math.max(...files.map((f) => f.bytesPerSecond));
  return table("Hot files", files.slice(0, maxHotFiles), (f) => f.path, [
    ["Path", (f) => (f.path.startsWith("/") ? pathLink(f.path) : f.path), "grow"],
    ["Reads", (f) => meter(f.bytesPerSecond / max, "info", rate(f.bytesPerSecond)), "wide-meter"],
  ]);
}
