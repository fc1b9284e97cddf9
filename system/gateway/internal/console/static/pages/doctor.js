import { h } from "../dom.js";
import { clock, plural } from "../format.js";
import { button, card, empty, icon, message } from "../ui.js";

export default {
  title: "Doctor",
  summary: "Checks of every master, worker and under store.",
  icon: "doctor",
  superuser: true,
  intervalMs: 0, // The checks contact every node and store, so they run only on request.
  slow: "A node or an under store that does not respond delays the checks.",

  async load(view) {
    return { ...(await view.get("/cluster/doctor", {}, { timeoutMs: 600_000 })), time: Date.now() };
  },

  render({ masters, problems, time }, view) {
    return card("Findings",
      h("div.actions", h("span.muted", `Checked at ${clock(time)}`),
        button(view.loading ? "Checking" : "Check again", () => view.refresh(),
          { icon: "refresh", disabled: view.loading })),
      problems.length === 0
        ? empty("good", "No problems found",
          `The ${plural(masters, "master")}, the workers and the under stores passed all checks.`)
        : h("ul.findings", problems.map((problem) => h("li", icon("warn"), h("span", message(problem))))));
  },
};
