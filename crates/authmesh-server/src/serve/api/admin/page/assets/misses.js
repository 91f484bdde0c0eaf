// The view of the clients, issuers and user agents that cause cache misses.
import { api, repeat } from "./api.js";
import { bytes, confirm, duration, h, note, number, numberCell, share, table } from "./dom.js";
import { renderNamespaces } from "./namespaces.js";

const INTRODUCTION =
  "This node verifies a token when it first sees it (a cache miss), and then serves it from the L1 (in-process) " +
  "cache. The usual cause of many misses is a client that fetches a new token for every request.";
const EFFECT_OF_CLEARING =
  "Every node evicts all cached tokens, and verifies each token again on its next use. Users stay signed in, and " +
  "revocations remain in effect. Introspection and userinfo endpoints will receive a burst of requests.";

export const clientName = (cause) => cause.name || "(none)";

/** A sentence about the client that causes the most misses. */
export function topClientSummary(report) {
  const first = report.clients[0];
  if (!first) return "No cache misses in the last hour.";
  return `${first.name || "Clients without an ID"} caused ${share(first.misses, report.misses)} of all cache misses.`;
}

function describeLimit({ max_age_seconds: age }) {
  const effect = age === 0 ? "every token on every request" : `cached tokens again after ${duration(age)}`;
  return `An operator has limited the cache, so this node verifies ${effect}. To end the limit, run: authmesh cache on`;
}

function renderReport(report, limit) {
  const tokens = `about ${number(Math.min(report.tokens, report.misses))} distinct tokens`;
  const size = report.suggested_verdict_bytes && bytes(report.suggested_verdict_bytes).replace(".0 ", "");
  const summary = h(
    "div",
    { class: "state neutral" },
    h("strong", {}, topClientSummary(report)),
    report.misses > 0 &&
      note(`${number(report.misses)} misses for ${tokens} in the last ${duration(report.covers_seconds)}.`),
    size && h("p", {}, `The L1 token cache is full. To fit all tokens, set cache.verdict_bytes = "${size}".`),
    limit && h("p", {}, describeLimit(limit)),
  );
  if (report.misses === 0) return [summary];
  const causeRow = (cause) => [
    clientName(cause),
    numberCell(number(cause.misses)),
    numberCell(share(cause.misses, report.misses)),
  ];
  const clientRow = (client) => [
    ...causeRow(client),
    ...[number(client.users), client.calls_per_miss.toFixed(1), duration(client.lifetime_seconds)].map(numberCell),
    client.advice,
  ];
  const causes = (title, column, list, empty) =>
    h("div", {}, h("h2", {}, title), table([column, "Misses", "Share"], list.map(causeRow), { empty, layout: "grid" }));
  const columns = ["Client", "Misses", "Share", "Users", "Requests/miss", "Token lifetime", "Advice"];
  return [
    summary,
    h("h2", {}, "Clients"),
    table(columns, report.clients.map(clientRow)),
    h(
      "div",
      { class: "halves" },
      causes("Issuers", "Issuer", report.issuers),
      causes("User agents", "User agent", report.user_agents, "No request had a User-Agent header."),
    ),
  ];
}

export default function misses({ container, heading, may, attempt, read }) {
  const [list, clearStatus] = [h("div", {}), h("p", { role: "status" })];
  const clear = () =>
    attempt(async () => {
      if (!(await confirm("Clear the caches of all nodes?", EFFECT_OF_CLEARING, "Clear"))) return;
      const { state } = await api("clear", { method: "POST" });
      clearStatus.textContent =
        state === "committed"
          ? "Caches cleared: every node verifies each token again."
          : "Cache cleared on this node. The other nodes will follow when Redis or the network recovers.";
    });
  if (may("admin")) heading.append(h("button", { type: "button", onclick: clear }, "Clear caches…"));
  container.append(h("p", { class: "dim lead" }, INTRODUCTION), clearStatus, list);
  return repeat(5, () =>
    read(async () => {
      const [report, stats, namespaces] = await Promise.all([api("misses"), api("stats"), api("namespaces")]);
      list.replaceChildren(...renderReport(report, stats.verdict_age_limit), ...renderNamespaces(namespaces));
    }),
  );
}
