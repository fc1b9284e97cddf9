import { chart } from "../chart.js";
import { h } from "../dom.js";
import { bytes, percent, plural } from "../format.js";
import { badge, card, empty, message, notice, stats, table } from "../ui.js";

export default {
  title: "Cache advice",
  summary: "What a larger cache would save, or a smaller one would cost.",
  icon: "advice",
  superuser: true,
  intervalMs: 30_000,
  load: (view) => view.get("/cluster/cache-advice"),

  render({ workers, readBytes, hitRatio, predictions, problems }, view) {
    const leftOut = problems?.length > 0 &&
      notice("warn", "Some workers are left out", h("ul", problems.map((problem) => h("li", message(problem)))));
    const [current, doubled] = [1, 2].map((scale) => predictions.find((p) => p.scale === scale));
    if (!current || !doubled) {
      return [leftOut, card("Predictions", null,
        empty("advice", "The workers have served no reads", "Come back during or after your workload."))];
    }
    const saved = Math.max(0, current.storeBytes - doubled.storeBytes);
    return [
      leftOut,
      stats(
        ["Data served", bytes(readBytes), `since the start of ${plural(workers, "worker")}`],
        ["Measured hit ratio", percent(hitRatio, 1), `with a cache of ${bytes(current.capacityBytes)}`],
        ["Twice the cache would have saved", bytes(saved),
          `${percent(saved / (current.storeBytes || 1))} of the reads from under stores`]),
      h("div.columns", { key: "columns" },
        card("Predicted hit ratio by capacity", null, chart(view, "Predicted hit ratio", {
          points: predictions,
          initial: predictions.indexOf(current),
          x: (p) => predictions.indexOf(p) / (predictions.length - 1),
          caption: (p) => `at ${bytes(p.capacityBytes)}`,
          ticks: predictions.map((p) => `${p.scale}×`),
          series: [{ label: "Hit ratio", color: "green", y: (p) => p.hitRatio }],
          max: 1,
          format: percent,
        })),
        card("Predictions", null, table("Predictions", predictions, (p) => p.scale, [
          ["Scale", (p) => h("div.actions", `${p.scale}×`, p === current && badge("Now", "info"))],
          ["Capacity", (p) => bytes(p.capacityBytes), "number"],
          ["Hit ratio", (p) => percent(p.hitRatio, 1), "number"],
          ["Read from stores", (p) => bytes(p.storeBytes), "number"],
        ]))),
      h("p.muted", "The predictions come from a sample of the reads. They count every first read as a miss, ",
        "even of data that was loaded in advance."),
    ];
  },
};
