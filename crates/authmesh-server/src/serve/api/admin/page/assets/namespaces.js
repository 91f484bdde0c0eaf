// The section about the data that services cache, by namespace.
import { h, note, number, numberCell, table } from "./dom.js";

const COUNTERS = {
  hits: "L1 hits",
  l2: "L2 hits",
  misses: "Misses",
  loads: "Loads",
  failures: "Failures",
  timeouts: "Timeouts",
  stale: "Stale reads",
  uncacheable: "Uncacheable",
  unshared: "Unshared",
};
const SCOPE_NOTE = "Counted on all running nodes since their start. Without Redis, only this node counts.";

function renderRow(namespace) {
  const source = namespace.failing ? h("span", { class: "badge bad" }, "failing") : "–";
  return [namespace.name, source, ...Object.keys(COUNTERS).map((field) => numberCell(number(namespace[field])))];
}

/** Empty if no node caches data of its own. */
export function renderNamespaces({ namespaces }) {
  if (namespaces.length === 0) return [];
  const columns = ["Namespace", "Source", ...Object.values(COUNTERS)];
  return [h("h2", {}, "Your own data"), table(columns, namespaces.map(renderRow)), note(SCOPE_NOTE)];
}
