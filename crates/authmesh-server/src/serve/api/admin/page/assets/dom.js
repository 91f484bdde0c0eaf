// Builds the page. Text from users and tokens only ever becomes text nodes, never markup.

const SVG = "http://www.w3.org/2000/svg";
/** A word of this length fits into a table cell on a phone. */
const MAX_WORD_CHARS = 24;
const LONG_WORD = new RegExp(`(\\S{${MAX_WORD_CHARS + 1},})`);

/** Lets long words, such as URLs, wrap after their punctuation. Only a long run without any may wrap anywhere. */
function withBreaks(content) {
  if (typeof content !== "string" || !LONG_WORD.test(content)) return content;
  const span = document.createElement("span");
  for (const part of content.split(LONG_WORD)) {
    if (!LONG_WORD.test(part)) span.append(part);
    else {
      for (const piece of part.split(/(?<=[/.:_=@,|-])(?!\/)/)) {
        const isLong = piece.length > MAX_WORD_CHARS;
        span.append(isLong ? Object.assign(h("span", { class: "unbroken" }), { textContent: piece }) : piece, h("wbr"));
      }
    }
  }
  return span;
}

/** Creates an element. Attributes such as `onclick` become listeners. `null` and `false` children are skipped. */
export function h(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (value === true) element.setAttribute(name, "");
    else if (value !== false && value != null) element.setAttribute(name, value);
  }
  const present = children.flat().filter((child) => child != null && child !== false);
  element.append(...(tag === "option" ? present : present.map(withBreaks)));
  return element;
}

/**
 * Renders a table. To stay fast with thousands of rows, it shows only the first `maxRows` and the total. On a phone,
 * the `layout` "cards" gives each cell a line with its column's name, "log" omits the names, and "grid" stays a table.
 */
export function table(columns, rows, { empty = "None.", maxRows = 200, total = rows.length, layout = "cards" } = {}) {
  if (rows.length === 0) return h("p", { class: "card empty" }, empty);
  const shownRows = rows.slice(0, maxRows);
  // A column without any content is omitted.
  const used = [...columns.keys()].filter((column) => shownRows.some((contents) => contents[column]));
  const renderCell = (content, column) => {
    const cell = content instanceof HTMLTableCellElement ? content : h("td", {}, content || null);
    cell.dataset.name = columns[column];
    // The ARIA roles keep it a table for screen readers in every layout.
    cell.setAttribute("role", "cell");
    return cell;
  };
  const body = shownRows.map((contents) =>
    h(
      "tr",
      { role: "row" },
      used.map((column) => renderCell(contents[column], column)),
    ),
  );
  const head = [...body[0].cells].map((cell) =>
    h("th", { scope: "col", role: "columnheader", class: cell.matches(".number") && "number" }, cell.dataset.name),
  );
  const element = h(
    "table",
    { role: "table", class: layout },
    h("thead", { role: "rowgroup" }, h("tr", { role: "row" }, head)),
    h("tbody", { role: "rowgroup" }, body),
  );
  const truncationNote = `Showing the first ${body.length} of ${number(total)} rows. Use the filter to find others.`;
  return h("div", {}, h("div", { class: "scroll" }, element), total > body.length && note(truncationNote));
}

export const note = (...content) => h("p", { class: "dim" }, ...content);

/** A table cell for a number, which is aligned to the right. */
export const numberCell = (value) => h("td", { class: "number" }, value);

export const timeCell = (seconds) => h("td", { class: "time" }, time(seconds));

/** A form with one search field, which calls `onInput` after each change. */
export function filterForm(label, placeholder, onInput) {
  const input = h("input", { type: "search", "aria-label": label, placeholder, oninput: onInput });
  return { input, form: h("form", { class: "filter", onsubmit: (event) => event.preventDefault() }, input) };
}

/** Formats an API error as a sentence. A leading URL or setting name is not capitalized. */
export const sentence = (words) =>
  words.replace(/^[a-z]+(?=[ ,])/, (first) => first[0].toUpperCase() + first.slice(1)).replace(/[^.!?]$/, "$&.");

export function field(name, control, wide = false) {
  return h("label", { class: wide ? "wide" : false }, name, control);
}

/** Renders an object as a list of names and values, recursively. */
export function facts(object) {
  const rows = Object.entries(object).filter(([, value]) => value != null);
  return h(
    "dl",
    {},
    rows.flatMap(([name, value]) => [
      h("dt", {}, name.replace(/_seconds$/, "").replaceAll("_", " ")),
      h("dd", {}, typeof value === "object" ? facts(value) : formatValue(name, value)),
    ]),
  );
}

