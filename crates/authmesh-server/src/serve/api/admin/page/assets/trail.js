// The view of the audit trail: this node's recent audit events and rejected requests.
import { api, repeat } from "./api.js";
import { field, h, table, timeCell } from "./dom.js";

const MAX_EVENTS = 1000;
const MAX_ROWS = 100;
const KINDS = { "": "All events", audit: "Audit events", refused: "Rejected requests" };
const TONES = { ERROR: "bad", WARN: "warn" };
const INTRODUCTION =
  "The most recent events on this node. Rejected requests are sampled, as the setting log.refusals specifies.";

/** The fields that say what happened and who did it. They come first, in this order. */
const LEADING_FIELDS = ["whom", "action", "about", "method", "host", "path", "by", "why", "client", "from"];

function renderRow({ at, level, message, fields }) {
  const pair = (name) => h("span", {}, h("span", { class: "dim" }, `${name}: `), String(fields[name]));
  const leading = LEADING_FIELDS.filter((name) => name in fields).map(pair);
  // One string, because an element for each field of each row would block the browser.
  const others = Object.entries(fields)
    .filter(([name]) => !LEADING_FIELDS.includes(name))
    .map((entry) => entry.join(": "))
    .join(", ");
  const title = message.replace(/^[a-z]/, (first) => first.toUpperCase());
  const details = h("div", { class: "pairs" }, leading, others && h("span", { class: "dim" }, others));
  return [timeCell(at), h("td", { class: `event ${TONES[level] ?? ""}` }, title), details];
}

export default function trail({ container, read }) {
  const kind = h(
    "select",
    {},
    Object.entries(KINDS).map(([value, name]) => h("option", { value }, name)),
  );
  const filter = h("input", { type: "search", placeholder: "ID, reason or address" });
  const list = h("div", {});
  container.append(
    h("p", { class: "dim lead" }, INTRODUCTION),
    h(
      "form",
      { class: "filter", onsubmit: (event) => event.preventDefault() },
      field("Show", kind),
      field("Filter", filter, true),
    ),
    list,
  );
  let events = [];

  const draw = () => {
    const query = filter.value.trim().toLowerCase();
    const text = ({ message, fields }) => [message, ...Object.entries(fields).map((pair) => pair.join(": "))].join(" ");
    const isMatch = (event) => (!kind.value || event.kind === kind.value) && text(event).toLowerCase().includes(query);
    const matches = events.filter(isMatch).reverse();
    const empty = events.length > 0 ? "No events match the filter." : "No events yet.";
    const rows = matches.slice(0, MAX_ROWS).map(renderRow);
    list.replaceChildren(table(["Time", "Event", "Details"], rows, { total: matches.length, empty, layout: "log" }));
  };
  kind.addEventListener("input", draw);
  filter.addEventListener("input", draw);
  return repeat(2, () =>
    read(async () => {
      const response = await api(`trail?after=${events.at(-1)?.number ?? 0}`);
      if (response.events.length === 0 && events.length > 0) return;
      events = [...events, ...response.events].slice(-MAX_EVENTS);
      draw();
    }),
  );
}
