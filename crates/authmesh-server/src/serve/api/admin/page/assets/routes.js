// The view of the routes that the node has loaded.
import { api, repeat } from "./api.js";
import { duration, h, table } from "./dom.js";

const ROUTE_COLUMNS = ["Route", "Methods", "Requires", "While blind", "Options"];
const ROUTES_NOTE = "The first route that matches a request applies. A path also covers the paths below it.";

/** The node limits the number of routes, and this view has no filter, so its table shows all rows. */
const maxRows = Infinity;

const lines = (items) =>
  items.some(Boolean) &&
  h(
    "div",
    { class: "lines" },
    items.map((item) => item && h("div", {}, item)),
  );

/** "scope a and b", or `false` if there are no values. */
function requirement(name, values, conjunction) {
  return (
    values.length > 0 && [
      `${name} `,
      ...values.flatMap((value, at) => [at > 0 && ` ${conjunction} `, h("code", {}, value)]),
    ]
  );
}

function requirements(route) {
  if (route.public) return h("span", { class: "badge" }, "public");
  const claims = Map.groupBy(route.claims, (claim) => claim.split("=")[0]);
  const all = lines([
    requirement("scope", route.scopes_all, "and"),
    ...route.scopes_any.map((scopes) => requirement("scope", scopes, "or")),
    requirement("role", route.roles_all, "and"),
    requirement("role", route.roles_any, "or"),
    ...[...claims.values()].map((values) => requirement("claim", values, "or")),
    requirement("audience", route.audience, "or"),
  ]);
  return all || "any valid token";
}

function whileBlind({ public: isPublic, serves_blind_seconds: limit }) {
  if (isPublic || limit == null) return "serves";
  return limit === 0 ? "returns 503" : `serves for ${duration(limit)}`;
}

const options = (route) =>
  lines([
    route.sensitive && "sensitive",
    route.max_age_seconds != null && `verifies again after ${duration(route.max_age_seconds)}`,
    route.share != null && `caches ${+(100 * route.share).toFixed(2)} % of requests`,
    route.shadow && "shadow mode",
    route.resource && `resource ${route.resource}`,
  ]);

const routeRow = (route, name) => [
  name,
  route.methods.join(", ") || "all",
  requirements(route),
  whileBlind(route),
  options(route),
];

function renderRoutes({ routes, fallback }) {
  const name = ({ host, path }) => h("div", {}, path, host && h("div", { class: "dim" }, `on ${host}`));
  const rows = routes.map((route) => routeRow(route, name(route)));
  const others = h("span", { class: "dim" }, routes.length > 0 ? "All other requests" : "All requests");
  return table(ROUTE_COLUMNS, [...rows, routeRow(fallback, others)], { maxRows });
}

export default function routes({ container, read }) {
  const list = h("div", {});
  container.append(h("p", { class: "dim lead" }, ROUTES_NOTE), list);
  return repeat(5, () => read(async () => list.replaceChildren(renderRoutes(await api("routes")))));
}
