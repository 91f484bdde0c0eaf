// The sections about the data that services cache, by namespace.
import { h, note, number, numberCell, rate, table } from "./dom.js";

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
  writes: "Writes",
  refusals: "Refused",
};
const WRITE_COLUMNS = ["Namespace", "Writes/s", "Refused/s", "Writes", "Refused"];
const MAX_WRITE_ROWS = 5;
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

/**
 * The namespaces with the most writes now, and their rates since an `earlier` reading. A reading has the `namespaces`
 * and its time `at`, in seconds.
 */
export function busiestNamespaces(reading, earlier) {
  const perSecond = (namespace, field) => {
    const before = earlier.namespaces.find(({ name }) => name === namespace.name)?.[field] ?? 0;
    // The sums shrink when a node stops.
    return Math.max(0, namespace[field] - before) / (reading.at - earlier.at);
  };
  const rates = (namespace) =>
    earlier && { writeRate: perSecond(namespace, "writes"), refusalRate: perSecond(namespace, "refusals") };
  const load = ({ writeRate = 0, refusalRate = 0 }) => writeRate + refusalRate;
  return reading.namespaces
    .filter(({ writes, refusals }) => writes + refusals > 0)
    .map((namespace) => ({ ...namespace, ...rates(namespace) }))
    .sort((a, b) => load(b) - load(a) || b.writes - a.writes)
    .slice(0, MAX_WRITE_ROWS);
}

/** The section of the overview. Empty if nothing was written. */
export function renderWrites(busiest) {
  if (busiest.length === 0) return [];
  const rows = busiest.map(({ name, writeRate, refusalRate, writes, refusals }) => [
    h("span", {}, name, " ", refusalRate > 0 && h("span", { class: "badge warn" }, "refused")),
    ...[writeRate, refusalRate].map((value) => numberCell(value == null ? "–" : rate(value))),
    ...[writes, refusals].map((value) => numberCell(number(value))),
  ]);
  return [h("h2", {}, "Cache writes"), table(WRITE_COLUMNS, rows), note(SCOPE_NOTE)];
}
