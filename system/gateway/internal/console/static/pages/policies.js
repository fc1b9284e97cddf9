import { h, name } from "../dom.js";
import { bytes, goDuration, plural } from "../format.js";
import { badge, card, empty, pagedTable } from "../ui.js";

export default {
  title: "Policies",
  summary: "Standing rules. For each action, the first matching policy that sets it decides.",
  icon: "policies",
  intervalMs: 10_000,
  load: (view) => view.get("/policies"),

  render(policies, view) {
    return card("Policies in order of precedence", null, policies.length === 0
      ? empty("policies", "There are no policies",
        "The superuser adds one with a command such as ", h("code", "forebay policy add models /models --pin"), ".")
      : pagedTable(view, "Policies", policies, (p) => p.name, [
        ["Order", (p) => policies.indexOf(p) + 1, "narrow muted"],
        ["Name", (p) => h("strong.clip", name(p.name))],
        ["Files", (p) => h("code", name(p.pattern)), "wrap"],
        ["Conditions", conditions, "wrap"],
        ["Actions", (p) => h("div.tags", actions(p)), "wrap"],
      ]));
  },
};

function conditions(p) {
  const all = [
    p.olderThan && `older than ${goDuration(p.olderThan)}`,
    p.youngerThan && `younger than ${goDuration(p.youngerThan)}`,
    p.unreadFor && `unread for ${goDuration(p.unreadFor)}`,
    p.readWithin && `read within ${goDuration(p.readWithin)}`,
    p.largerThan && `larger than ${bytes(p.largerThan)}`,
    p.smallerThan && `smaller than ${bytes(p.smallerThan)}`,
  ];
  return all.filter(Boolean).join(", ") || h("span.muted", "none");
}

// actions returns a badge for each action that p sets. An action that is set to false overrides
// later policies.
function actions(p) {
  const flag = (value, label, tone = "info") =>
    value !== undefined && (value ? badge(label, tone) : badge(`Do not ${label.toLowerCase()}`));
  return [
    flag(p.pin, "Pin"),
    p.replicas !== undefined && badge(`Keep ${plural(p.replicas, "replica")}`, "info"),
    flag(p.persist, "Persist"),
    flag(p.free, "Free"),
    p.moveTo && badge(["Move to ", name(p.moveTo)], "warn"),
    flag(p.expire, "Delete", "bad"),
  ];
}