const TIMES = new Set(["at", "expires", "not_before", "issued_at", "expires_at", "now"]);

function formatValue(name, value) {
  if (TIMES.has(name) && typeof value === "number") return time(value);
  if (name.endsWith("_seconds")) return duration(value);
  return String(value);
}

export const number = (value) => Math.round(value).toLocaleString("en");

export const rate = (value) => (value >= 10 ? number(value) : value.toFixed(1));

export const share = (part, whole) => (whole > 0 ? `${((100 * part) / whole).toFixed(1)} %` : "–");

export const bytes = (value) =>
  value < 2 ** 20 ? `${number(value / 2 ** 10)} KiB` : `${(value / 2 ** 20).toFixed(1)} MiB`;

/** "1 node", "2 nodes". */
export const count = (value, name, plural = "s") => `${number(value)} ${name}${value === 1 ? "" : plural}`;

/** Formats a duration that is given in microseconds. */
export function micros(value) {
  if (value == null) return "–";
  const [scaled, unit] = value < 1000 ? [value, "µs"] : value < 1e6 ? [value / 1000, "ms"] : [value / 1e6, "s"];
  return `${scaled < 10 ? scaled.toFixed(1) : number(scaled)} ${unit}`;
}

export function duration(seconds) {
  if (seconds == null) return "–";
  const units = [
    [86400, "d"],
    [3600, "h"],
    [60, "min"],
  ];
  const unit = units.find(([length]) => seconds >= 2 * length);
  return unit ? `${Math.floor(seconds / unit[0])} ${unit[1]}` : `${Math.floor(seconds)} s`;
}

// Created once, because creating a formatter takes longer than using it a hundred times.
const parts = { day: "numeric", month: "short", hour: "2-digit", minute: "2-digit", second: "2-digit" };
const [thisYear, otherYear] = [
  new Intl.DateTimeFormat("en-GB", parts),
  new Intl.DateTimeFormat("en-GB", { ...parts, year: "numeric" }),
];

export function time(seconds) {
  const date = new Date(seconds * 1000);
  return (date.getFullYear() === new Date().getFullYear() ? thisYear : otherYear).format(date);
}

/** The time zone in which times are shown, such as "GMT+1". */
export const zone = () =>
  new Intl.DateTimeFormat("en-GB", { timeZoneName: "short" })
    .formatToParts()
    .find((part) => part.type === "timeZoneName").value;

/** Renders a line chart with 0 at the bottom. A missing value repeats the previous one. */
export function chart(samples, label) {
  let last = samples.find((value) => value != null) ?? 0;
  const values = samples.map((value) => (last = value ?? last));
  const svg = document.createElementNS(SVG, "svg");
  svg.setAttribute("viewBox", "0 0 100 40");
  svg.setAttribute("preserveAspectRatio", "none");
  svg.setAttribute("role", "img");
  svg.setAttribute("aria-label", label);
  const max = Math.max(...values, 1e-9);
  const points = values.map(
    (value, at) =>
      `${((100 * at) / Math.max(values.length - 1, 1)).toFixed(2)} ${(39 - (37 * value) / max).toFixed(2)}`,
  );
  if (points.length < 2) return svg;
  for (const [kind, d] of [
    ["area", `M0 40L${points.join("L")}L100 40Z`],
    ["line", `M${points.join("L")}`],
  ]) {
    const path = document.createElementNS(SVG, "path");
    path.setAttribute("class", kind);
    path.setAttribute("d", d);
    svg.append(path);
  }
  return svg;
}

/** Shows a confirmation dialog. Resolves to whether the user agreed. */
export function confirm(question, details, action) {
  return new Promise((resolve) => {
    const close = (agreed) => () => {
      dialog.close();
      dialog.remove();
      resolve(agreed);
    };
    const dialog = h(
      "dialog",
      { "aria-labelledby": "question", oncancel: close(false) },
      h("h2", { id: "question" }, question),
      h("p", {}, details),
      h(
        "div",
        { class: "row" },
        h("button", { type: "button", class: "danger", onclick: close(true) }, action),
        h("button", { type: "button", autofocus: true, onclick: close(false) }, "Cancel"),
      ),
    );
    document.body.append(dialog);
    dialog.showModal();
  });
}
