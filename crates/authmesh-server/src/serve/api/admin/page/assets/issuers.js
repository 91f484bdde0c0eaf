// The view of the issuers.
import { api, repeat } from "./api.js";
import { duration, filterForm, h, number, numberCell, sentence, table } from "./dom.js";
import { TONES } from "./problems.js";

/** The cells about an issuer's JWKS: the number of keys, the last fetch, and how long the keys remain trusted. */
function keyCells({ keys, source, age_seconds: age, trusted, trusted_seconds: trustedSeconds }) {
  if (keys == null) return [numberCell("–"), "–", "–"];
  const cell = (text) => h("td", { class: "time" }, text);
  if (source === "local") return [numberCell(number(keys)), cell("local keys"), cell(trusted ? "no limit" : "–")];
  return [
    numberCell(number(keys)),
    cell(age == null ? "never" : `${duration(age)} ago`),
    cell(trusted ? duration(trustedSeconds) : "–"),
  ];
}

const describeProblem = ({ severity, summary }) =>
  h("a", { href: "#overview", class: TONES[severity] }, sentence(summary));

export default function issuers({ container, may, attempt, read }) {
  const filter = filterForm("Filter issuers", "Filter by URL", () => draw());
  const list = h("div", {});
  container.append(filter.form, list);
  let entries = [];

  const refresh = (issuer, button) =>
    attempt(async () => {
      button.disabled = true;
      try {
        await api("keys/refresh", { method: "POST", body: { issuer } });
      } finally {
        button.disabled = false;
      }
      await load();
    });

  const renderRow = (entry) => {
    const { issuer, keys, problems } = entry;
    const button = h("button", { type: "button", onclick: () => refresh(issuer, button) }, "Fetch keys");
    const remark = keys == null ? "the provider verifies its tokens" : entry.on_trial && "no valid token seen yet";
    return [
      h("div", {}, issuer, remark && h("div", { class: "dim" }, remark)),
      problems.length > 0
        ? h("div", { class: "lines" }, problems.map(describeProblem))
        : h("span", { class: "dim" }, "none"),
      ...keyCells(entry),
      keys != null && entry.source !== "local" && may("admin") && button,
    ];
  };

  const draw = () => {
    const query = filter.input.value.trim().toLowerCase();
    const matches = entries.filter((entry) => entry.issuer.toLowerCase().includes(query));
    const columns = ["Issuer", "Problems", "Signing keys", "Fetched", "Trusted for", ""];
    list.replaceChildren(table(columns, matches.map(renderRow), { empty: "No issuers match the filter." }));
  };

  const load = () =>
    read(async () => {
      const health = await api("health");
      const problemsOf = ({ issuer }) => health.problems.filter((problem) => problem.subject === issuer);
      entries = [...health.issuers, ...health.upstreams].map((entry) => ({ ...entry, problems: problemsOf(entry) }));
      entries.sort((a, b) => b.problems.length - a.problems.length || a.issuer.localeCompare(b.issuer));
      draw();
    });
  return repeat(5, load);
}
