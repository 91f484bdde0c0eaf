// The view that explains why a user or token is rejected.
import { api, repeat } from "./api.js";
import { duration, facts, field, h, note, sentence, table, time, timeCell } from "./dom.js";
import { issuerField } from "./target.js";

const MAX_ROWS = 10;

const REVOKED = {
  subject: "This user was revoked",
  session: "A session was revoked",
  client: "A client was revoked",
  claim: "Tokens with a specific claim were revoked",
  issuer: "All tokens of the issuer were revoked",
};

const describeRevocation = (revocation) =>
  `${REVOKED[revocation.kind] ?? "A token was revoked"} by ${revocation.by || "an unknown caller"} ` +
  `on ${time(revocation.at)}.`;

function renderUser(user, revocations) {
  if (revocations.length === 0) {
    return h(
      "div",
      { class: "state", role: "status" },
      h("strong", {}, `No revocations affect ${user}.`),
      h(
        "p",
        {},
        "The ID must match exactly and is case-sensitive. If it is correct and requests still fail, " +
          "paste the token above, or find the request in the table below.",
      ),
    );
  }
  const rows = revocations.map((revocation) => [
    describeRevocation(revocation),
    revocation.why || "no reason given",
    timeCell(revocation.expires),
  ]);
  return h(
    "div",
    { role: "status" },
    h(
      "div",
      { class: "state bad" },
      h("strong", {}, `${user} is revoked.`),
      h(
        "p",
        {},
        "All nodes reject tokens that were issued before the revocation. " +
          "The user regains access by signing in again.",
      ),
    ),
    table(["Revocation", "Reason", "Expires"], rows),
  );
}

/** Converts the explanation of a token to the labels that the page shows. */
function details({ issuer, key, time: times, age_seconds: age, accepted_issuers, accepted_audiences, ...rest }) {
  return {
    issuer: issuer && (issuer.known ? issuer.url : `${issuer.url}, which this node does not trust`),
    accepted_issuers: accepted_issuers.join(", ") || null,
    accepted_audiences: accepted_audiences.join(", ") || null,
    key: key && `${key.kid ?? "without an ID"} (${key.alg}), ${key.in_current_set ? "in" : "not in"} the current JWKS`,
    issued: times?.issued_at && time(times.issued_at),
    expires: times?.expires_at && time(times.expires_at),
    verified: age > 0 ? `${duration(age)} ago` : null,
    ...rest,
  };
}

const ACCEPTED = "The token comes from a trusted issuer, has not expired, and has not been revoked.";

function renderExplanation({ decision, reason, code, revoked, outcome, level, ...rest }) {
  const explanation = revoked
    ? `Revoked by ${revoked.by || "an unknown caller"} on ${time(revoked.at)}: ${revoked.why || "no reason given"}.`
    : reason === "accepted"
      ? ACCEPTED
      : sentence(reason);
  const headline =
    { accepted: "This node accepts the token.", refused: "This node rejects the token." }[decision] ??
    "This node cannot verify the token at the moment.";
  return [
    h(
      "div",
      { class: `state ${decision === "accepted" ? "" : "bad"}`, role: "status" },
      h("strong", {}, headline),
      h("p", {}, explanation),
      code && h("p", { class: "dim" }, `Code: ${code}`),
    ),
    (rest.issuer || rest.key) && h("div", { class: "card" }, facts(details(rest))),
  ].filter(Boolean);
}

/** An event with `left_out` only counts the requests that were not logged. */
const isRejectedRequest = ({ kind, fields }) => kind === "refused" && fields.left_out === undefined;

/** Renders rejected requests, newest first. */
function renderRejections(events) {
  const rows = events.map(({ at, message, fields: { method, host, path, client, from } }) => {
    const reason = sentence(message.replace(/^[^:]*\brequest\b[^:]*: /, ""));
    return [reason, timeCell(at), `${method ?? ""} ${host ?? ""}${path ?? ""}`.trim(), client, from];
  });
  const empty = "No rejected requests have been recorded. The setting log.refusals limits how many are.";
  return h(
    "div",
    {},
    h("h2", {}, "Recently rejected requests"),
    table(["Reason", "Time", "Request", "Client", "From"], rows, { empty }),
    rows.length > 0 &&
      note("This table is a sample. For more, see the ", h("a", { href: "#trail" }, "audit trail"), "."),
  );
}

export default function refused(context) {
  const { container, attempt, read } = context;
  const user = h("input", {
    name: "user",
    required: true,
    autocomplete: "off",
    spellcheck: "false",
    placeholder: "alice",
  });
  const issuer = issuerField(context);
  const token = h("textarea", {
    name: "token",
    required: true,
    spellcheck: "false",
    autocomplete: "off",
    placeholder: "eyJ…",
  });
  const [result, recentRejections] = [h("div", {}), h("div", {})];
  const show = (...content) => {
    result.replaceChildren(...content);
    // On a phone, the result is below both forms.
    result.scrollIntoView({ block: "nearest" });
  };
  const lookUp = (event) => {
    event.preventDefault();
    return attempt(async () => {
      const { marks: revocations } = await api("marks/explain", {
        method: "POST",
        body: { subject: user.value.trim(), ...issuer.chosen() },
      });
      show(renderUser(user.value.trim().slice(0, 60), revocations));
    });
  };
  const explain = (event) => {
    event.preventDefault();
    return attempt(async () => {
      const response = await api("explain", { method: "POST", body: { token: token.value } });
      // The token must not stay on the screen.
      token.value = "";
      show(...renderExplanation(response));
    });
  };
  container.append(
    h(
      "div",
      { class: "halves" },
      h(
        "form",
        { class: "card", onsubmit: lookUp },
        h("h2", {}, "Look up a user"),
        note("Enter the user’s ID at the provider (the sub claim)."),
        field("User", user, true),
        issuer.field,
        h("button", { class: "primary" }, "Look up"),
      ),
      h(
        "form",
        { class: "card", onsubmit: explain },
        h("h2", {}, "Explain a token"),
        h("p", { class: "dim" }, "The token is sent only to this node. It is not stored or logged."),
        field("Token", token, true),
        h("button", { class: "primary" }, "Explain"),
      ),
    ),
    result,
    recentRejections,
  );

  let [events, lastNumber] = [[], 0];
  return repeat(5, () =>
    read(async () => {
      const newEvents = (await api(`trail?after=${lastNumber}`)).events;
      if (newEvents.length === 0 && recentRejections.hasChildNodes()) return;
      lastNumber = newEvents.at(-1)?.number ?? lastNumber;
      events = [...newEvents.filter(isRejectedRequest).reverse(), ...events].slice(0, MAX_ROWS);
      recentRejections.replaceChildren(renderRejections(events));
    }),
  );
}
