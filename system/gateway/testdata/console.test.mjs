// These tests drive the web console in headless Chromium. TestConsole in ../console_test.go starts
// the cluster, describes it in FOREBAY_CLUSTER, and runs this file. The tests run in order.
//
// FOREBAY_SCREENSHOTS names the directory for the images of the documentation, and
// FOREBAY_ALL_SCREENSHOTS one for an image of every state that the tests inspect.

import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { createRequire } from "node:module";
import { after, test } from "node:test";

const require = createRequire(import.meta.url); // Unlike import, require searches NODE_PATH.
const { chromium } = require("playwright-core");
const axe = require("axe-core");

const cluster = JSON.parse(process.env.FOREBAY_CLUSTER);
const timeoutMs = 60_000;

const browser = await chromium.launch({
  executablePath: process.env.FOREBAY_CHROMIUM || execSync("command -v chromium").toString().trim(),
  chromiumSandbox: process.getuid() !== 0, // Chromium's sandbox does not work for root.
  args: ["--disable-background-networking", "--disable-component-update", "--disable-gpu", "--disable-quic"],
});
after(() => browser.close());

// A Tab is a browser tab that records everything that must not happen in it.
class Tab {
  problems = [];
  expected = null; // matches the console errors that the test causes on purpose

  static async open(t, token, options = {}) {
    const context = await browser.newContext({ viewport: { width: 1280, height: 800 }, ...options });
    context.setDefaultTimeout(timeoutMs);
    t.after(() => context.close());
    const tab = new Tab();
    const page = (tab.page = await context.newPage());
    page.on("console", (m) => {
      if (["error", "warning"].includes(m.type()) && !tab.expected?.test(m.text())) {
        tab.problems.push(`${m.text()} at ${m.location().url}`);
      }
    });
    page.on("pageerror", (error) => tab.problems.push(error.stack));
    page.on("dialog", (dialog) => {
      tab.problems.push(`a script opened a dialog: ${dialog.message()}`);
      dialog.dismiss();
    });
    page.on("request", (request) => {
      const url = request.url().split("#")[0];
      if (!url.startsWith(`${cluster.url}/`) || url.includes(cluster.root) || url.includes(cluster.alice)) {
        tab.problems.push(`a request went to ${url}`);
      }
    });
    await page.addInitScript(() => addEventListener("securitypolicyviolation",
      (e) => console.error(`Content Security Policy: ${e.violatedDirective} blocked ${e.blockedURI}`)));
    await page.goto(`${cluster.url}/${token ? `#token=${token}` : ""}`);
    await page.locator(token ? ".sidebar" : "form").waitFor();
    return tab;
  }

  link(name) {
    return this.page.getByRole("link", { name, exact: true });
  }

  button(name) {
    return this.page.getByRole("button", { name, exact: true });
  }

  row(text) {
    return this.page.locator("tbody tr", { hasText: text });
  }

  stat(label) {
    return this.page.locator(".stat", { has: this.page.getByText(label, { exact: true }) }).locator(".value");
  }

  // visit clicks on a page in the menu, and waits until it has loaded.
  async visit(title) {
    await this.page.locator(".sidebar").getByRole("link", { name: title }).click();
    await this.shows(this.page.locator("h1"), title);
    await this.page.locator(".content:not([aria-busy=true]) > :is(.card, .stats)").first().waitFor();
  }

  async browse(path) {
    await this.page.evaluate((p) => (location.hash = `#/files?path=${encodeURIComponent(p)}`), path);
    await until(`the title has ${path}`, async () => (await this.page.title()).startsWith(`${path} ·`));
    await this.page.locator(".content[aria-busy=false]").waitFor();
  }

  // shows waits until one of the elements has the given text, or a text that matches.
  async shows(locator, want) {
    let texts;
    await until(() => `${locator} shows ${want}; it shows ${JSON.stringify(texts)}`, async () => {
      texts = await locator.allTextContents();
      return texts.some((text) => (want instanceof RegExp ? want.test(text) : text === want));
    });
  }

  says(pattern) {
    return this.shows(this.page.locator("body"), pattern);
  }

  // tabTo presses Tab until the element has the focus.
  async tabTo(locator) {
    const element = await locator.elementHandle();
    for (let presses = 0; !(await element.evaluate((e) => e === document.activeElement)); presses++) {
      assert.ok(presses < 60, `Tab does not reach ${locator}`);
      await this.page.keyboard.press("Tab");
    }
  }

  // inspect checks what must hold on every page: it fits the window, shows no value that is the
  // result of a bug, and passes axe's rules for accessibility, which include contrast.
  async inspect(name) {
    const { page } = this;
    if (process.env.FOREBAY_ALL_SCREENSHOTS) {
      await page.screenshot({ path: `${process.env.FOREBAY_ALL_SCREENSHOTS}/${name.replaceAll(" ", "-")}.png` });
    }
    assert.doesNotMatch(await page.locator("#app").innerText(), /undefined|NaN|\bnull\b|\[object|Invalid Date/, name);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} is too wide`);
    if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
    const violations = await page.evaluate(async () =>
      (await window.axe.run({ preload: false, resultTypes: ["violations"] })).violations
        .map((v) => `${v.id}: ${v.nodes[0].html}: ${v.nodes[0].failureSummary}`));
    assert.deepEqual(violations, [], name);
  }
}

// scenario defines a test that gets a tab, and fails if anything unexpected happens in that.
function scenario(name, token, options, run) {
  test(name, { skip: options.skip }, async (t) => {
    const tab = await Tab.open(t, token, options);
    try {
      await run(tab, tab.page);
    } finally {
      for (const problem of tab.problems) t.diagnostic(problem);
    }
    assert.deepEqual(tab.problems, []);
  });
}

async function until(what, done, limitMs = timeoutMs) {
  for (const deadline = Date.now() + limitMs; !(await done()); ) {
    assert.ok(Date.now() < deadline, `timed out waiting until ${typeof what === "function" ? what() : what}`);
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
}

// api calls the REST API as the superuser, bypassing the console.
async function api(path, body) {
  const response = await fetch(`${cluster.url}/api/v1${path}`, {
    method: body ? "POST" : "GET",
    headers: { Authorization: `Bearer ${cluster.root}`, "Content-Type": "application/json" },
    body: body && JSON.stringify(body),
  });
  assert.ok(response.ok, `${path}: ${await response.clone().text()}`);
  return response.json();
}

const status = (path) => api(`/status?locations=true&path=${encodeURIComponent(path)}`);

async function fault(name) {
  const response = await fetch(`${cluster.faults}/${name}`, { method: "POST" });
  assert.ok(response.ok, `${name}: ${await response.clone().text()}`);
  return response.text();
}

// failed matches the error that Chromium logs for each request that fails with one of the statuses.
const failed = (...statuses) => new RegExp(`^Failed to load resource: .*(${statuses.join("|")})`);

scenario("signing in and out", null, {}, async (tab, page) => {
  await tab.inspect("sign in");
  tab.expected = failed(401);
  for (const [token, problem] of [["FBNONE.wrong", /does not accept this token/], ["tökén", /not a token/]]) {
    await page.keyboard.type(`${token}\n`);
    await tab.shows(page.getByRole("alert"), problem);
  }
  await tab.inspect("sign in refused");
  tab.expected = null;
  await page.keyboard.type(`${cluster.root}\n`);
  await tab.shows(page.locator("h1"), "Overview");
  await page.reload();
  await tab.button("Sign out").click();
  assert.equal(await page.evaluate(() => sessionStorage.length), 0);

  await page.goto(`${cluster.url}/console/#token=${cluster.alice}`);
  await tab.shows(page.locator(".user strong"), "alice");
  assert.equal(page.url(), `${cluster.url}/console/`);
  assert.equal(await page.evaluate(() => document.cookie + localStorage.length), "0");
});

scenario("loading, pinning and freeing", cluster.root, {}, async (tab, page) => {
  const path = "/data/weights.bin";
  await tab.browse(path);
  await tab.shows(tab.stat("Cached"), "0%");
  assert.equal(await tab.row("Not cached").count(), 5);
  await tab.button("Load").click();
  await tab.shows(tab.stat("Cached"), "100%");
  await tab.shows(page.locator("tbody tr").last(), /127\.0\.0\.1:\d+/);
  await tab.button("Pin").click();
  await tab.button("Unpin").waitFor();
  assert.ok((await status(path)).pinned);
  await tab.button("Free").click();
  await tab.says(/is pinned\. Unpin it first/);
  await tab.inspect("file");
  await tab.button("Unpin").click();
  await tab.button("Pin").waitFor();
  await tab.button("Free").click();
  await tab.shows(tab.stat("Cached"), "0%");

  await tab.browse("/datasets");
  await tab.shows(tab.row("coco"), /15 MiB0%/);
  for (const [verb, want] of [["Pin", /Pinned/], ["Load", /100%/]]) {
    await tab.button(`${verb} coco`).click();
    if (verb === "Load") await tab.inspect("confirmation");
    await page.locator("dialog .primary", { hasText: verb }).click();
    await tab.shows(tab.row("coco"), want);
  }
  const last = await status("/datasets/coco/part-00004.parquet");
  assert.ok(last.pinned && last.cachedBytes === last.length);
});

scenario("jobs", cluster.root, {}, async (tab, page) => {
  const { id } = await api("/jobs", { kind: "load", paths: ["/datasets/librispeech"], maxRate: 1 << 20 });
  await tab.visit("Jobs");
  const row = tab.row(`Job ${id}:`);
  await tab.shows(row, /Running.*%[1-9]\d* of 40 files/);
  await tab.inspect("jobs active");
  await tab.button(`Pause job ${id}`).click();
  await tab.shows(row, /Paused/);
  await page.keyboard.press("Enter"); // The same button now resumes the job.
  await tab.shows(row, /Running|Queued/);
  await tab.link(`Job ${id}: load`).click();
  await tab.says(/Rate limit1 MiB\/s/);
  await tab.inspect("job");
  await tab.button(`Cancel job ${id}`).click();
  await tab.button("Cancel the job").click();
  await tab.says(/Canceled/);
  assert.equal((await api(`/jobs/${id}`)).state, "canceled");
});

scenario("dataset snapshots", cluster.root, {}, async (tab, page) => {
  await tab.browse("/data/set");
  await tab.shows(tab.row("v1"), /sha256:[0-9a-f]{12}.*Copies/);
  await tab.inspect("snapshots");
  await tab.link("v1").click();
  await tab.says(/Read-only snapshot/);
  await tab.button("Pin train").click();
  await page.getByRole("dialog").getByRole("button", { name: "Pin" }).click();
  await tab.says(/is done/);
  await tab.link("train").click();
  await tab.link("removed.bin").click();
  await tab.says(/Block locations/);
  await tab.inspect("file in a snapshot");
  await tab.link(".snapshot").click();
  await tab.row("v1").waitFor();
});

scenario("hostile names", cluster.root, {}, async (tab, page) => {
  await tab.browse("/data/hostile");
  const entries = page.locator(".entry a");
  assert.deepEqual((await entries.allTextContents()).sort(), cluster.hostile.map(([, shown]) => shown).sort());
  await tab.inspect("hostile names");
  for (const [name, shown] of cluster.hostile) {
    for (const depth of [3, 4]) { // The directory holds a file with the same name.
      await entries.nth((await entries.allTextContents()).indexOf(shown)).click();
      await tab.shows(page.locator(".content[aria-busy=false] .breadcrumbs a").nth(depth), shown);
    }
    await page.reload();
    await tab.shows(tab.stat("Size"), "1 B");
    await tab.button("Pin").click();
    await tab.button("Unpin").waitFor();
    const path = `/data/hostile/${name}/${name}`;
    assert.ok((await status(path)).pinned, shown);
    if (name.length > 200) await tab.inspect("long name");
    await api("/jobs", { kind: "load", paths: [path] });
    await tab.link("hostile").click();
    await entries.nth(1).waitFor();
  }
  await tab.visit("Jobs");
  for (const [, shown] of cluster.hostile) {
    await tab.shows(page.locator("td .name"), `/data/hostile/${shown}/${shown}`);
  }
  await tab.inspect("hostile jobs");
});

scenario("a directory of a million entries", cluster.root, {}, async (tab, page) => {
  const first = page.locator(".entry a").first();
  await until("the import is complete", async () => (await api("/summary?path=/million")).complete, 10 * timeoutMs);
  await tab.browse("/million");
  await tab.shows(tab.stat("Files"), "1,000,000");
  assert.equal(await page.locator("tbody tr").count(), 100);
  await tab.inspect("million");
  for (const [button, index] of [["Next", 100], ["Next", 200], ["Previous", 100], ["First", 0]]) {
    await page.getByText(button, { exact: true }).first().click();
    await tab.shows(first, cluster.million[index]);
  }
  for (const index of [777_777, 999_990]) {
    await page.keyboard.type(`/${cluster.million[index]}\n`);
    await tab.shows(first, cluster.million[index]);
  }
  await tab.shows(page.locator(".entry a").nth(9), cluster.million[999_999]);
  assert.ok(await tab.button("Next").last().isDisabled());
  await page.goBack();
  await tab.shows(first, cluster.million[777_777]);
});

// pages has the title of every page, and text that it must show.
const pages = {
  Overview: /Healthy3 of 3 masters and 3 of 3 workers.*Reads[1-9][\d.]* MiB\/s.*Cache[\d.]+ .*imagenet\/train-/,
  Files: /datasetsMount.*millionMount/,
  Mounts: /\/millionsynthetic:\/\/1000000\/flatRead-onlyNever/,
  Jobs: /Job \d+: load/,
  Policies: /PinKeep 2 replicas.*<b>\.gzlarger than 1 GiBFree.*older than 48hDelete/,
  "Cache shares": /No directory has a cache share/,
  Workers: /3 of 3.*Tier SSD.*of 768 MiB.*LiveSSD.* of 256 MiB.*iB\/s/,
  Masters: /3 of 3A majority is 2.*Follower.*Journal address/,
  Doctor: /No problems found/,
  "Cache advice": /Measured hit ratio[\d.]+%.*1×Now768 MiB/,
  Configuration: /master\.block\.sizeChanged.*4MiB64MiB/,
};

for (const [name, options] of Object.entries({
  light: { colorScheme: "light" },
  dark: { colorScheme: "dark" },
  narrow: { viewport: { width: 400, height: 800 } },
})) {
  scenario(`every page, ${name}`, cluster.root, options, async (tab, page) => {
    assert.deepEqual(await page.locator(".sidebar a").allTextContents(), Object.keys(pages));
    for (const [title, text] of Object.entries(pages)) {
      await tab.visit(title);
      await tab.says(text);
      await tab.inspect(`${name} ${title}`);
    }
  });
}

scenario("the keyboard alone", cluster.root, { colorScheme: "light" }, async (tab, page) => {
  const { keyboard } = page;
  const plot = page.getByRole("slider", { name: "Throughput" });
  await plot.waitFor();
  await keyboard.press("Tab");
  await keyboard.press("Enter"); // Skip to content.
  await keyboard.press("Tab");
  await keyboard.press("Home");
  await keyboard.press("ArrowRight");
  await page.waitForResponse(/activity/);
  await page.waitForResponse(/activity/); // The focus and the selection must survive a refresh.
  await keyboard.press("ArrowRight");
  assert.equal(await plot.getAttribute("aria-valuenow"), "2");

  const background = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  const light = await background();
  await tab.tabTo(tab.button("Theme: system"));
  await keyboard.press("Enter");
  await keyboard.press("Enter");
  assert.notEqual(await background(), light);

  for (const name of ["Files", "datasets"]) {
    await tab.tabTo(tab.link(name));
    await keyboard.press("Enter");
  }
  await tab.tabTo(tab.button("Load wikipedia"));
  await keyboard.press("Enter");
  await keyboard.press("Escape");
  await page.locator("dialog").waitFor({ state: "detached" });
  await tab.tabTo(tab.button("Pin wikipedia"));
  await keyboard.press("Shift+Tab");
  await keyboard.press("Enter");
  await keyboard.press("Tab");
  await keyboard.press("Enter");
  await tab.shows(tab.row("wikipedia"), /100%/);
  assert.equal((await api("/jobs?finished=true")).items.filter((j) => j.paths?.[0].endsWith("wikipedia")).length, 1);

  await tab.tabTo(tab.link("Configuration"));
  await keyboard.press("Enter");
  await tab.row("master.id").first().waitFor();
  await keyboard.type("/worker.address");
  await tab.tabTo(page.getByRole("combobox"));
  await keyboard.press("End");
  const worker = await page.getByRole("combobox").inputValue();
  await tab.shows(page.locator("tbody tr:first-child code"), worker);
  assert.equal(await tab.row("master.id").count(), 0);
});

scenario("a user's file cannot run in the console's origin", cluster.root, {}, async (tab, page) => {
  tab.expected = /Trusted|Content Security Policy|Refused to execute|Failed to load module/;
  for (const url of ["/api/v1/files?path=/data/public/NAME", "/webhdfs/v1/data/public/NAME?op=OPEN"]) {
    const download = page.waitForEvent("download");
    await page.evaluate((u) => void (location.href = u), url.replace("NAME", "page.html"));
    await download;
    await assert.rejects(page.evaluate((u) => import(u), url.replace("NAME", "script.js")));
  }
  await assert.rejects(page.evaluate(() => (document.body.innerHTML = "<b>markup</b>")), /TrustedHTML/);
  assert.equal(await page.evaluate(() => window.ran), undefined);
});

scenario("an ordinary user", cluster.alice, {}, async (tab, page) => {
  await tab.shows(page.locator("h1"), "Files");
  for (const title of Object.keys(pages)) {
    await tab.visit(title);
    const refused = await page.getByText("Only the superuser may see this page").count();
    assert.equal(refused === 0, ["Files", "Mounts", "Jobs", "Policies", "Cache shares"].includes(title), title);
    if (title === "Jobs") await tab.says(/No jobs are active.*No jobs have finished/);
    if (title === "Jobs" || title === "Doctor") await tab.inspect(`user ${title}`);
  }
  await tab.browse("/data/link");
  await tab.link("../datasets/coco").click();
  await tab.link("part-00000.parquet").waitFor();
  await tab.browse("/data/empty");
  await tab.says(/This directory is empty/);
  tab.expected = failed(401, 403, 404);
  await tab.browse("/data/missing");
  await tab.shows(page.getByRole("alert"), /^Not found/);
  await tab.browse("/data/private");
  await tab.shows(page.getByRole("alert"), /^Permission denied/);
  await tab.inspect("permission denied");
  await tab.browse("/data/public/page.html");
  await tab.button("Pin").click();
  await tab.says(/Cannot pin page\.html: /);
  await fault("revoke-alice");
  await tab.says(/Your token has expired or has been revoked/);
});

scenario("screenshots", cluster.root, { skip: !process.env.FOREBAY_SCREENSHOTS }, async (tab, page) => {
  const save = async (name, height) => {
    await page.setViewportSize({ width: 1280, height });
    await page.mouse.move(0, 0);
    await page.screenshot({ path: `${process.env.FOREBAY_SCREENSHOTS}/console-${name}.png` });
  };
  await until("the charts cover three minutes", async () => (await api("/cluster/activity")).history.length > 36, 2e5);
  await page.reload();
  await tab.says(pages.Overview);
  await save("overview", 850);
  await page.emulateMedia({ colorScheme: "dark" });
  await save("overview-dark", 850);
  await page.emulateMedia({ colorScheme: "light" });
  await tab.browse("/datasets");
  await tab.shows(tab.row("wikipedia"), /%/);
  await save("files", 680);
});

scenario("a leader failover", cluster.root, {}, async (tab, page) => {
  await tab.visit("Masters");
  await page.evaluate(() => (window.notReloaded = true));
  const term = Number(await tab.stat("Term").textContent());
  tab.expected = failed(503);
  const old = await fault("kill-leader");
  await tab.shows(tab.stat("Leader"), new RegExp(`^(?!${old})m\\d$`));
  await until("the term has grown", async () => Number(await tab.stat("Term").textContent()) > term);
  await tab.shows(tab.row("Unreachable"), /127/);
  await tab.inspect("failover Masters");
  await tab.visit("Overview");
  await tab.says(/Needs attention2 of 3 masters and 3 of 3 workers/);
  await tab.inspect("failover Overview");
  await tab.visit("Doctor");
  await tab.shows(page.locator(".findings li"), new RegExp(old));
  await tab.inspect("failover Doctor");
  await tab.browse("/million");
  await page.locator("footer").getByText("Next").click();
  await tab.shows(page.locator(".entry a").first(), cluster.million[100]);
  await tab.browse("/datasets/labels.csv");
  await tab.button("Load").click();
  await tab.shows(tab.stat("Cached"), "100%");

  // Without a majority, and then without a gateway, the page says so and recovers by itself.
  await tab.visit("Overview");
  await fault("kill-leader");
  await tab.says(/No leader1 of 3 masters|Waiting for the cluster|Reconnecting/);
  await tab.inspect("no majority");
  tab.expected = failed(503, "ERR_CONNECTION", "ERR_EMPTY_RESPONSE", "ERR_SOCKET");
  await fault("kill-gateway");
  await tab.says(/ReconnectingThis page shows the state at .*The gateway cannot be reached/);
  await tab.inspect("no gateway");
  await fault("restart");
  await tab.shows(page.locator(".content"), /^Healthy3 of 3 masters/);
  assert.ok(await page.evaluate(() => window.notReloaded));
});

scenario("a leader that hangs", cluster.root, {}, async (tab) => {
  await tab.visit("Masters");
  tab.expected = failed(503);
  const old = await fault("pause-leader");
  await tab.shows(tab.stat("Leader"), new RegExp(`^(?!${old})m\\d$`));
  await tab.visit("Overview");
  await tab.says(/Needs attention2 of 3 masters.*Reads[\d.]+ \w+\/s/);
});
