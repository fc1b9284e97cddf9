import { h, name } from "../dom.js";
import { age, bytes, capitalize, count, none, percent, plural, rate, sum } from "../format.js";
import { badge, bar, card, empty, filter, href, matches, meter, pagedTable, stats } from "../ui.js";

const tones = { live: "good", lost: "bad", registering: "info", decommissioning: "warn" };

export default {
  title: "Workers",
  summary: "The machines that cache data, and their storage tiers.",
  icon: "workers",
  superuser: true,
  intervalMs: 3000,

  async load(view) {
    const [workers, activity] = await Promise.all([
      view.get("/cluster/workers"),
      view.getIfAvailable("/cluster/activity"),
    ]);
    workers.sort((a, b) => a.address.localeCompare(b.address, "en", { numeric: true }));
    return { workers, rates: new Map(activity?.workers.map((w) => [w.id, w.rates])) };
  },

  render({ workers, rates }, view) {
    if (workers.length === 0) {
      return card("All workers", null,
        empty("workers", "No worker has registered", "Start one with ", h("code", "forebay worker"), "."));
    }
    const up = workers.filter((w) => w.state !== "lost" && w.state !== "stopped");
    const tiers = Map.groupBy(up.flatMap((w) => w.tiers).filter((t) => !t.failed), (t) => t.name);
    const shown = workers.filter((w) => matches(view, w.id, w.address, w.state));
    const traffic = (of) => (w) => (rates.has(w.id) ? rate(of(rates.get(w.id))) : none);
    return [
      stats(
        ["Workers up", `${count(up.length)} of ${count(workers.length)}`,
          `${plural(workers.filter((w) => w.state === "decommissioning").length, "worker")} decommissioning`],
        ["Cached blocks", count(sum(up, (w) => w.blocks)), "including replicas"],
        ...[...tiers].map(([tier, all]) => {
          const [used, capacity] = [sum(all, (t) => t.usedBytes), sum(all, (t) => t.capacityBytes)];
          return [["Tier ", name(tier)], bytes(used), bar(used / capacity),
            `${percent(used / capacity)} of ${bytes(capacity)}`];
        })),
      card("All workers", filter(view, "Filter by address or state"), shown.length === 0
        ? empty("workers", "No worker matches the filter")
        : pagedTable(view, "Workers", shown, (w) => w.id, [
          ["Worker", (w) => [
            h("a", { href: href("configuration", { node: w.address }), title: "Show its configuration" }, w.address),
            h("div.detail", `${w.id} · ${w.version}`)]],
          ["State", (w) => badge(capitalize(w.state), tones[w.state])],
          ["Tiers", (w) => w.tiers.map(tier), "tiers"],
          ["Blocks", (w) => count(w.blocks), "number"],
          ["Reads", traffic((r) => r.cacheBytesPerSecond + r.storeBytesPerSecond), "number"],
          ["Writes", traffic((r) => r.writeBytesPerSecond), "number"],
          ["Heartbeat", (w) => (w.lastHeartbeat ? `${age(w.lastHeartbeat)} ago` : none), "number muted"],
        ])),
    ];
  },
};

function tier(t) {
  return h("div.tier", h("span.clip", name(t.name)), t.failed
    ? badge("Failed", "bad")
    : meter(t.usedBytes / t.capacityBytes, "info", `${bytes(t.usedBytes)} of ${bytes(t.capacityBytes)}`));
}
