// Controls headless Chromium for the tests of a node's console. It reads commands from standard input, one JSON object a line,
// such as {"do": "open", "url": ...}. It responds to each with one line, {"ok": ...} or {"error": ...}.
"use strict";

const { createRequire } = require("node:module");
const path = require("node:path");
const readline = require("node:readline");

const [folder, chromium] = process.argv.slice(2);
const puppeteer = createRequire(path.join(folder, "package.json"))("puppeteer-core");
const say = (answer) => process.stdout.write(JSON.stringify(answer) + "\n");

// seen returns the visible state of the page. It runs in the page. Its function number parses numbers such as 1,234.
const seen = () => {
  const number = (text) => Number((text || "").replace(/[^0-9.]/g, "") || "0") * (/k$/.test(text || "") ? 1e3 : /M$/.test(text || "") ? 1e6 : 1);
  const all = (selector, of) => [...document.querySelectorAll(selector)].map(of);
  const tiles = Object.fromEntries(all("#tiles div", (d) => [d.querySelector("dt").textContent, number(d.querySelector("dd").firstChild.textContent)]));
  return {
    title: document.title,
    status: document.getElementById("status").textContent,
    banner: document.getElementById("lost").hidden ? "" : document.getElementById("lost").textContent,
    tiles,
    wheel: document.getElementById("wheeltitle").textContent,
    arcs: all("#wheel .arc:not(.none)", (p) => p.getAttribute("fill")),
    tags: all("#wheel .tag", (t) => t.firstChild.textContent),
    members: all("#memberrows tr", (r) => ({
      id: r.dataset.member, health: r.querySelector(".health").textContent, held: number(r.querySelector(".val")?.textContent),
      rate: number(r.querySelectorAll(".val")[1]?.textContent), version: r.querySelector(".ver").textContent,
    })),
    hot: all("#hot tbody tr", (r) => ({ key: r.querySelector("button").textContent, rate: number(r.children[2].textContent) })),
    events: all("#feed li[data-kind]", (e) => ({ kind: e.dataset.kind, text: e.querySelector("span").textContent })),
    chart: all("#chart path", (p) => Boolean(p.getAttribute("d"))), // it has no path until it is drawn
    inspector: document.getElementById("inspector").innerText,
    seenRows: all("#inspector .seen tbody tr", (r) => r.innerText),
    locked: !document.getElementById("unlock").hidden,
    hotNote: document.getElementById("hot").innerText,
    asksToken: document.getElementById("token").open,
    tokenWrong: document.getElementById("tokenwrong").hidden ? "" : document.getElementById("tokenwrong").innerText,
    tokenLeft: document.getElementById("tokeninput").value.length,
    tried: document.querySelector("#inspector .out")?.textContent || "",
    view: document.querySelector("#nav [aria-current=page]")?.textContent || "",
    hasViews: !document.getElementById("bar").hidden,
    showsFleet: !document.getElementById("fleet").hidden,
    url: location.href,
    rights: document.getElementById("rights").innerText,
    desk: document.getElementById("desk").hidden ? "" : document.getElementById("desk").innerText,
    cards: Object.fromEntries(all("#desk .card[id], #schedulerlist:not([hidden]) .card", (c) => [c.id, c.innerText])),
    buttons: all("#desk .card button", (b) => b.textContent),
    form: document.getElementById("form").open ? document.getElementById("form").innerText : "",
    secret: document.querySelector(".secret code")?.textContent || "",
    cut: all("#tiles dd, #tiles small", (e) => (e.scrollWidth > e.clientWidth ? e.textContent : "")).filter(Boolean),
    outage: document.getElementById("outage").hidden ? "" : document.getElementById("outage").innerText,
    wrapped: all("#memberrows .id", (e) => (e.offsetHeight > 1.5 * parseFloat(getComputedStyle(e).lineHeight) ? e.textContent : "")).filter(Boolean),
    wide: document.documentElement.scrollWidth - document.documentElement.clientWidth,
    injected: document.querySelectorAll("main i:not([aria-hidden]), main script, main img, main b b, dialog i, dialog img, dialog script").length,
    unlabelled: all("button, input, select", (b) => b).filter((b) => !(b.textContent.trim() || b.getAttribute("aria-label") || b.closest("label"))).length,
  };
};

