// The view that lists, finds and creates revocations.
import { api, repeat } from "./api.js";
import { confirm, count, field, h, note, number, table, timeCell } from "./dom.js";
import { renderReceipts } from "./receipt.js";
import { NAMES, targetFields } from "./target.js";

const MAX_ROWS = 100;
/** As in `authmesh revocations list`. */
const SHOWN_HASH_CHARS = 12;
const HASH_NOTE =
  "A revocation stores only a keyed hash of the ID. To find a user’s revocations, look up the ID above. The ";

function describeTarget(revocation) {
  const name = NAMES[revocation.kind] ?? revocation.kind;
  if (revocation.except) return `${name}, except one session or token`;
  return revocation.only ? `${name}, limited to one ${NAMES[revocation.only_kind] ?? revocation.only_kind}` : name;
}

function toRow(revocation) {
  const target = h(
    "div",
    {},
    `${describeTarget(revocation)} `,
    h("code", { title: "Hash of the ID" }, revocation.scope.slice(0, SHOWN_HASH_CHARS)),
  );
  return [target, timeCell(revocation.at), revocation.by, revocation.why, timeCell(revocation.expires)];
}

const COLUMNS = ["Target and ID hash", "Revoked", "By", "Reason", "Expires"];

export default function revocations(context) {
  const { container, may, attempt, read } = context;
  const target = targetFields(context);
  const why = h("input", { name: "why", placeholder: "Laptop stolen", maxlength: 256 });
  const result = h("div", {});
  const list = h("div", {});

  const lookUp = (event) => {
    event.preventDefault();
    return attempt(async () => {
      const { all_issuers: isEverywhere, ...order } = target.order();
      const orders = isEverywhere ? target.issuers().map((issuer) => ({ ...order, issuer })) : [order];
      const responses = await Promise.all(orders.map((body) => api("marks/explain", { method: "POST", body })));
      const matches = responses.flatMap((response) => response.marks);
      const content = table(COLUMNS, matches.map(toRow), { empty: "No revocations affect this target." });
      result.replaceChildren(h("h2", {}, `Revocations that affect ${target.name()}`), content);
    });
  };

  const revoke = () =>
    attempt(async () => {
      if (!target.isValid()) return;
      const order = { ...target.order(), ...(why.value.trim() && { why: why.value.trim() }) };
      const targetName = target.name();
      // For a revocation that affects more than one user, the node responds with 409 and asks for confirmation.
      let confirmation = null;
      if (order.client || order.claims)
        confirmation = await api("revocations", { method: "POST", body: order }).catch((error) => {
          if (error.status === 409) return error.problem;
          throw error;
        });
      const effect =
        confirmation?.verdicts === undefined
          ? "Every node will reject the matching tokens. Users regain access by signing in again."
          : `At least ${count(confirmation.verdicts, "token")} in this node’s cache will be rejected. ` +
            "Other nodes may have cached more.";
      const apiKeysNote = order.all_issuers
        ? " The user’s API keys, links and codes in the token records, if any, are revoked permanently."
        : "";
      if (!(await confirm(`Revoke ${targetName}?`, effect + apiKeysNote, "Revoke"))) return;
      result.replaceChildren(h("p", { class: "dim", role: "status" }, "Waiting for all nodes to confirm…"));
      const start = performance.now();
      const body = { ...order, ...(confirmation?.confirm && { confirm: confirmation.confirm }) };
      const response = await api("revocations?count=true", { method: "POST", body }).finally(() =>
        result.replaceChildren(),
      );
      result.replaceChildren(renderReceipts(targetName, response.receipts ?? [response], performance.now() - start));
      await load();
    });

  container.append(
    h(
      "form",
      { class: "card", onsubmit: lookUp },
      target.fields,
      h("button", {}, "Look up"),
      may("revoke") && [
        h("span", { class: "break" }),
        field("Reason", why, true),
        h("button", { type: "button", class: "danger", onclick: revoke }, "Revoke…"),
      ],
    ),
    result,
    h("h2", {}, "Active revocations"),
    list,
  );

  let lastSignature = "";
  const load = () =>
    read(async () => {
      const [{ marks: newest }, stats] = await Promise.all([api(`marks?newest=true&limit=${MAX_ROWS}`), api("stats")]);
      const signature = JSON.stringify([newest, stats.marks]);
      if (signature === lastSignature) return;
      lastSignature = signature;
      const truncationNote =
        stats.marks > newest.length && `Showing the newest ${newest.length} of ${number(stats.marks)}. `;
      list.replaceChildren(table(COLUMNS, newest.map(toRow), { empty: "No active revocations." }));
      const trailLink = h("a", { href: "#trail" }, "audit trail");
      if (newest.length > 0)
        list.append(note(truncationNote, HASH_NOTE, trailLink, " lists the IDs that were revoked through this node."));
    });
  return repeat(5, load);
}
