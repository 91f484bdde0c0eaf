// The view of the services that use a package, with what their workers have reported to this node.
import { api, repeat } from "./api.js";
import { bytes, duration, h, micros, note, number, numberCell, share, table } from "./dom.js";

const MAX_ADDRESSES = 10;
const MAX_OVERVIEW_ROWS = 6;
const COLUMNS = ["Service", "State", "Package", "Workers", "Checks", "Hit rate", "Mean miss", "Rejected"];
const SCOPE_NOTE =
  "This view shows only the workers that follow this node, and counts from the node’s start. " +
  "For the whole cluster, add up the nodes’ metrics.";
const NO_SERVICES = "No service is configured. To use a package, add the service’s name to server.followers.";

const checkCount = ({ counts }) => counts.hits + counts.misses;
const reasons = ({ counts }) => Object.entries(counts.rejections).filter(([, count]) => count > 0);

/** The state of a service, as [CSS class, name]. A service that is not connected may follow another node. */
function serviceState({ name, workers, blind_workers: blind, streams }, problems) {
  if (problems.some(({ kind, subject }) => kind === "follower_refused" && subject === name)) return ["bad", "refused"];
  if (blind > 0) return ["bad", blind < workers ? `${number(blind)} blind` : "blind"];
  if (workers > 0) return ["good", "coherent"];
  return streams > 0 ? ["warn", "not reporting"] : ["dim", "not at this node"];
}

function renderServices(services, problems) {
  const rows = services.map((service) => {
    const { hits, misses, miss_ms: missTime } = service.counts;
    const [tone, state] = serviceState(service, problems);
    const figures = [
      number(service.workers),
      number(checkCount(service)),
      share(hits, checkCount(service)),
      micros(missTime > 0 && misses > 0 ? (1000 * missTime) / misses : null),
      number(reasons(service).reduce((sum, [, count]) => sum + count, 0)),
    ];
    const badge = h("span", { class: `badge ${tone}` }, state);
    return [service.name, badge, service.packages.join(", "), ...figures.map(numberCell)];
  });
  return table(COLUMNS, rows, { empty: NO_SERVICES });
}

/** The section of the overview: services with a fault, and then the busiest. Empty if no service uses this node. */
export function renderTopServices({ services }, { problems }) {
  const hasFault = (service) => serviceState(service, problems)[0] === "bad";
  const shown = services
    .filter((service) => hasFault(service) || service.streams + service.workers + checkCount(service) > 0)
    .sort((a, b) => hasFault(b) - hasFault(a) || checkCount(b) - checkCount(a))
    .slice(0, MAX_OVERVIEW_ROWS);
  if (shown.length === 0) return [];
  return [
    h("h2", {}, "Services at this node"),
    renderServices(shown, problems),
    note("Counted since the node started. For all details, see ", h("a", { href: "#services" }, "Services"), "."),
  ];
}

function renderRejections(services) {
  const rows = services
    .flatMap((service) => reasons(service).map(([reason, count]) => ({ name: service.name, reason, count })))
    .sort((a, b) => b.count - a.count)
    .map(({ name, reason, count }) => [name, reason.replaceAll("_", " "), numberCell(number(count))]);
  const empty = "No service has reported a rejection.";
  return table(["Service", "Reason", "Tokens"], rows, { empty, maxRows: Infinity, layout: "grid" });
}

function renderCaches(services) {
  const rows = services
    .filter((service) => service.workers + checkCount(service) > 0)
    .map(({ name, cached, counts, cache_bytes: cacheSize, revocation_bytes: revocationSize }) => {
      const sizes = [cacheSize, revocationSize].map((size) => (size == null ? "–" : bytes(size)));
      const figures = [number(cached), ...sizes, number(counts.stale), duration(counts.blind_ms / 1000)];
      return [name, ...figures.map(numberCell)];
    });
  const columns = ["Service", "Cached tokens", "Cache memory", "Revocation memory", "Served stale", "Time blind"];
  return table(columns, rows, { empty: "No service has reported." });
}

/** One row for each service, because a service may have thousands of processes. */
function renderStreams(followers) {
  const rows = [...Map.groupBy(followers, (follower) => follower.name)].map(([name, streams]) => {
    const addresses = [...new Set(streams.map((stream) => stream.address?.replace(/:\d+$/, "") ?? "unknown"))];
    const more = addresses.length > MAX_ADDRESSES ? ` and ${number(addresses.length - MAX_ADDRESSES)} more` : "";
    const [oldest, newest] = [streams[0], streams.at(-1)].map((stream) => duration(stream.connected_seconds));
    const age = oldest === newest ? oldest : `${newest} to ${oldest}`;
    return [name, number(streams.length), addresses.slice(0, MAX_ADDRESSES).join(", ") + more, age];
  });
  const empty = "No service is connected to this node.";
  return table(["Service", "Streams", "From", "Connected for"], rows, { empty });
}

const section = (title, content) => h("div", {}, h("h2", {}, title), content);

export default function servicesView({ container, read }) {
  const content = h("div", {});
  container.append(h("p", { class: "dim lead" }, SCOPE_NOTE), content);
  return repeat(5, () =>
    read(async () => {
      const [{ services, followers }, health] = await Promise.all([api("followers"), api("health?troubled=true")]);
      content.replaceChildren(renderServices(services, health.problems));
      if (services.length === 0) return;
      content.append(
        section("Caches", renderCaches(services)),
        section("Rejections by reason", renderRejections(services)),
        section("Revocation streams", renderStreams(followers)),
      );
    }),
  );
}
