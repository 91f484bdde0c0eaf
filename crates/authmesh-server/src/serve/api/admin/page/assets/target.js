// Form fields for the target of a revocation: a kind, a value, and an issuer if there are several.

import { api } from "./api.js";
import { field, h } from "./dom.js";

const KINDS = { subject: "User (sub)", session: "Session (sid)", claim: "Claim, such as the tenant", client: "Client", jti: "Token ID (jti)", token: "Token" };

/** A choice among the configured issuers, which is hidden if there is only one. `lastOption` follows the issuers. */
export function issuerField({ attempt, defaultIssuer }, lastOption) {
  const select = h("select", { name: "issuer" });
  const label = field("Issuer", select);
  label.hidden = true;
  let urls = [];
  attempt(async () => {
    const { issuers, upstreams } = await api("health");
    const configured = [...issuers, ...upstreams].filter((issuer) => !issuer.template);
    urls = [...new Set(configured.map((issuer) => issuer.issuer))];
    select.replaceChildren(...urls.map((url) => h("option", { selected: url === defaultIssuer }, url)));
    if (lastOption && urls.length > 1) select.append(lastOption);
    label.hidden = urls.length < 2;
  });
  return { field: label, urls: () => urls, chosen: () => (select.value ? { issuer: select.value } : {}) };
}

/** The names of the revocation kinds, as used within a sentence. */
export const NAMES = { subject: "user", session: "session", client: "client", jti: "token ID" };

export function targetFields(context) {
  const kind = h("select", { name: "kind" }, Object.entries(KINDS).map(([id, name]) => h("option", { value: id }, name)));
  const claim = h("input", { name: "claim", value: "tenant", required: true, list: "claims", autocomplete: "off", spellcheck: "false" });
  const claimField = field("Claim", claim);
  const names = h("datalist", { id: "claims" }, ["tenant", "roles", "groups"].map((name) => h("option", { value: name })));
  const value = h("input", { name: "value", required: true, autocomplete: "off", spellcheck: "false" });
  const allIssuers = h("option", {}, "All issuers");
  const issuer = issuerField(context, allIssuers);
  const updateVisibility = () => {
    claimField.hidden = claim.disabled = kind.value !== "claim";
    issuer.field.classList.toggle("gone", kind.value === "token");
    allIssuers.disabled = kind.value !== "subject";
    if (allIssuers.disabled) allIssuers.selected = false;
  };
  kind.addEventListener("input", updateVisibility);
  updateVisibility();
  const enteredValue = () => value.value.trim();
  return {
    fields: [field("Target", kind), claimField, names, field("Value", value, true), issuer.field],
    issuers: issuer.urls,
    isValid: () => claim.reportValidity() && value.reportValidity(),
    /** The target's description for the operator. */
    name: () => (kind.value === "claim" ? `${claim.value.trim()}=${enteredValue().slice(0, 60)}` : kind.value === "token" ? "this token" : `${NAMES[kind.value]} ${enteredValue().slice(0, 60)}${allIssuers.selected ? " at all issuers" : ""}`),
    /** The target's fields for the admin API. */
    order: () => {
      if (kind.value === "token") return { token: enteredValue() };
      const selector = kind.value === "claim" ? { claims: [`${claim.value.trim()}=${enteredValue()}`] } : { [kind.value]: enteredValue() };
      return { ...selector, ...(allIssuers.selected ? { all_issuers: true } : issuer.chosen()) };
    },
  };
}
