// The first view: the node's problems and the last hour's figures. `open` in the health report is a circuit breaker.
import { api, repeat } from "./api.js";
import { bytes, chart, confirm, count, duration, h, micros, number, rate, sentence, share, table, text } from "./dom.js";
import { advice, topClientSummary, nameCell } from "./misses.js";
import { nodeProblems } from "./nodes.js";

const MAX_SAMPLES = 360;

/** Everything that needs attention, worst first, as [severity, description, remedy]. */
function findProblems(health, limit, nodes) {
  const problems = [];
  if (limit) {
    const effect = limit.max_age_seconds === 0 ? "every token on every request" : `cached tokens again after ${duration(limit.max_age_seconds)}`;
    problems.push(["warn", `The cache is limited: this node verifies ${effect}.`, "An operator set this limit for debugging. The limit expires automatically. To remove it now, run: authmesh cache on"]);
  }
  if (!health.coherent) {
    const description = health.blind_for_seconds == null ? "This node has not loaded the revocations yet." : `This node has been blind for ${duration(health.blind_for_seconds)}: it cannot prove that it has every revocation.`;
    const effect = health.ready ? "The node may accept tokens that were revoked during this time. Sensitive routes return 503." : "The node returns 503 until it has the revocations.";
    problems.push(["bad", description, `${effect} ${sentence(health.trouble ?? "Check the node’s connection to Redis and to the other nodes")}`]);
  } else if (health.redis === "unavailable") {
    problems.push(["warn", "Redis is unavailable.", `The nodes still exchange revocations through gossip. ${sentence(health.trouble)}`]);
  } else if (health.trouble) {
    problems.push(["bad", "This node has a problem with Redis.", sentence(health.trouble)]);
  }
  if (health.database_trouble) problems.push(["bad", "This node cannot use its token records.", sentence(health.database_trouble)]);
  for (const issuer of health.issuers) {
    const cause = issuer.trouble && sentence(issuer.trouble);
    if (!issuer.trusted) problems.push(["bad", `This node has no trusted signing keys for ${issuer.issuer}. Requests with tokens from this issuer get 503.`, cause]);
    else problems.push(["warn", `The JWKS of ${issuer.issuer} cannot be fetched. The cached signing keys remain trusted for another ${duration(issuer.trusted_seconds)}.`, cause]);
  }
  for (const recheck of health.rechecks) {
    if (recheck.all_inactive) problems.push(["bad", `Rechecks at ${recheck.issuer} reject every token.`, sentence(recheck.trouble)]);
    else if (recheck.open) problems.push(["warn", `Rechecks at ${recheck.issuer} are failing. Disabled users keep their access.`, recheck.trouble && sentence(recheck.trouble)]);
  }
  for (const upstream of health.upstreams) {
    if (upstream.all_inactive) problems.push(["warn", `Recent tokens of ${upstream.issuer} all got 401.`, sentence(upstream.trouble)]);
    else if (upstream.trouble || upstream.open) problems.push([upstream.open ? "bad" : "warn", `Calls to ${upstream.issuer} to verify tokens are failing. Requests with uncached tokens get 503.`, upstream.trouble && sentence(upstream.trouble)]);
  }
  if (nodes) problems.push(...nodeProblems(nodes));
  return problems.sort(([a], [b]) => (a === b ? 0 : a === "bad" ? -1 : 1));
}

const REDIS = { connected: "Redis is connected.", unavailable: "Redis is unavailable.", not_used: "Redis is not used." };

function state(health, problems, nodes) {
  if (problems.length === 0) {
    const nodeSummary = nodes?.total > 1 ? ` All ${number(nodes.total)} nodes are live.` : "";
    return h("div", { class: "state" }, h("strong", {}, "This node is healthy."), h("span", { class: "dim" }, `The node has every revocation and the signing keys of every issuer. ${REDIS[health.redis]}${nodeSummary}`));
  }
  const severity = problems.some(([severity]) => severity === "bad") ? "bad" : "warn";
  const items = problems.slice(0, 5).map(([, description, remedy]) => h("div", {}, h("strong", {}, description), remedy && h("p", {}, remedy)));
  const overflowNote = problems.length > 5 && h("p", { class: "dim" }, `${count(problems.length - 5, "more problem")}: see `, h("a", { href: "#issuers" }, "Issuers"), " and ", h("a", { href: "#nodes" }, "Nodes"), ".");
  return h("div", { class: `state ${severity}` }, items, overflowNote);
}

const acceptedCount = (sample) => sample.hits + sample.verified + sample.l2;
const requestCount = (sample) => acceptedCount(sample) + sample.refused + sample.could_not_answer;

/** The rate per second between consecutive samples. The counters of a restarted node begin at 0. */
function rates(samples, count) {
  return samples.slice(1).map((sample, at) => Math.max(0, count(sample) - count(samples[at])) / Math.max(1, sample.at - samples[at].at));
}

/** The L1 hit rate in each interval, or `null` if no token was accepted. */
function hitRates(samples) {
  return samples.slice(1).map((sample, at) => {
    const all = acceptedCount(sample) - acceptedCount(samples[at]);
    return all > 0 ? (sample.hits - samples[at].hits) / all : null;
  });
}

