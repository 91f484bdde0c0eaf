// The view of the clients, issuers and user agents that cause cache misses.
import { api, repeat } from "./api.js";
import { bytes, duration, h, number, share, table, text } from "./dom.js";

export const nameCell = (cause) => text(cause.name || "(none)");

/** The cell with the recommendation for a client. */
export const advice = (client) => text(client.advice ?? "No recommendation.");

/** A sentence about the client that causes the most misses. */
export function topClientSummary(report) {
  const first = report.clients[0];
  if (!first) return "No cache misses.";
  return `${first.name || "Clients without an ID"} caused ${share(first.misses, report.misses)} of all cache misses.`;
}

export default function misses({ container, read }) {
  const list = h("div", {});
  container.append(h("p", { class: "dim" }, "This node verifies a token the first time it sees the token (a cache miss). Later requests with the same token are served from the L1 (in-process) cache. The usual cause of many misses is a client that fetches a new token for every request."), list);
  return repeat(5, () => read(async () => {
    const report = await api("misses");
    if (report.misses === 0) {
      list.replaceChildren(h("div", { class: "state" }, h("strong", {}, "No cache misses in the last hour."), h("span", { class: "dim" }, "When requests arrive, this page shows which clients cause the most misses.")));
      return;
    }
    const advisedClient = report.clients.find((client) => client.advice);
    const rows = report.clients.map((client) => [nameCell(client), number(client.misses), share(client.misses, report.misses), number(client.users), client.calls_per_miss.toFixed(1),
      duration(client.lifetime_seconds), advice(client)]);
    const causeRows = (causes) => causes.map((cause) => [nameCell(cause), number(cause.misses), share(cause.misses, report.misses)]);
    list.replaceChildren(
      h("div", { class: `state ${advisedClient ? "warn" : ""}` }, h("strong", {}, topClientSummary(report)),
        h("span", { class: "dim" }, `${number(report.misses)} misses for about ${number(Math.min(report.tokens, report.misses))} distinct tokens in the last ${duration(report.covers_seconds)}.`),
        advisedClient && h("p", {}, `${advisedClient.name || "Clients without an ID"}: ${advisedClient.advice}`),
        report.suggested_verdict_bytes && h("p", {}, `The L1 token cache is full. To fit all tokens, set cache.verdict_bytes = "${bytes(report.suggested_verdict_bytes).replace(".0 ", "")}".`)),
      h("h2", {}, "Clients"), table(["Client", "Misses", "Share", "Users", "Requests per miss", "Token lifetime", "Recommendation"], rows),
      h("div", { class: "halves" },
        h("div", {}, h("h2", {}, "Issuers"), table(["Issuer", "Misses", "Share"], causeRows(report.issuers))),
        h("div", {}, h("h2", {}, "User agents"), table(["User agent", "Misses", "Share"], causeRows(report.user_agents), { empty: "No request had a User-Agent header." }))));
  }));
}