// contrast returns the texts whose contrast with their background is below 4.5 to 1, the minimum of WCAG 2.1.
const contrast = () => {
  const parse = (c) => (c.match(/[\d.]+/g) || []).map(Number);
  const light = (c) => { const [r, g, b] = c.map((v) => { v /= 255; return v <= 0.03928 ? v / 12.92 : ((v + 0.055) / 1.055) ** 2.4; }); return 0.2126 * r + 0.7152 * g + 0.0722 * b; };
  const behind = (e) => { for (; e; e = e.parentElement) { const c = parse(getComputedStyle(e).backgroundColor); if (c.length === 3 || c[3] > 0.99) return c.slice(0, 3); } return [255, 255, 255]; };
  const low = new Set();
  const walk = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  for (let n = walk.nextNode(); n; n = walk.nextNode()) {
    const e = n.parentElement;
    if (!n.textContent.trim() || e.closest("svg, script, noscript, .skip") || !e.checkVisibility()) continue;
    const a = light(parse(getComputedStyle(e).color).slice(0, 3)), b = light(behind(e));
    const ratio = (Math.max(a, b) + 0.05) / (Math.min(a, b) + 0.05);
    if (ratio < 4.5) low.add(`${e.tagName.toLowerCase()}.${e.className} "${n.textContent.trim().slice(0, 30)}": ${ratio.toFixed(2)}`);
  }
  return [...low];
};

// guardClick cancels the next click unless it lands on the selector. It runs in the page, and returns a function that ends
// the guard and reports whether the click has landed.
/** @type {(selector: string) => () => boolean} */
const guardClick = (selector) => {
  let hasLanded;
  const onClick = (e) => {
    hasLanded ??= Boolean(e.target.closest(selector));
    if (!hasLanded) { e.preventDefault(); e.stopPropagation(); }
  };
  addEventListener("click", onClick, true);
  return () => { removeEventListener("click", onClick, true); return hasLanded === true; };
};

