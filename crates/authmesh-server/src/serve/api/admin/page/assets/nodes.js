// The view of the cluster's nodes.
import { api, repeat } from "./api.js";
import { confirm, duration, filterForm, h, note, number, numberCell, rate, share, table } from "./dom.js";

export const MAX_ROWS = 100;
const MAX_TROUBLED_NODES = 5;
/** Nodes renew their registration every 10 s. */
const SILENT_SECONDS = 15;
const COLUMNS = ["Name", "State", "Checks/s", "L1 hit rate", "Last synced", "Version", "Address", ""];
const FORGET_WARNING =
  "Forget a node only if it was shut down permanently. " +
  "A running node that is forgotten stops serving requests until it is restarted.";
const PARTITION_WARNING =
  "Redis is unreachable, so the node may still be running behind a network partition. " +
  "If so, each side of the partition accepts tokens that the other side has revoked, for up to an hour.";
const METRICS_NOTE =
  "Nodes share their metrics through Redis. A node has none here without Redis, or if it is new.";

/** The state of a node, as [CSS class, name, explanation]. */
function nodeState(node) {
  switch (node.state) {
    case "waited_for":
      return ["bad", "not responding", "delays revocations"];
    case "blind":
      return ["bad", "blind", "may lack revocations"];
    case "gone":
      return ["warn", "not reporting", node.registered && `last seen ${duration(node.age_seconds)} ago`];
    default:
      return ["good", "live"];
  }
}

/** Token checks per second, the L1 hit rate, and the age of the node's coherence proof. */
function metrics({ figures: stats }) {
  if (!stats) return ["–", "–", "–"];
  const hitRate = share(stats.hits_per_minute, stats.accepted_per_minute);
  return [rate(stats.answers_per_minute / 60), hitRate, `${(stats.proof_age_ms / 1000).toFixed(1)} s ago`];
}

/** Whether a node has missed a renewal of its registration. A live node counts too, because it may soon be removed. */
const isSilent = (node) => node.state === "gone" || node.age_seconds >= SILENT_SECONDS;

/**
 * The other nodes that need attention. Without gossip, the cluster removes a silent node within a minute, so those of
 * the `earlier` result stay until a node of their name is back.
 */
export function findTroubledNodes({ members }, earlier) {
  const troubled = members.filter((node) => !node.this && (node.state !== "live" || isSilent(node)));
  const removed = earlier.filter((node) => isSilent(node) && !members.some((member) => member.node === node.node));
  return [...troubled, ...removed.map((node) => ({ ...node, isRemoved: true }))].slice(0, MAX_TROUBLED_NODES);
}

/** The card of the overview. Empty if no node needs attention. */
export function renderTroubledNodes(troubled) {
  if (troubled.length === 0) return [];
  const lines = troubled.map((node) => {
    const [, state, explanation] = nodeState(node.state === "live" ? { ...node, state: "gone" } : node);
    const detail = node.isRemoved ? "no longer a member" : explanation;
    return h("p", {}, h("b", {}, node.node), ` is ${state}${detail ? ` (${detail})` : ""}.`);
  });
  const link = note("For all nodes, see ", h("a", { href: "#nodes" }, "Nodes"), ".");
  return [h("div", { class: "state warn" }, h("strong", {}, "Other nodes need attention."), lines, link)];
}

export default function nodes({ container, may, attempt, read }) {
  const filter = filterForm("Filter nodes", "Filter by name, address or version", () => load());
  const [summary, list] = [h("span", { class: "dim" }), h("div", {})];
  filter.form.append(summary);
  container.append(filter.form, list);

  const forget = (node) =>
    attempt(async () => {
      const isConfirmed = await confirm(`Forget ${node.node}?`, FORGET_WARNING, "Forget node");
      const confirmStopped = async () =>
        (await api("health")).redis !== "unavailable" ||
        confirm("Has the node’s process stopped?", PARTITION_WARNING, "Yes, it has stopped");
      if (isConfirmed && (await confirmStopped())) {
        await api(`members/${node.incarnation}`, { method: "DELETE" });
        await load();
      }
    });

  const renderRow = (node) => {
    const [tone, state, explanation] = nodeState(node);
    const mayForget = !node.this && !node.live && may("admin");
    return [
      h("span", {}, node.node, node.this && h("span", { class: "dim" }, " (this node)")),
      h(
        "div",
        {},
        h("span", { class: `badge ${tone}` }, state),
        explanation && h("div", { class: "dim" }, explanation),
      ),
      ...metrics(node).map(numberCell),
      node.version || "unknown",
      node.address || "unknown",
      mayForget && h("button", { type: "button", class: "danger", onclick: () => forget(node) }, "Forget"),
    ];
  };

  const load = () =>
    read(async () => {
      const query = filter.input.value;
      const { members, found, total, live } = await api(`members?limit=${MAX_ROWS}&find=${encodeURIComponent(query)}`);
      // Responses can arrive out of order.
      if (query !== filter.input.value) return;
      summary.textContent = `${number(live)} of ${number(total)} nodes are live.`;
      list.replaceChildren(
        table(COLUMNS, members.map(renderRow), { empty: "No nodes match the filter.", total: found }),
      );
      if (members.some((node) => !node.figures)) list.append(note(METRICS_NOTE));
    });
  // Nodes report every 10 s.
  return repeat(15, load);
}
