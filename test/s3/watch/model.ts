/** A seeded run of watched copies, with kills, lost requests, gaps and a wrong clock. */
import { expect } from "bun:test";
import { Copy, Site, settled, turns } from "./sites.ts";

const LAYOUTS = {
  "one way": [[0, 1]],
  "both ways": [
    [0, 1],
    [1, 0],
  ],
  ring: [
    [0, 1],
    [1, 2],
    [2, 0],
  ],
  "in a row of three": [
    [0, 1],
    [1, 0],
    [1, 2],
    [2, 1],
  ],
};
export const LAYOUT_NAMES = Object.keys(LAYOUTS);
const OWN_KEYS = ["a", "b", "c"];
const tagging = (value: string) =>
  `<Tagging><TagSet><Tag><Key>t</Key><Value>${value}</Value></Tag></TagSet></Tagging>`;

/**
 * In each round one site owns each of `OWN_KEYS`, and its last change must win everywhere. Two sites that
 * copy to each other also both write `shared`, which must end as one of their last writes.
 */
export async function runSeed(seed: number, layout: string): Promise<void> {
  let state = seed * 7_919 + 1;
  const below = (count: number): number => {
    state = (state * 48_271) % 2_147_483_647;
    return state % count;
  };
  const sites = Array.from(new Set(LAYOUTS[layout].flat()), (at) => new Site(`site${at}`));
  sites[below(sites.length)].skewMs = [0, 3_600_000, -3_600_000][below(3)];
  // Only this layout has gaps, after which an empty source would delete nothing.
  if (layout === "one way") await sites[0].user("PUT", "anchor", { body: "anchor" });
  using stack = new DisposableStack();
  const copies = LAYOUTS[layout].map(([a, b]) => stack.use(new Copy(sites[a], sites[b])));
  for (const copy of copies) await copy.start();
  await settled(...sites);
  const expected = new Map<string, string | null>(OWN_KEYS.map((key) => [key, null]));
  let serial = 0;
  for (let round = 0; round < 3; round++) {
    const owners = OWN_KEYS.map(() => sites[layout === "one way" ? 0 : below(sites.length)]);
    const lastShared = new Map<Site, string>();
    for (const copy of copies) {
      const slowness = [2, 8, 30][below(3)];
      copy.link = () => ({ turns: below(slowness), loses: ["request", "answer"][below(24)] });
    }
    for (let step = 0; step < 16; step++) {
      const [at, act, value] = [below(OWN_KEYS.length), below(12), String(++serial)];
      const [key, site, copy] = [OWN_KEYS[at], owners[at], copies[below(copies.length)]];
      if (act < 5) {
        await site.user("PUT", key, { body: value });
        expected.set(key, `${value}#`);
      } else if (act < 7) {
        await site.user("DELETE", key);
        expected.set(key, null);
      } else if (act < 9 && expected.get(key) !== null) {
        await site.user("PUT", `${key}?tagging`, { body: tagging(value) });
        expected.set(key, expected.get(key).replace(/#.*/, `#${value}`));
      } else if (act === 9) {
        copy.kill();
        await copy.start();
      } else if (layout === "one way") {
        site.master.run({ kind: "feed-trim", feeds: [site.found.id], keptCount: 1 });
      } else if (layout === "both ways") {
        for (const each of sites) {
          await each.user("PUT", "shared", { body: `${each.bucket}-${value}` });
          lastShared.set(each, `${each.bucket}-${value}#`);
        }
      }
      if (step % 3 === 0) copy.passHour();
      if (step === 0) {
        // A deletion is held up on its way, while the other copies compare their listings.
        copy.kill();
        await site.user("DELETE", key);
        expected.set(key, null);
        await turns(below(100));
        for (const each of copies) each.passHour();
        await turns(below(200));
        await copy.start();
      }
      await turns(below(40));
    }
    for (const copy of copies) copy.link = () => ({ turns: 0 });
    await settled(...sites);
    const counts = sites.map((site) => site.changeCount);
    await turns(60);
    expect({ seed, counts: sites.map((site) => site.changeCount) }).toEqual({ seed, counts });
    for (const site of sites)
      for (const [key, value] of expected)
        expect([seed, site.bucket, key, await site.read(key)]).toEqual([
          seed,
          site.bucket,
          key,
          value,
        ]);
    if (lastShared.size > 0) {
      const [one, other] = await Promise.all(sites.map((site) => site.read("shared")));
      expect([seed, one, [...lastShared.values()].includes(one)]).toEqual([seed, other, true]);
    }
    expect(copies.map(({ error }) => error)).toEqual(copies.map(() => null));
  }
}
