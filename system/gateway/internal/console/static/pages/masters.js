import { h } from "../dom.js";
import { age, bytes, count, none } from "../format.js";
import { badge, card, empty, href, message, notice, stats, table } from "../ui.js";

export default {
  title: "Masters",
  summary: "The servers that replicate the namespace with Raft.",
  icon: "masters",
  superuser: true,
  intervalMs: 2000,

  async load(view) {
    const [masters, membership] = await Promise.all([
      view.get("/cluster/masters/status"),
      view.getIfAvailable("/cluster/masters"),
    ]);
    return { masters, membership };
  },

  render({ masters, membership }) {
    const leader = masters.find((m) => m.serving);
    const down = masters.filter((m) => m.error);
    const voters = membership?.members.filter((m) => m.voter);
    const ifUp = (cell) => (m) => (m.error ? none : cell(m));
    const role = (m) => {
      if (m.error) return badge("Unreachable", "bad");
      if (m.serving) return badge("Leader", "good");
      const member = membership?.members.find((other) => other.id === m.node);
      if (membership && !member) return badge("Not a member", "warn");
      return member && !member.voter ? badge("Learner", "info") : badge("Follower");
    };
    return [
      !leader && notice("bad", "No leader",
        h("span", "An election takes a few seconds, and needs a majority of the masters.")),
      down.map((m) => notice("warn", `The master at ${m.address} does not respond`, h("p", message(m.error)))),
      stats(
        ["Leader", leader?.node ?? none, leader?.address],
        ["Masters up", `${masters.length - down.length} of ${masters.length}`,
          voters && `A majority is ${Math.floor(voters.length / 2) + 1}`],
        ["Term", membership ? count(membership.term) : none, "It grows with each election"],
        ["Commit index", leader ? count(leader.commitIndex) : none, "Journal entries so far"]),
      card("State of each master", null, table("Masters", masters, (m) => m.address, [
        ["Address", (m) =>
          h("a", { href: href("configuration", { node: m.address }), title: "Show its configuration" }, m.address)],
        ["ID", ifUp((m) => m.node)],
        ["Role", role],
        ["Entries behind", ifUp((m) => (leader ? count(Math.max(0, leader.appliedIndex - m.appliedIndex)) : none)),
          "number"],
        ["Journal", ifUp((m) => bytes(m.journalBytes)), "number"],
        ["Inode store", ifUp((m) => bytes(m.inodeStoreBytes)), "number"],
        ["Uptime", ifUp((m) => age(m.started)), "number"],
        ["Version", ifUp((m) => m.version), "muted"],
      ])),
      card("Raft membership", null, membership
        ? table("Members", membership.members, (m) => m.id, [
          ["ID", (m) => m.id],
          ["Journal address", (m) => m.journalAddress],
          ["Votes", (m) => (m.voter ? "Yes" : "No"), "half"],
        ])
        : empty("warn", "No leader is responding", "Only the leader reports the membership.")),
    ];
  },
};
