// Signs the operator in, and shows the view that the URL's fragment names.
import { api } from "./api.js";
import { field, h, time, zone } from "./dom.js";
import issuers from "./issuers.js";
import misses from "./misses.js";
import nodes from "./nodes.js";
import overview from "./overview.js";
import refused from "./refused.js";
import revocations from "./revocations.js";
import routes from "./routes.js";
import services from "./services.js";
import trail from "./trail.js";

const VIEWS = { overview, services, refused, revocations, misses, nodes, issuers, routes, trail };
const NAMES = {
  overview: "Overview",
  services: "Services",
  refused: "Rejections",
  revocations: "Revocations",
  misses: "Cache misses",
  nodes: "Nodes",
  issuers: "Issuers",
  routes: "Routes",
  trail: "Audit trail",
};

const main = document.getElementById("main");
const nav = document.getElementById("nav");
const lock = document.getElementById("lock");
let stopView = () => {};
let operator = null;

/** Creates a view's context: its elements, the operator's permissions, and error reporting. */
function createContext(container, heading) {
  const roles = ["read", "revoke", "admin"];
  const [loadError, error] = [h("p", { class: "bad", role: "alert" }), h("p", { class: "bad", role: "alert" })];
  container.append(loadError, error);
  let lastLoadedAt = null;
  const showError = (problem, element, suffix = "") => {
    if (problem.status === 401) return signIn("Your session has expired. Sign in again.");
    const content = problem.message + suffix;
    // Screen readers announce each change.
    if (element.textContent !== content) element.textContent = content;
  };
  return {
    container,
    /** The row with the title, to which a view can add its main action. */
    heading,
    /** The default issuer, or `null` if requests must specify one. */
    defaultIssuer: operator.issuer,
    may: (role) => roles.indexOf(operator.role) >= roles.indexOf(role),
    /** Runs an operator's action. An error stays visible until the next attempt. */
    async attempt(work) {
      try {
        const result = await work();
        error.textContent = "";
        return result;
      } catch (problem) {
        return showError(problem, error);
      }
    },
    /** Loads the view's data. On failure, shows when the data was last updated. */
    async read(work) {
      try {
        await work();
        [lastLoadedAt, loadError.textContent] = [Date.now() / 1000, ""];
        container.classList.remove("old");
      } catch (problem) {
        showError(problem, loadError, lastLoadedAt ? ` The data below was last updated on ${time(lastLoadedAt)}.` : "");
        container.classList.toggle("old", lastLoadedAt !== null);
      }
    },
  };
}

function show() {
  stopView();
  const name = location.hash.slice(1) in VIEWS ? location.hash.slice(1) : "overview";
  for (const link of nav.children) {
    if (link.hash === `#${name}`) {
      link.setAttribute("aria-current", "page");
      link.scrollIntoView({ block: "nearest", inline: "center" });
    } else link.removeAttribute("aria-current");
  }
  document.title = `${NAMES[name]} – authmesh`;
  const heading = h("div", { class: "heading" }, h("h1", {}, NAMES[name]));
  const container = h("section", {}, heading);
  main.replaceChildren(container);
  stopView = VIEWS[name](createContext(container, heading)) ?? (() => {});
}

function signIn(message = "") {
  stopView();
  stopView = () => {};
  nav.hidden = lock.hidden = true;
  const input = h("input", {
    type: "password",
    name: "credential",
    autocomplete: "current-password",
    required: true,
    autofocus: true,
  });
  const problem = h("p", { class: "bad", role: "alert" }, message);
  const submit = async (event) => {
    event.preventDefault();
    try {
      onSignedIn(await api("session", { method: "POST", body: { credential: input.value } }));
    } catch (error) {
      problem.textContent = error.message;
      input.select();
    }
  };
  main.replaceChildren(
    h(
      "div",
      { class: "card sign-in" },
      h("h1", {}, "Sign in"),
      h(
        "p",
        { class: "dim" },
        "Enter your operator credential or this node’s admin token. " +
          "The admin token is in AUTHMESH_ADMIN_TOKEN or in the file set by admin.token_file.",
      ),
      h("form", { onsubmit: submit }, field("Credential", input, true), h("button", { class: "primary" }, "Sign in")),
      problem,
    ),
  );
  input.focus();
}

function onSignedIn(signedIn) {
  operator = signedIn;
  nav.hidden = lock.hidden = false;
  lock.title = operator.name ? `Signed in as ${operator.name} (${operator.role})` : "";
  if (nav.children.length === 0)
    nav.append(...Object.entries(NAMES).map(([id, name]) => h("a", { href: `#${id}` }, name)));
  api("stats").then(
    (stats) => {
      document
        .getElementById("node")
        .replaceChildren(
          h("b", {}, `node ${stats.node}`),
          h("span", {}, `version ${stats.version}, times in ${zone()}`),
        );
    },
    () => {},
  );
  show();
}

lock.addEventListener("click", async () => {
  await api("session", { method: "DELETE" }).catch(() => {});
  signIn();
});

async function start() {
  // The link that `serve --dev` prints ends with a one-time sign-in code, which must not stay in the URL.
  const code = /^#[0-9a-f]{64}$/.test(location.hash) ? location.hash.slice(1) : null;
  if (code) history.replaceState(null, "", location.pathname);
  window.addEventListener("hashchange", () => {
    if (operator) show();
  });
  // A code that was already used is no error if the browser still has the session.
  const redeem = () => api("session", { method: "POST", body: { credential: code } }).catch(() => api("session"));
  await (code ? redeem() : api("session")).then(onSignedIn, (error) =>
    signIn(error.status === 401 ? "" : error.message),
  );
}

start();
