// Shows the receipts of a revocation. The node describes each effect, so this file knows none of them by name.

import { h, number, time } from "./dom.js";

const CLASSES = { done: "good", warning: "warn", failed: "bad" };
// The status must not depend on colour alone.
const MARKERS = { warning: "▲", failed: "✕" };

function effectRow({ name, status, text, time: at }) {
  const marker = MARKERS[status] && h("b", { role: "img", "aria-label": status }, `${MARKERS[status]} `);
  return [h("dt", {}, name), h("dd", { class: CLASSES[status] }, marker, at === undefined ? text : `${text} ${time(at)}`)];
}

function summarize(targetName, receipts) {
  if (!receipts.every((receipt) => receipt.succeeded)) return ["bad", `The revocation of ${targetName} is incomplete.`];
  if (receipts.some((receipt) => receipt.missing.length > 0)) return ["warn", `Revoked ${targetName}. Some nodes have not confirmed the revocation yet.`];
  if (receipts.some((receipt) => receipt.effects.some((effect) => effect.status === "warning"))) return ["warn", `Revoked ${targetName} on all nodes. Check the warnings.`];
  return ["", `Revoked ${targetName} on all nodes.`];
}

/** `receipts` has one element for each issuer. The result is green only if no effect is a warning or a failure. */
export function renderReceipts(targetName, receipts, elapsedMs) {
  const [tone, headline] = summarize(targetName, receipts);
  return h("div", { class: `state ${tone}`, role: "status" },
    h("strong", {}, headline),
    receipts.map((receipt) => h("div", { class: "receipt" }, receipts.length > 1 && h("h3", {}, receipt.issuer), h("dl", {}, receipt.effects.flatMap(effectRow)))),
    h("p", { class: "dim" }, `The node responded in ${number(elapsedMs)} ms.`));
}
