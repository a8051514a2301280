/** The page that the compiled binary's `diagram FILE.html` writes, in Chromium. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type Browser, chromium, type Page } from "playwright-core";
import { BINARY } from "../cli/run-cairn.ts";
import { CHROMIUM, FLAGS } from "../console/browser-bench.ts";

const DESIGNS = [
  ["merge-three", "log add text=hello; round", "storage.entries", 'tail entry 0: "hello"'],
  ["sync-behind", "start c; run until=step(17)", "lo=kv/key/k13", 'put kv/key/k13: "v13"'],
  ["volume-three", "write v fill=aa", "volume.write epoch", "4096 bytes of 0xaa"],
  ["table-four", "put x 2500 via=b", "table.command put x", "bucket=docs"],
] as const;

describe.skipIf(CHROMIUM === null)("the page of a run (needs chromium)", () => {
  const folder = mkdtempSync(join(tmpdir(), "cairn-run-page-"));
  let browser: Browser;
  beforeAll(async () => {
    browser = await chromium.launch({ executablePath: CHROMIUM!, args: FLAGS });
  }, 60_000);
  afterAll(async () => {
    await browser?.close();
    rmSync(folder, { recursive: true });
  });

  /** Opens the page of these commands. `surprises` collects errors, dialogs and requests for anything else. */
  async function open(fixture: string, line: string): Promise<{ page: Page; surprises: string[] }> {
    const url = `file://${folder}/${fixture}.html`;
    const stdin = Buffer.from(`${line}\ndiagram ${fixture}.html\n`);
    const { stdout } = Bun.spawnSync([BINARY, "repl", fixture], { cwd: folder, stdin });
    expect(stdout.toString()).toContain(`wrote ${fixture}.html`);
    const [page, surprises] = [await browser.newPage(), [] as string[]];
    page.on("request", (request) => request.url() === url || surprises.push(request.url()));
    page.on("console", (message) => surprises.push(message.text()));
    page.on("pageerror", ({ message }) => surprises.push(message));
    page.on("dialog", (dialog) => surprises.push(dialog.message()) && dialog.dismiss());
    await page.goto(url);
    return { page, surprises };
  }
  const chosen = (page: Page, number: number): Promise<void> =>
    page.locator(`a[href="#${number}"][aria-current=true]`).waitFor();
  const panelWith = (page: Page, text: string): Promise<void> =>
    page.locator("aside", { hasText: text }).waitFor();

  test.each(DESIGNS)(
    "%s: a click shows the decoded message",
    async (fixture, line, row, text) => {
      const { page, surprises } = await open(fixture, line);
      await page.locator("a.row", { hasText: row }).first().click();
      await panelWith(page, text);
      expect(surprises).toEqual([]);
    },
    60_000,
  );

  test("the keys step through events and the design's steps, and the address keeps the event", async () => {
    const { page } = await open("sync-behind", DESIGNS[1][1]);
    for (const [key, number] of [
      ["ArrowDown", 2],
      ["j", 3],
      ["ArrowUp", 2],
      ["c", 1],
    ] as const) {
      await page.keyboard.press(key);
      await chosen(page, number);
    }
    for (const step of [1, 2]) {
      await page.keyboard.press("ArrowRight");
      await panelWith(page, `store sync, step ${step}:`);
    }
    await page.reload();
    await panelWith(page, "store sync, step 2:");
    const count = await page.locator("a.row").count();
    await page.getByLabel("All timers").check();
    await page.locator("a.row").nth(count).waitFor();
  }, 60_000);

  test("a dropped transaction's row has the fault and the message's kind in bold", async () => {
    const { page } = await open("volume-three", "drop 1.1 on b; write v");
    const label = page.locator("a.row.partial .label");
    expect(await label.locator("b").textContent()).toBe("(1.1 dropped) volume.write");
    expect(await label.textContent()).toContain("volume.write epoch=1");
  }, 60_000);

  test("a user's text stays text, and a folded value opens", async () => {
    const hostile = "</script><!--<script>alert(1)</script><img src=x onerror=alert(2)>$&";
    const long = `${"long ".repeat(40)}end`;
    const { page, surprises } = await open("paxos-three", `kv put '${hostile}' '${long}'`);
    await page.locator("a.row", { hasText: hostile }).waitFor();
    await page.locator("a.row", { hasText: "gets a client's" }).click();
    await panelWith(page, hostile);
    expect(await page.locator("aside").textContent()).not.toContain(long);
    await page.getByTitle("Show the whole value").filter({ hasText: "long" }).first().click();
    await panelWith(page, long);
    expect([
      await page.locator("img").count(),
      await page.locator("script").count(),
      surprises,
    ]).toEqual([0, 2, []]);
  }, 60_000);
});
