// Shows the node's list of problems. The node alone decides what is a problem, and how severe it is.
import { duration, h, sentence } from "./dom.js";

/** The CSS class for the node's status, and for the severity of a problem. */
export const TONES = { ok: "good", warning: "warn", degraded: "warn", blind: "bad" };
const HEADLINES = { ok: "This node is healthy", degraded: "This node is degraded", blind: "This node is blind" };

function renderProblem({ severity, summary, subject, cause, remedy, for_seconds: age }) {
  const fact = (name, value) => value && [h("dt", {}, name), h("dd", {}, value)];
  return h(
    "li",
    { class: "problem" },
    h(
      "div",
      { class: "title" },
      h("h2", {}, sentence(summary)),
      h("span", { class: `badge ${TONES[severity]}` }, severity),
      h("span", { class: "dim" }, `for ${duration(age)}`),
    ),
    h("dl", {}, fact("Concerns", subject), fact("Cause", sentence(cause)), fact("What to do", remedy)),
  );
}

/** Renders the status and the problems of a health report. */
export function renderHealth({ status, problems, blind_in_seconds: deadline }) {
  const warnings = problems.length === 1 ? "a warning" : `${problems.length} warnings`;
  const suffix = status === "ok" && problems.length > 0 ? `, but has ${warnings}.` : ".";
  return h(
    "div",
    { class: `state ${TONES[status]}` },
    h("strong", {}, HEADLINES[status] + suffix),
    deadline != null &&
      h("p", { class: "deadline" }, "Unless Redis returns, it becomes blind in ", h("b", {}, duration(deadline)), "."),
    problems.length > 0 && h("ul", { class: "problems" }, problems.map(renderProblem)),
  );
}
