import { h, name } from "../dom.js";
import { goDuration, none } from "../format.js";
import { badge, card, empty, filter, matches, pagedTable, pathLink } from "../ui.js";

export default {
  title: "Mounts",
  summary: "The under stores that appear in the namespace.",
  icon: "mounts",
  intervalMs: 10_000,
  load: (view) => view.get("/mounts"),

  render(mounts, view) {
    const shown = mounts.filter((m) => matches(view, m.path, m.uri));
    const sync = ({ syncInterval: interval }) =>
      ({ auto: "Automatic", never: "Never", "0s": "On every access" })[interval] ?? `After ${goDuration(interval)}`;
    const options = (m) => Object.entries(m.options ?? {}).map(([key, value]) => h("code", name(`${key}=${value}`)));
    return card("Under-store mounts", mounts.length > 0 && filter(view, "Filter by path or store"),
      mounts.length === 0
        ? empty("mounts", "There is no mount that you may see",
          "The superuser adds one with ", h("code", "forebay fs mount PATH URI"), ".")
        : shown.length === 0
          ? empty("mounts", "No mount matches the filter")
          : pagedTable(view, "Mounts", shown, (m) => m.path, [
            ["Path", (m) => pathLink(m.path)],
            ["Under store", (m) => [name(m.uri || none), m.options && h("div.tags.detail", options(m))], "wrap"],
            ["Access", (m) => h("div.actions",
              m.readOnly ? badge("Read-only") : badge("Writable", "info"), m.shared && badge("Shared"))],
            ["Metadata sync", sync],
          ]));
  },
};