async function main() {
  const browser = await puppeteer.launch({
    executablePath: chromium, headless: true, pipe: true, acceptInsecureCerts: true, // the test has a CA of its own
    args: ["--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--no-proxy-server", "--font-render-hinting=none", "--force-color-profile=srgb"],
  });
  const wrong = [], foreign = [];
  let origin = "";
  const newPage = async (context) => {
    const page = await context.newPage();
    page.on("console", (m) => { if (["error", "warn", "assert"].includes(m.type())) wrong.push(`${m.type()}: ${m.text()}`); });
    page.on("pageerror", (e) => wrong.push(`error: ${e.message}`));
    page.on("request", (r) => { if (origin && !r.url().startsWith(origin) && !r.url().startsWith("data:")) foreign.push(r.url()); });
    return page;
  };
  let page = await newPage(browser);
  const commands = {
    async open({ url, width, height }) {
      origin = new URL(url).origin;
      await page.setViewport({ width: width || 1360, height: height || 900, deviceScaleFactor: 1 });
      await page.goto(url, { waitUntil: "domcontentloaded" });
    },
    async tab({ password }) { // opens a tab without the state of the last one; password answers the login dialog
      await page.close();
      page = await newPage(await browser.createBrowserContext());
      if (password) await page.authenticate({ username: "me", password });
    },
    async unlock({ token }) { // enters the token like a user
      if (!(await page.$eval("#token", (d) => d.open))) await page.$$eval(".locked button, #rights button", (all) => all.find((b) => b.checkVisibility()).click()); // the page redraws the button with each state
      await page.$eval("#tokeninput", (i) => { i.value = ""; });
      await page.type("#tokeninput", token);
      await page.keyboard.press("Enter");
    },
    async see() { return { ...(await page.evaluate(seen)), wrong, foreign }; },
    async contrast() { return page.evaluate(contrast); },
    async theme({ dark, moving }) {
      await page.emulateMediaFeatures([{ name: "prefers-color-scheme", value: dark ? "dark" : "light" }, { name: "prefers-reduced-motion", value: moving ? "no-preference" : "reduce" }]);
      await page.evaluate(() => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))); // until the page has handled the change
    },
    async size({ width, height, phone }) { await page.setViewport({ width, height, deviceScaleFactor: phone ? 2 : 1, isMobile: Boolean(phone), hasTouch: Boolean(phone) }); },
    async look({ key }) {
      await page.$eval("#inspector input[name=key]", (i, key) => { i.value = key; i.form.requestSubmit(); }, key);
    },
    async check({ limit }) {
      await page.$eval("#inspector .try", (f, limit) => { f.querySelector("input").value = limit; f.requestSubmit(); }, limit);
    },
    async click({ on, count }) { // a live page may move between the locator's measurement and its click
      for (let aim = 0; aim < 3; aim++) {
        const guard = await page.evaluateHandle(guardClick, on);
        await page.locator(on).click({ count });
        if (await guard.evaluate((end) => end())) return;
      }
      throw new Error(`three clicks have missed ${on}`);
    },
    async type({ into, text }) { await page.locator(into).fill(""); await page.type(into, text); },
    async select({ on, value }) { await page.select(on, value); },
    async bars() { return page.$$eval("#desk .level rect:first-child", (all) => all.map((r) => Math.round(parseFloat(r.getAttribute("width"))))); },
    async press({ key }) { await page.keyboard.press(key); },
    async loseAnswer() { // the node gets the next POST, and the page an error as for a broken connection
      await page.evaluate(() => {
        const real = fetch;
        window.fetch = async (url, options) => {
          const answer = await real(url, options);
          if (options?.method !== "POST") return answer;
          window.fetch = real;
          throw new TypeError("the connection broke");
        };
      });
    },
    async endPeriod() { // the page gets this period's report as the previous one, because the shortest period lasts an hour
      await page.evaluate(() => {
        const real = fetch;
        window.fetch = async (url, options) => {
          const answer = await real(url.replace("period=previous", "period=current"), options);
          return url.includes("period=previous") ? Response.json({ ...(await answer.json()), period: "previous" }) : answer;
        };
      });
    },
    async download({ on, dir }) {
      await (await page.createCDPSession()).send("Page.setDownloadBehavior", { behavior: "allow", downloadPath: dir });
      await commands.click({ on });
    },
    async shoot({ path, full, clip }) {
      await new Promise((done) => setTimeout(done, 350)); // until the page is redrawn after a change of size
      await page.screenshot({ path, fullPage: Boolean(full), clip });
    },
    async edges({ samples }) { // draws samples in a chart of its own, and returns the number of points in the edge of each band
      return page.evaluate(async (samples) => {
        const { Chart } = await import(new URL("console/static/chart.js", location.href));
        const root = document.body.appendChild(Object.assign(document.createElement("div"), { className: "chart" }));
        const chart = new Chart(root, document.createElement("ul"));
        chart.start(samples.map(([allowed, denied, degraded], i) => ({ at: new Date(1000 * i).toISOString(), allowed, denied, degraded })));
        root.remove();
        return chart.edges.map((e) => e.getAttribute("d").split(/[ML]/).length - 1);
      }, samples);
    },
    async paper() { return page.evaluate(() => getComputedStyle(document.body).backgroundColor); },
    async close() { await browser.close(); },
  };
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const command = JSON.parse(line);
    try { say({ ok: (await commands[command.do](command)) ?? true }); } catch (e) {
      const shown = await page.evaluate(seen).catch(String);
      say({ error: `${e.stack || e}\nThe page shows ${JSON.stringify(shown, null, 1)}` });
    }
    if (command.do === "close") break;
  }
}

main().catch((e) => { say({ error: String(e.stack || e) }); process.exitCode = 1; });
