// The view of the issuers. `upstreams` verify tokens at the provider, and are `open` while their circuit breaker is.
import { api, repeat } from "./api.js";
import { duration, h, number, sentence, table, text } from "./dom.js";

/** The state of an issuer with a JWKS, as [severity, description]. */
function issuerState(issuer) {
  if (issuer.on_trial) return ["dim", "no valid token seen yet"];
  if (!issuer.trusted) return ["bad", "no trusted signing keys: requests get 503"];
  return [issuer.trouble ? "warn" : "good", `signing keys trusted for another ${duration(issuer.trusted_seconds)}`];
}

/** The state of a provider that verifies tokens itself, as [severity, description]. */
function upstreamState(upstream) {
  if (upstream.open) return ["bad", "provider unavailable: uncached tokens get 503"];
  if (upstream.all_inactive) return ["warn", "the provider reports every token as inactive"];
  return upstream.trouble ? ["warn", "the last call to the provider failed"] : ["good", "tokens are verified by the provider"];
}

export default function issuers({ container, may, attempt, read }) {
  const filter = h("input", { type: "search", "aria-label": "Filter issuers", placeholder: "Issuer URL" });
  const list = h("div", {});
  container.append(h("form", { class: "filter", onsubmit: (event) => event.preventDefault() }, filter), list);
  let entries = [];

  const refresh = (issuer, button) => attempt(async () => {
    button.disabled = true;
    try {
      await api("keys/refresh", { method: "POST", body: { issuer } });
    } finally {
      button.disabled = false;
    }
    await load();
  });

  const renderRow = ({ issuer, state: [severity, description], keys, age_seconds: age, trouble }) => {
    const button = h("button", { type: "button", onclick: () => refresh(issuer, button) }, "Fetch keys");
    const lastFetch = keys == null ? "" : age == null ? "never" : `${duration(age)} ago`;
    return [text(issuer), text(h("span", { class: severity }, description)), keys == null ? "" : number(keys), lastFetch, text(trouble && sentence(trouble)), keys != null && may("admin") ? button : ""];
  };

  const draw = () => {
    const query = filter.value.trim().toLowerCase();
    const matches = entries.filter((issuer) => issuer.issuer.toLowerCase().includes(query));
    list.replaceChildren(table(["Issuer", "State", "Signing keys", "Last fetched", "Error", ""], matches.map(renderRow), { empty: "No issuers match the filter." }));
  };

  const load = () => read(async () => {
    const health = await api("health");
    const severities = ["bad", "warn", "good", "dim"];
    const all = [...health.issuers.map((issuer) => ({ ...issuer, state: issuerState(issuer) })), ...health.upstreams.map((upstream) => ({ ...upstream, state: upstreamState(upstream) }))];
    entries = all.sort((a, b) => severities.indexOf(a.state[0]) - severities.indexOf(b.state[0]) || a.issuer.localeCompare(b.issuer));
    draw();
  });
  filter.addEventListener("input", draw);
  return repeat(5, load);
}
