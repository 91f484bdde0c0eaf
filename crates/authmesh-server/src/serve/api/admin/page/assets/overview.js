// The first view: the node's problems and the last hour's statistics.
import { api, repeat } from "./api.js";
import { bytes, chart, count, duration, h, micros, note, number, numberCell, rate, share, table } from "./dom.js";
import { clientName, topClientSummary } from "./misses.js";
import { busiestNamespaces, renderWrites } from "./namespaces.js";
import { MAX_ROWS, findTroubledNodes, renderTroubledNodes } from "./nodes.js";
import { renderHealth } from "./problems.js";
import { renderTopServices } from "./services.js";

const MAX_SAMPLES = 360;

const acceptedCount = (sample) => sample.hits + sample.verified + sample.l2 + sample.stale;
const checkCount = (sample) => acceptedCount(sample) + sample.refused + sample.could_not_answer;
const providerCallCount = (sample) => sample.key_fetches + sample.provider_calls;
const totalCount = (refusals) => refusals.reduce((sum, refusal) => sum + refusal.count, 0);

/** The rate per second between consecutive samples. The counters of a restarted node begin at 0. */
function rates(samples, count) {
  return samples
    .slice(1)
    .map((sample, at) => Math.max(0, count(sample) - count(samples[at])) / Math.max(1, sample.at - samples[at].at));
}

/** The L1 hit rate in each interval, or `null` if no token was accepted. */
function hitRates(samples) {
  return samples.slice(1).map((sample, at) => {
    const all = acceptedCount(sample) - acceptedCount(samples[at]);
    return all > 0 ? (sample.hits - samples[at].hits) / all : null;
  });
}

function tile(name, value, detail, values) {
  return h(
    "div",
    { class: "card tile" },
    h("span", { class: "dim" }, name),
    h("b", {}, value),
    h("span", { class: "dim detail" }, detail),
    chart(values, `${name} in the last hour`),
  );
}

function tiles(samples, { latency, refusals }, stats) {
  const [last, first] = [samples.at(-1), samples[0]];
  // In a node's first hour, the total includes what happened before the first sample.
  const hourTotal = (count) => count(last) - (samples.length < MAX_SAMPLES ? 0 : count(first));
  const rateTile = (name, count, total = hourTotal(count)) => {
    const values = rates(samples, count);
    return tile(name, rate(values.at(-1) ?? 0), `${number(total)} in the last hour`, values);
  };
  const latencyTile = (name, { p50_microseconds: p50, p99_microseconds: p99 }, field) =>
    tile(
      name,
      micros(p50),
      p50 == null ? "none measured" : `p99: ${micros(p99)}`,
      samples.map((sample) => sample[field]),
    );
  const [verified, stale] = [hourTotal((sample) => sample.verified), hourTotal((sample) => sample.stale)];
  const misses = `${count(verified, "token")} verified${stale > 0 ? `, ${number(stale)} served stale` : ""}`;
  const ageLimit = stats.verdict_age_limit && `cache limited to ${duration(stats.verdict_age_limit.max_age_seconds)}`;
  // The samples cover up to 10 minutes more than the table of reasons, which this total has to agree with.
  const rejected = totalCount(refusals);
  const calls = (field) => number(hourTotal((sample) => sample[field]));
  const [used, limit] = [stats.verdict_bytes + stats.entry_bytes, stats.memory_bytes_limit];
  return h(
    "div",
    { class: "tiles" },
    rateTile("Checks per second", checkCount),
    tile(
      stats.counts.follower_hits > 0 ? "Hit rate with services" : "L1 hit rate",
      share(
        hourTotal((sample) => sample.hits),
        hourTotal(acceptedCount),
      ),
      ageLimit || misses,
      hitRates(samples),
    ),
    rateTile("Rejections per second", (sample) => sample.rejected_requests, rejected),
    rateTile("503s per second", (sample) => sample.could_not_answer),
    latencyTile("L1 hit latency (p50)", latency.hits, "hit_p99"),
    latencyTile("Miss latency (p50)", latency.misses, "miss_p99"),
    tile(
      "L1 cache memory",
      bytes(used),
      `${share(used, limit)} of ${bytes(limit)}`,
      samples.map((sample) => sample.verdict_bytes + sample.entry_bytes),
    ),
    tile(
      "Provider calls, last hour",
      number(hourTotal(providerCallCount)),
      `${calls("key_fetches")} JWKS, ${calls("provider_calls")} token checks`,
      rates(samples, providerCallCount),
    ),
  );
}

