// The view of the cluster's nodes. To "forget" a node removes it from the cluster for good.
import { api, repeat } from "./api.js";
import { confirm, duration, h, number, rate, share, table, text } from "./dom.js";

const MAX_ROWS = 100;

/** The state of a node, as [severity, description]. */
function nodeState(node) {
  switch (node.state) {
    case "waited_for": return ["bad", "not responding, which delays revocations"];
    case "blind": return ["bad", "blind (may be missing revocations)"];
    case "gone": return ["warn", `not reporting (last seen ${duration(node.age_seconds)} ago)`];
    default: return ["good", "live"];
  }
}

/** Nodes with a problem, as [severity, description, remedy]. */
export function nodeProblems({ members, total, live }) {
  const problems = members.filter((node) => node.state !== "live" && !node.this).map((node) => {
    const [severity, description] = nodeState(node);
    const remedy = node.state === "blind" ? "That node may still accept revoked tokens. Open its status page to see the cause."
      : "Restart the node. If it was shut down permanently, forget it on the Nodes page.";
    return [severity, `Node ${node.node} is ${description}.`, remedy];
  });
  const unlistedCount = total - live - members.filter((node) => !node.live).length;
  return unlistedCount > 0 ? [...problems, ["warn", `${number(unlistedCount)} more nodes are not live.`, "See the Nodes page."]] : problems;
}

/** The cells for requests per second, L1 hit rate, and the age of the node's coherence proof. */
function metricCells(node) {
  if (!node.figures) return [h("td", { class: "dim", colspan: 3 }, "no metrics")];
  const { answers_per_minute: answers, accepted_per_minute: accepted, hits_per_minute: hits, proof_age_ms: age } = node.figures;
  return [rate(answers / 60), share(hits, accepted), `${(age / 1000).toFixed(1)} s ago`];
}

export default function nodes({ container, may, attempt, read }) {
  const filter = h("input", { type: "search", "aria-label": "Filter nodes", placeholder: "Name, address or version" });
  const list = h("div", {});
  container.append(h("form", { class: "filter", onsubmit: (event) => event.preventDefault() }, filter), list);

  const forget = (node) => attempt(async () => {
    const isConfirmed = await confirm(`Forget ${node.node}?`, "Forget a node only if it was shut down permanently. A running node that is forgotten stops serving requests until it is restarted.", "Forget node");
    const confirmStopped = async () => (await api("health")).redis !== "unavailable"
      || confirm("Has the node’s process stopped?", "Redis is unreachable, so the node may still be running behind a network partition. If so, each side of the partition accepts tokens that the other side has revoked, for up to an hour.", "Yes, it has stopped");
    if (isConfirmed && await confirmStopped()) {
      await api(`members/${node.incarnation}`, { method: "DELETE" });
      await load();
    }
  });

  const renderRow = (node) => {
    const [severity, state] = nodeState(node);
    const name = text(node.this ? h("span", {}, node.node, h("span", { class: "dim" }, " (this node)")) : node.node);
    return [name, h("span", { class: severity }, state), ...metricCells(node), node.version || "unknown", node.address || "unknown",
      !node.this && !node.live && may("admin") ? h("button", { type: "button", class: "danger", onclick: () => forget(node) }, "Forget") : ""];
  };

  const load = () => read(async () => {
    const query = filter.value;
    const { members, found, total, live } = await api(`members?limit=${MAX_ROWS}&find=${encodeURIComponent(query)}`);
    // Responses can arrive out of order.
    if (query !== filter.value) return;
    list.replaceChildren(
      h("p", { class: "dim" }, `${number(live)} of ${number(total)} nodes are live.`, members.some((node) => !node.figures) && " Nodes report their metrics through Redis. Without Redis, only this node’s metrics are shown. Nodes that run an older version report no metrics."),
      table(["Name", "State", "Requests/s", "L1 hit rate", "Revocations synced", "Version", "Address", ""], members.map(renderRow), { empty: "No nodes match the filter.", total: found }));
  });
  filter.addEventListener("input", load);
  // Nodes report every 10 s.
  return repeat(15, load);
}
