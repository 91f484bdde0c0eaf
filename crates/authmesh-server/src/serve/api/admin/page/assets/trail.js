// The view of the audit trail: this node's recent audit events and rejected requests.
import { api, repeat } from "./api.js";
import { field, h, table, text, time } from "./dom.js";

const MAX_EVENTS = 1000;
const MAX_ROWS = 200;

export default function trail({ container, read }) {
  const kind = h("select", {}, h("option", { value: "" }, "All events"), h("option", { value: "audit" }, "Audit events"), h("option", { value: "refused" }, "Rejected requests"));
  const filter = h("input", { type: "search", placeholder: "ID, reason or address" });
  const list = h("div", {});
  container.append(
    h("p", { class: "dim" }, "This page shows the most recent events on this node. Rejected requests are sampled; the log.refusals setting controls the sample size."),
    h("form", { class: "filter", onsubmit: (event) => event.preventDefault() }, field("Show", kind), field("Filter", filter, true)), list);
  let events = [];

  const draw = () => {
    const query = filter.value.trim().toLowerCase();
    const matches = events
      .map((event) => ({ ...event, details: Object.entries(event.fields).map(([name, value]) => `${name}: ${value}`).join(", ") }))
      .filter((event) => (!kind.value || event.kind === kind.value) && `${event.message} ${event.details}`.toLowerCase().includes(query))
      .reverse();
    const rows = matches.slice(0, MAX_ROWS).map((event) => [time(event.at), h("span", { class: event.level === "ERROR" ? "bad" : event.level === "WARN" ? "warn" : "" }, event.message), text(event.details)]);
    list.replaceChildren(table(["Time", "Event", "Details"], rows, { total: matches.length, empty: events.length > 0 ? "No events match the filter." : "No events yet." }));
  };
  kind.addEventListener("input", draw);
  filter.addEventListener("input", draw);
  return repeat(2, () => read(async () => {
    const response = await api(`trail?after=${events.at(-1)?.number ?? 0}`);
    if (response.events.length === 0 && events.length > 0) return;
    events = [...events, ...response.events].slice(-MAX_EVENTS);
    draw();
  }));
}
