import { h } from "../dom.js";
import { bytes, none, percent } from "../format.js";
import { badge, card, empty, pagedTable, pathLink } from "../ui.js";

const limit = (share, size) => (share ? [bytes(size), h("div.detail", `${share}%`)] : none);

export default {
  title: "Cache shares",
  summary: "The cache space of each directory with a share, and its hit ratio since the workers started.",
  icon: "shares",
  intervalMs: 3000,

  load: (view) => view.get("/shares"),

  render(shares, view) {
    if (shares.length === 0) {
      return card("All shares", null, empty("shares", "No directory has a cache share",
        "The superuser can set one with ", h("code", "forebay fs share set"), "."));
    }
    return card("All shares", null, pagedTable(view, "Cache shares", shares, (s) => s.path || "other", [
      ["Directory", (s) => [
        s.path ? pathLink(s.path) : "All other files",
        s.exhausted && badge("Full of pinned or unpersisted files", "warn")], "grow"],
      ["Guaranteed", (s) => limit(s.guaranteedPercent, s.guaranteedBytes), "number"],
      ["Maximum", (s) => limit(s.maxPercent, s.maxBytes), "number"],
      ["Used", (s) => bytes(s.usedBytes), "number"],
      ["Pinned", (s) => bytes(s.pinnedBytes), "number"],
      ["Unpersisted", (s) => bytes(s.unpersistedBytes), "number"],
      ["Hit ratio", (s) => (s.hitRatio === undefined ? none : percent(s.hitRatio, 1)), "number"],
    ]));
  },
};