function reasons(refusals) {
  // Proxies and services spell a reason differently, and some reasons of services have no title.
  const rows = [...Map.groupBy(refusals, ({ title }) => title[0].toUpperCase() + title.slice(1).replaceAll("_", " "))]
    .map(([title, group]) => ({ title, total: totalCount(group) }))
    .sort((a, b) => b.total - a.total)
    .map(({ title, total }) => [title, numberCell(number(total))]);
  return h(
    "div",
    {},
    h("h2", {}, "Rejections by this node and its services"),
    table(["Reason", "Last hour"], rows, { empty: "No requests were rejected in the last hour.", layout: "grid" }),
    rows.length > 0 &&
      note("To investigate one user or request, see ", h("a", { href: "#refused" }, "Rejections"), "."),
  );
}

function missesByClient(report) {
  const rows = report.clients
    .slice(0, 8)
    .map((client) => [clientName(client), numberCell(share(client.misses, report.misses))]);
  return h(
    "div",
    {},
    h("h2", {}, "Clients with the most cache misses"),
    table(["Client", "Share"], rows, { empty: topClientSummary(report), layout: "grid" }),
    rows.length > 0 && note("For recommendations, see ", h("a", { href: "#misses" }, "Cache misses"), "."),
  );
}

function describeRedisTime({ redis }, { redis_round_trip_ms: time }) {
  if (redis !== "connected" || time == null) return "";
  return `Redis responds in ${time < 1 ? "under 1" : number(time)} ms`;
}

export default function overview({ container, heading, may, read }) {
  const [health, figures, causes] = [h("div", {}), h("div", {}), h("div", { class: "halves" })];
  const [services, troubledNodes, writes] = [h("div", {}), h("div", {}), h("div", { class: "writes" })];
  // Screen readers announce only this, because the ages in the list change all the time.
  const announcement = h("p", { class: "hidden-visually", "aria-live": "polite" });
  const nodeCount = h("a", { href: "#nodes" });
  const redisTime = h("span", { class: "dim" });
  const openForm = () => {
    location.hash = "revocations";
    addEventListener("hashchange", () => document.querySelector("input[name=value]")?.focus(), { once: true });
  };
  heading.append(redisTime, nodeCount);
  if (may("revoke"))
    heading.append(h("button", { type: "button", class: "primary", onclick: openForm }, "Sign a user out"));
  container.append(announcement, health, troubledNodes, figures, services, causes);
  let [samples, troubled] = [[], []];
  // Without Redis and gossip, the node has no list of members. Its list of problems then says why.
  const stopMemberPolling = repeat(5, async () => {
    const nodes = await api(`members?limit=${MAX_ROWS}`).catch(() => null);
    nodeCount.textContent = nodes?.total > 1 ? `${number(nodes.live)} of ${number(nodes.total)} nodes live` : "";
    troubled = nodes ? findTroubledNodes(nodes, troubled) : [];
    troubledNodes.replaceChildren(...renderTroubledNodes(troubled));
  });
  let lastReading = null;
  // Nodes share these counters every 10 s, so another interval would make the rates jump.
  const stopWritePolling = repeat(10, async () => {
    const report = await api("namespaces").catch(() => null);
    if (!report) return;
    const reading = { ...report, at: performance.now() / 1000 };
    const busiest = busiestNamespaces(reading, lastReading);
    lastReading = reading;
    writes.replaceChildren(...renderWrites(busiest));
    if (busiest.some(({ refusalRate }) => refusalRate > 0)) figures.before(writes);
    else figures.after(writes);
  });
  const stopPolling = repeat(3, () =>
    read(async () => {
      const paths = ["health?troubled=true", `history?after=${samples.at(-1)?.at ?? 0}`, "stats", "misses", "followers"];
      const [report, lastHour, stats, misses, followers] = await Promise.all(paths.map((path) => api(path)));
      health.replaceChildren(renderHealth(report));
      redisTime.textContent = describeRedisTime(report, stats);
      const summary = `Status: ${report.status}, ${count(report.problems.length, "problem")}`;
      if (announcement.textContent !== summary) announcement.textContent = summary;
      samples = [...samples, ...lastHour.samples].slice(-MAX_SAMPLES);
      if (samples.length > 0) figures.replaceChildren(tiles(samples, lastHour, stats));
      services.replaceChildren(...renderTopServices(followers, report));
      causes.replaceChildren(reasons(lastHour.refusals), missesByClient(misses));
    }),
  );
  return () => {
    stopMemberPolling();
    stopWritePolling();
    stopPolling();
  };
}