function tile(name, value, note, values) {
  return h("div", { class: "card tile" }, h("span", { class: "dim" }, name), h("b", {}, value), h("span", { class: "dim note" }, note), values && chart(values, `${name} in the last hour`));
}

function tiles(samples, { latency }, stats) {
  const [last, first] = [samples.at(-1), samples[0]];
  const currentRate = (count) => rates(samples.slice(-2), count)[0] ?? 0;
  const hourTotal = (count) => (first === last ? count(last) : count(last) - count(first));
  const latencyLabels = ({ p50_microseconds: p50, p99_microseconds: p99 }) => [micros(p50), p50 == null ? "none in the last hour" : `p99: ${micros(p99)}`];
  const [used, limit] = [stats.verdict_bytes + stats.entry_bytes, stats.memory_bytes_limit];
  return h("div", { class: "tiles" },
    tile("Requests per second", rate(currentRate(requestCount)), `${number(hourTotal(requestCount))} in the last hour`, rates(samples, requestCount)),
    tile("L1 hit rate", share(hourTotal((sample) => sample.hits), hourTotal(acceptedCount)), `${count(hourTotal((sample) => sample.verified), "token")} verified`, hitRates(samples)),
    tile("Rejected tokens per second", rate(currentRate((sample) => sample.refused)), `${number(hourTotal((sample) => sample.refused))} in the last hour`, rates(samples, (sample) => sample.refused)),
    tile("503 responses per second", rate(currentRate((sample) => sample.could_not_answer)), `${number(hourTotal((sample) => sample.could_not_answer))} in the last hour`, rates(samples, (sample) => sample.could_not_answer)),
    tile("L1 hit latency (p50)", ...latencyLabels(latency.hits), samples.map((sample) => sample.hit_p99)),
    tile("Miss latency (p50)", ...latencyLabels(latency.misses), samples.map((sample) => sample.miss_p99)),
    tile("L1 cache memory", bytes(used), `${share(used, limit)} of ${bytes(limit)}`, samples.map((sample) => sample.verdict_bytes + sample.entry_bytes)),
    tile("Provider calls saved", number(Math.max(0, acceptedCount(last) - last.key_fetches)), `${count(last.key_fetches, "JWKS fetch", "es")} since startup`, rates(samples, acceptedCount)));
}

function reasons(refusals) {
  const rows = refusals.sort((a, b) => b.count - a.count).map((refusal) => [text(refusal.title), number(refusal.count)]);
  return h("div", {}, h("h2", {}, "Rejected requests by reason"),
    table(["Reason", "Last hour"], rows, { empty: "No requests were rejected in the last hour." }),
    rows.length > 0 && h("p", { class: "dim" }, "To investigate one user or request, see ", h("a", { href: "#refused" }, "Rejections"), "."));
}

function missesByClient(report) {
  const rows = report.clients.slice(0, 8).map((client) => [nameCell(client), share(client.misses, report.misses), advice(client)]);
  return h("div", {}, h("h2", {}, "Clients with the most cache misses"), table(["Client", "Share", "Recommendation"], rows, { empty: topClientSummary(report) }));
}

export default function overview({ container, may, attempt, read }) {
  const health = h("div", { "aria-live": "polite" });
  const figures = h("div", {});
  const causes = h("div", { class: "halves" });
  const clearStatus = h("span", { class: "dim", role: "status" });
  const clear = () => attempt(async () => {
    const effect = "Every node evicts all cached tokens, frees their memory, and verifies each token again on its next use. Users stay signed in, and revocations remain in effect. Providers that verify tokens for authmesh (introspection or userinfo) will receive a burst of requests.";
    if (!(await confirm("Clear the caches of all nodes?", effect, "Clear"))) return;
    const { state } = await api("clear", { method: "POST" });
    clearStatus.replaceChildren(state === "committed" ? "Caches cleared: every node verifies each token again." : "Cache cleared on this node. The other nodes will clear their caches when Redis or the network recovers.");
  });
  container.append(health, figures, may("admin") ? h("div", { class: "row" }, h("button", { type: "button", class: "danger", onclick: clear }, "Clear caches…"), clearStatus) : "", causes);
  let [lastSignature, samples, nodes] = ["", [], null];
  // The member list may be unavailable without Redis. The health report then explains the problem.
  const stopMemberPolling = repeat(15, async () => { nodes = await api("members?limit=3").catch(() => null); });
  const stopPolling = repeat(3, () => read(async () => {
    const [healthReport, lastHour, stats, misses] = await Promise.all([api("health?troubled=true"), api(`history?after=${samples.at(-1)?.at ?? 0}`), api("stats"), api("misses")]);
    // Announced to screen readers only if it has changed.
    const problems = findProblems(healthReport, stats.verdict_age_limit, nodes);
    const signature = JSON.stringify([healthReport.redis, nodes?.total, ...problems.map(([severity, description]) => severity + description.replace(/\d+/g, ""))]);
    if (signature !== lastSignature) health.replaceChildren(state(healthReport, problems, nodes));
    lastSignature = signature;
    samples = [...samples, ...lastHour.samples].slice(-MAX_SAMPLES);
    if (samples.length > 0) figures.replaceChildren(tiles(samples, lastHour, stats));
    causes.replaceChildren(reasons(lastHour.refusals), missesByClient(misses));
  }));
  return () => { stopMemberPolling(); stopPolling(); };
}
