import { h, name } from "../dom.js";
import { badge, card, empty, filter, href, matches, table } from "../ui.js";

export default {
  title: "Configuration",
  summary: "The settings with which each master and worker is running. Secrets are masked.",
  icon: "configuration",
  superuser: true,
  intervalMs: 0,
  navigation: (view) => view.state.masters && toolbar(view),

  async load(view) {
    const [masters, workers] = await Promise.all([
      view.get("/cluster/masters/status"),
      view.getIfAvailable("/cluster/workers"),
    ]);
    const preferred = masters.find((m) => m.serving) ?? masters.find((m) => !m.error) ?? masters[0];
    const node = view.parameters.get("node") ?? preferred.address;
    // The nodes are kept in the state, so that the user can choose another if this one is down.
    Object.assign(view.state, { masters, workers: workers ?? [], node });
    return view.get("/cluster/settings", { node });
  },

  render(settings, view) {
    const changed = (s) => s.value !== s.default;
    const shown = settings.filter((s) => matches(view, s.key, s.value, s.doc) && (!view.state.changed || changed(s)));
    const value = (text) => (text === "" ? h("span.muted", "empty") : h("code", name(text)));
    return [
      toolbar(view),
      card("Settings",
        h("div.actions",
          h("label", h("input", {
            type: "checkbox", checked: view.state.changed, onchange: (e) => view.set({ changed: e.target.checked }),
          }), "Only changed settings"),
          filter(view, "Filter settings")),
        shown.length === 0 ? empty("configuration", "No setting matches") : table("Settings", shown, (s) => s.key, [
          ["Key", (s) => [h("div.actions", h("strong", s.key), changed(s) && badge("Changed", "info")),
            h("div.detail", s.doc)], "wrap half"],
          ["Value", (s) => value(s.value), "wrap"],
          ["Default", (s) => value(s.default), "wrap"],
        ])),
    ];
  },
};

function toolbar(view) {
  const { masters, workers, node } = view.state;
  const option = (address, label) => h("option", { value: address, selected: address === node }, label);
  // The choice replaces the data in place, so that the arrow keys can step through the nodes.
  const onchange = (event) => {
    view.parameters.set("node", event.target.value);
    history.replaceState(null, "", href("configuration", { node: event.target.value }));
    view.reload();
  };
  return h("div.toolbar", { key: "toolbar" }, h("label", "Node", h("select", { onchange },
    h("optgroup", { label: "Masters" },
      masters.map((m) => option(m.address, `Master ${m.node} at ${m.address}${m.serving ? " (leader)" : ""}`))),
    h("optgroup", { label: "Workers" }, workers.map((w) => option(w.address, `Worker at ${w.address}`))))));
}
