// This module starts the console. It signs the user in, draws the navigation, and shows the page
// that the URL's fragment names, as in #/files?path=/data.
//
// Each module in pages/ says how to load and render one page, and view.js runs it. api.js calls the
// REST API. dom.js builds elements, and ui.js, chart.js and format.js have what the pages share.

import { request, token } from "./api.js";
import { h, name, patch, visible } from "./dom.js";
import advice from "./pages/advice.js";
import configuration from "./pages/configuration.js";
import doctor from "./pages/doctor.js";
import files from "./pages/files.js";
import jobs from "./pages/jobs.js";
import masters from "./pages/masters.js";
import mounts from "./pages/mounts.js";
import overview from "./pages/overview.js";
import policies from "./pages/policies.js";
import shares from "./pages/shares.js";
import workers from "./pages/workers.js";
import { button, empty, href, icon } from "./ui.js";
import { View } from "./view.js";

const sections = [
  ["", { overview }],
  ["Data", { files, mounts, jobs, policies, shares }],
  ["Cluster", { workers, masters, doctor, advice, configuration }],
];
const pages = new Map(sections.flatMap(([, members]) => Object.entries(members)));
const themes = ["system", "light", "dark"];
const themeKey = "forebay.theme";
const app = document.getElementById("app");

let user = null; // the result of /whoami, once signed in
let view = null;

// route shows what the URL asks for.
function route(event) {
  const given = /^#token=(.*)/.exec(location.hash);
  if (given) {
    history.replaceState(null, "", location.pathname); // Keep the token out of bookmarks and shared screens.
    signIn(given[1]);
  } else if (user) {
    showPage(Boolean(event));
  } else if (token.get()) {
    signIn(token.get());
  } else {
    showSignIn();
  }
}

// signIn shows the current page if the cluster accepts the token. It waits for a cluster that is
// unavailable.
function signIn(secret) {
  if (!/^[!-~]+$/.test(secret)) return signOut("That is not a token. Check that you have copied all of it.");
  token.set(secret);
  user = null;
  const content = h("div.content");
  app.replaceChildren(h("main.entrance", brand("h1"), content));
  const page = {
    intervalMs: 0,
    load: (v) => v.get("/whoami"),
    render: (result) => {
      user = result;
      queueMicrotask(() => showPage(false));
    },
    navigation: () => button("Use another token", () => signOut(), { class: "quiet" }),
  };
  run(page, content, null, "The cluster does not accept this token. It may have expired or been revoked.");
}

function signOut(reason) {
  token.clear();
  user = null;
  document.getElementById("toasts").replaceChildren();
  document.querySelector("dialog")?.close();
  showSignIn(reason);
}

// run replaces the current view. It signs out with the given reason if the token is refused.
function run(page, content, parameters, reason) {
  view?.close();
  view = new View(page, content, { parameters, user, onUnauthenticated: () => signOut(reason) });
  view.refresh();
}

function brand(tag) {
  return h(`${tag}.brand`, h("img", { src: "logo.svg", alt: "", width: 28, height: 28 }), "Forebay");
}

function showSignIn(problem) {
  view?.close();
  document.title = "Sign in · Forebay";
  const input = h("input", {
    id: "token", type: "password", required: true, autocomplete: "off", "aria-describedby": problem && "problem",
  });
  const onsubmit = (event) => {
    event.preventDefault();
    signIn(input.value.trim());
  };
  app.replaceChildren(h("main.entrance", brand("div"),
    h("form.card", { onsubmit },
      h("h1", "Sign in"),
      h("label", { for: "token" }, "Token"),
      input,
      problem && h("p.problem", { id: "problem", role: "alert" }, problem),
      h("button.button.primary", "Sign in"),
      h("p", h("code", "forebay up"), " prints an address that signs you in. For another cluster, an administrator ",
        "creates a token with ", h("code", "forebay auth token create USER"), "."))));
  input.focus();
}

// showPage shows the page in the URL. After a navigation it moves the focus there, as loading a new
// document would.
function showPage(navigated) {
  const [, given, query] = /^#?\/?([^?]*)\??(.*)/.exec(location.hash);
  const id = given || (user.superuser ? "overview" : "files");
  const parameters = new URLSearchParams(query);
  const page = pages.get(id);
  const title = page?.title ?? "Page not found";
  const content = h("div.content", { tabindex: -1 });
  const heading = h("h1", { tabindex: -1 }, title);
  const main = h("main", h("header.title", heading, h("p", page?.summary)), content);
  const skip = h("button.button.skip", { onclick: () => heading.focus() }, "Skip to content");
  app.replaceChildren(h("div.shell", sidebar(id, skip), main));
  document.title = visible([parameters.get("path"), title, "Forebay"].filter(Boolean).join(" · "));
  view?.close();
  if (!page) {
    patch(content, h("div.card", empty("bad", "The console has no such page", "Choose a page from the menu.")));
  } else if (page.superuser && !user.superuser) {
    patch(content, h("div.card", empty("lock", "Only the superuser may see this page",
      "You are signed in as ", name(user.name), ". You can ", h("a", { href: href("files") }, "browse files"),
      ", and see mounts, policies and your own jobs.")));
  } else {
    run(page, content, parameters, "Your token has expired or has been revoked. Sign in again.");
  }
  if (navigated) {
    scrollTo(0, 0);
    heading.focus();
  }
}

function sidebar(current, skip) {
  const link = ([id, page]) =>
    h("a", { href: href(id), "aria-current": id === current && "page" }, icon(page.icon), h("span", page.title),
      page.superuser && !user.superuser && h("span.locked", { title: "For the superuser" }, icon("lock")));
  const theme = h("div");
  const drawTheme = () => patch(theme, button(`Theme: ${currentTheme()}`, () => {
    localStorage.setItem(themeKey, themes[(themes.indexOf(currentTheme()) + 1) % themes.length]);
    applyTheme();
    drawTheme();
  }, { icon: "theme", class: "quiet" }));
  drawTheme();
  return h("header.sidebar", skip, brand("div"),
    h("nav", { "aria-label": "Pages" },
      sections.map(([label, members]) => [label && h("div.section", label), Object.entries(members).map(link)])),
    h("div.account", theme,
      button("Sign out", () => signOut(), { icon: "exit", class: "quiet" }),
      h("div.user", h("span.avatar", { "aria-hidden": "true" }, [...user.name][0].toUpperCase()),
        h("div", h("strong.clip", name(user.name)), h("span", user.superuser ? "Superuser" : "User")))));
}

function currentTheme() {
  return themes.find((theme) => theme === localStorage.getItem(themeKey)) ?? "system";
}

function applyTheme() {
  document.documentElement.dataset.theme = currentTheme();
}

// The key "/" moves the focus to the page's text field.
addEventListener("keydown", (event) => {
  const field = document.querySelector("main input[type=search]");
  if (event.key === "/" && field && !event.target.matches("input, select") && !event.ctrlKey && !event.metaKey) {
    event.preventDefault();
    field.focus();
  }
});
addEventListener("hashchange", route);
applyTheme();
route();
