/** A seeded run of two sites that are rebuilt, restored, emptied and failed over, under writes to both. */
import { expect } from "bun:test";
import { NOTE_NAME } from "../../../src/engine/client/watch/source-note.ts";
import { Copy, Site, turns, until } from "./sites.ts";

export const LAYOUTS = ["one way", "both ways", "to another store"];
const KEYS = ["a", "b", "c", "d"];
/** A key that only `empty` deletes. It stands for the many objects of a real bucket that never change. */
const ANCHOR = "anchor";
const DISASTERS = ["rebuild", "restore", "empty", "failOver", "outlive", "refill", "loseObjects"];
const etagOf = (value: string): string => Bun.MD5.hash(value, "hex");
const ownKeysOf = (site: Site) =>
  [...site.etags].filter(([key]) => !key.startsWith(".cairn-kept/") && key !== NOTE_NAME);

/**
 * The invariant is that an acknowledged object stays on one of the sites, until a user replaces or deletes it
 * or a disaster takes its last copy. A write of a failover also stays under its name, if the clocks show that it
 * is the later one. Both are checked before every request of a copy.
 */
class Run implements Disposable {
  private state: number;
  private serial = 0;
  private readonly sites = [new Site("east"), new Site("west")];
  private readonly copies: Copy[];
  private readonly deletesExtra: boolean;
  /** The objects that must exist somewhere, by ETag. */
  private readonly owed = new Map<string, string>();
  /** The ETags that the second site must have under these keys. */
  private readonly standing = new Map<string, string>();
  /** The keys that a user has deleted. For any other, a conflict with a deletion is false. */
  private readonly deleted = new Set<string>();
  private readonly written = new Set<string>();
  private readonly vanished = new Set<string>();
  /** The keys in which a target that does not copy back may differ, since a user has changed them there. */
  private readonly touched = new Set<string>();
  private readonly restores = new Map<Site, () => void>();
  private readonly story: string[] = [];
  private isRough = false;

  constructor(
    private readonly seed: number,
    private readonly layout: string,
  ) {
    this.state = seed * 7_919 + 1;
    const [east, west] = this.sites;
    this.pick(this.sites).skewMs = this.pick([0, 0, 3_600_000, -3_600_000]);
    west.isOtherStore = layout === "to another store";
    this.deletesExtra = this.below(4) > 0;
    this.copies = [this.copyOf(east, west)];
    if (layout === "both ways") this.copies.push(this.copyOf(west, east));
  }

  async run(): Promise<void> {
    if (this.below(4) === 0) await this.beginWithEqualSites();
    else await this.beginEmpty();
    for (const site of this.sites) this.restores.set(site, site.backUp());
    for (let round = 0; round < 3; round++) {
      this.isRough = true;
      await this.work(this.layout === "both ways" ? this.sites : [this.sites[0]], 6);
      const site = this.pick(this.sites);
      const disaster = this.pick(DISASTERS);
      this.story.push(`${disaster} ${site.bucket}`);
      await this[disaster](site);
      await this.rest();
      if (this.below(2) === 0) this.restores.set(site, site.backUp());
    }
    if (this.copies.length === 2) await this.restoreObjects(this.pick(this.sites));
    if (this.mirrors) await this.restoreAfterDeletions(this.pick(this.sites));
    if (this.mirrors) await this.deleteAfterRestore(this.pick(this.sites));
  }

  [Symbol.dispose](): void {
    for (const copy of this.copies) copy.kill();
  }

  private async beginEmpty(): Promise<void> {
    for (const copy of this.copies) await copy.start();
    await this.write(this.sites[0], ANCHOR);
    await this.work([this.sites[0]], 4);
    await this.rest();
  }

  /** Another program has filled the second site, and the first is rebuilt before anything is copied. */
  private async beginWithEqualSites(): Promise<void> {
    const [east, west] = this.sites;
    await this.write(east, ANCHOR);
    await west.user("PUT", ANCHOR, { body: this.story.at(-1) });
    if (this.copies.length === 1) this.touched.add(ANCHOR);
    for (const copy of this.copies) await copy.start();
    await this.calm();
    this.story.push("rebuild east");
    await this.rebuild(east);
    await this.rest();
  }

  private below(count: number): number {
    this.state = (this.state * 48_271) % 2_147_483_647;
    return this.state % count;
  }

  private pick<Item>(items: readonly Item[]): Item {
    return items[this.below(items.length)];
  }

  private copyOf(from: Site, to: Site): Copy {
    const copy = new Copy(from, to, { deletesExtra: this.deletesExtra });
    const slowness = this.pick([2, 6, 16]);
    copy.link = () => {
      for (const etag of this.missing()) this.vanished.add(this.owed.get(etag));
      for (const key of this.reverted()) this.vanished.add(`west/${key}`);
      if (!this.isRough) return { turns: 0 };
      const luck = this.below(40);
      return {
        turns: this.below(slowness),
        loses: ["request", "answer"][luck],
        damages: luck === 2,
      };
    };
    return copy;
  }

  private missing(): string[] {
    const present = new Set(this.sites.flatMap((site) => [...site.etags.values()]));
    return [...this.owed.keys()].filter((etag) => !present.has(etag));
  }

  private reverted(): string[] {
    const { etags } = this.sites[1];
    return [...this.standing].filter(([key, etag]) => etags.get(key) !== etag).map(([key]) => key);
  }

  /** A user writes or deletes a key. What the site had there at that very commit is no longer owed. */
  private async write(
    site: Site,
    key: string,
    deletes = false,
    again?: string,
    headers = {},
  ): Promise<void> {
    const value = again ?? `${site.bucket}-${key}-${++this.serial}`;
    this.standing.delete(key);
    if (deletes) this.deleted.add(key);
    this.story.push(deletes ? `delete ${site.bucket}/${key}` : value);
    this.written.add(etagOf(value));
    const { commit } = site.table;
    site.table.commit = (command) => {
      const isOwn = deletes
        ? command.kind === "delete" && !command.via
        : command.etag === etagOf(value);
      if (!isOwn) return commit(command);
      this.owed.delete(site.etags.get(key));
      if (!deletes) this.owed.set(etagOf(value), value);
      return commit(command);
    };
    const { status } = await site.user(deletes ? "DELETE" : "PUT", key, {
      body: deletes ? "" : value,
      headers,
    });
    site.table.commit = commit;
    expect(status).toBe(deletes ? 204 : 200);
    if (site === this.sites[1] && this.copies.length === 1) this.touched.add(key);
  }

  private async work(sites: Site[], stepCount: number): Promise<void> {
    for (let step = 0; step < stepCount; step++) {
      const [site, act] = [this.pick(sites), this.below(12)];
      if (act === 11) this.pick(this.copies).passHour();
      if (act === 0) await this.restart(this.pick(this.copies));
      // Another store takes no condition, so a write that races with the copy's can be lost.
      else if (site.isOtherStore && !this.sites[0].isDown) continue;
      else await this.write(site, this.pick(KEYS), act < 4);
      await turns(this.below(30));
    }
  }

  /** Starts a copy again as its service would, unless one of its sites is down. */
  private async restart(copy: Copy): Promise<void> {
    if (copy.from.isDown || copy.to.isDown) return;
    this.story.push(`restart from ${copy.from.bucket}`);
    copy.kill();
    await copy.start();
  }

  /** Runs `lose` on the site. Its own copy may die with it, and applications write before that starts again. */
  private async strike(site: Site, lose: () => void): Promise<void> {
    const dead = this.copies.filter(() => this.below(2) === 0);
    for (const copy of dead) copy.kill();
    for (const etag of this.missing()) this.vanished.add(this.owed.get(etag));
    this.standing.clear();
    lose();
    for (const etag of this.missing()) this.owed.delete(etag);
    const [east, west] = this.sites;
    const isSafe = site === east && this.copies.length === 1;
    const survivors = isSafe && this.story.at(-1).startsWith("rebuild") ? ownKeysOf(west) : [];
    // The source must hold something, since an empty one deletes nothing anyway.
    if (!site.isOtherStore) await this.write(site, "heartbeat");
    // This change meets the new bucket before the copy has noticed it.
    const other = site === east ? west : east;
    if (!other.isOtherStore && other.etags.has("heartbeat")) await this.write(other, "heartbeat");
    if (other === east) await this.write(east, ANCHOR);
    for (const copy of dead) await this.restart(copy);
    await turns(this.below(200));
    // Writes that were on their way still arrive, so only the anchor is sure to stay as it is.
    for (const [key, etag] of survivors.filter(([key]) => key === ANCHOR))
      expect([...this.context, west.etags.get(key)]).toEqual([...this.context, etag]);
    await this.work(this.sites, 5);
  }

  private async rebuild(site: Site): Promise<void> {
    await this.strike(site, () => site.rebuild());
    this.restores.set(site, site.backUp());
  }

  private async restore(site: Site): Promise<void> {
    // Nothing shows that another store was restored.
    if (!site.isOtherStore) await this.strike(site, this.restores.get(site));
  }

  /** Users spoil objects of both sites. One site gets them back with their stored headers, as from `backup restore --only`. */
  private async restoreObjects(site: Site): Promise<void> {
    this.story.push(`restore objects of ${site.bucket}`);
    for (const key of KEYS) await this.write(this.pick(this.sites), key);
    await this.rest();
    const saved = [];
    for (const key of KEYS) {
      saved.push({ key, value: (await site.read(key)).slice(0, -1), headers: site.headersOf(key) });
      await this.write(this.pick(this.sites), key, this.below(2) === 0);
    }
    await this.rest();
    this.isRough = true;
    for (const { key, value, headers } of saved) await this.write(site, key, false, value, headers);
    const back = this.copies.find(({ to }) => to === site);
    // A comparison takes an unsent write for a concurrent one, so a wrong clock would put it aside.
    if (back.from.skewMs > site.skewMs) await this.calm();
    await this.compareAgain(back);
    await this.rest();
    for (const { etags } of this.sites)
      expect([...this.context, ...KEYS.map((key) => etags.get(key))]).toEqual([
        ...this.context,
        ...saved.map(({ value }) => etagOf(value)),
      ]);
  }

  /** A site is backed up, at times with changes that wait. What is deleted afterwards must stay so when it is restored. */
  private async restoreAfterDeletions(site: Site): Promise<void> {
    this.story.push(`restore ${site.bucket} after deletions`);
    const stopped = this.copies.filter(() => this.below(2) === 0);
    for (const copy of stopped) copy.kill();
    for (const key of KEYS) await this.write(this.pick(this.sites), key);
    const restore = site.backUp();
    for (const copy of stopped) await this.restart(copy);
    await this.rest();
    const deleted = KEYS.filter(() => this.below(3) > 0);
    for (const key of deleted) await this.write(this.pick(this.sites), key, true);
    await this.rest();
    const names = () => this.sites.map((each) => ownKeysOf(each).map(([key]) => key));
    const expected = names();
    const late = this.pick(this.copies);
    late.kill();
    restore();
    for (const etag of this.missing()) this.owed.delete(etag);
    this.isRough = true;
    await turns(this.below(400));
    for (const copy of this.copies) copy.passHour();
    await turns(this.below(200));
    await this.restart(late);
    await this.calm();
    expect([...this.context, names()]).toEqual([...this.context, expected]);
  }

  /** A site is restored as a trial and takes over. Only what it deletes after that is gone, once its copies run again. */
  private async deleteAfterRestore(site: Site): Promise<void> {
    this.story.push(`restore ${site.bucket} before deletions`);
    for (const key of KEYS) await this.write(this.pick(this.sites), key);
    await this.rest();
    for (const copy of this.copies) copy.kill();
    site.backUp()();
    const before = ownKeysOf(site);
    const [tried, deleted] = [this.pick(KEYS), KEYS.filter(() => this.below(2) === 0)];
    site.setTrial(true);
    if (!deleted.includes(tried)) await site.user("DELETE", tried);
    site.setTrial(false);
    for (const key of deleted) await this.write(site, key, true);
    for (const copy of this.below(2) === 0 ? this.copies : this.copies.toReversed()) {
      this.isRough = false;
      await this.restart(copy);
      this.isRough = true;
      await turns(this.below(200));
    }
    await this.calm();
    const expected = before.filter(([key]) => !deleted.includes(key));
    for (const each of this.sites)
      expect([...this.context, ownKeysOf(each)]).toEqual([...this.context, expected]);
  }

  private async empty(site: Site): Promise<void> {
    if (site.isOtherStore) return;
    for (const [key] of ownKeysOf(site)) await this.write(site, key, true);
    await this.work(this.sites, 3);
  }

  /** The site goes down with changes that it has not sent, and users work on the other until it returns. */
  private async failOver(site: Site): Promise<void> {
    const [east, west] = this.sites;
    const other = site === east ? west : east;
    const [copy] = this.copies;
    const stops = site === east && this.below(2) === 0;
    if (stops) {
      copy.kill();
      await this.work([east], 3);
    }
    site.isDown = true;
    await turns(40);
    Site.pass(5_000);
    await this.work([other], 6);
    if (site === east && east.skewMs <= west.skewMs) await this.writeToStand(KEYS);
    if (this.below(3) === 0)
      other.master.run({ kind: "feed-trim", feeds: [other.found.id], keptCount: 1 });
    site.isDown = false;
    if (stops && this.below(2) === 0) copy.more.terms = String(++this.serial);
    if (stops) await this.restart(copy);
    await turns(this.below(100));
    if (this.layout !== "one way" || site === west || this.copies.length > 1) return;
    this.story.push("go back");
    this.copies.push(this.copyOf(west, east));
    await this.copies[1].start();
  }

  /** Users write some of these keys at the second site, at times with the data that is there already. */
  private async writeToStand(keys: string[]): Promise<void> {
    const [, west] = this.sites;
    for (const key of keys.filter(() => this.below(2) === 0)) {
      const again = this.below(2) === 0 ? (await west.read(key))?.slice(0, -1) : undefined;
      await this.write(west, key, false, again);
      this.standing.set(key, west.etags.get(key));
    }
  }

  /** The first site is down for so long that users replace every object of the second, and is then rebuilt. */
  private async outlive(): Promise<void> {
    const [east, west] = this.sites;
    this.copies[0].kill();
    await turns(40);
    for (const [key] of ownKeysOf(west)) await this.write(west, key);
    await this.rebuild(east);
    await this.restart(this.copies[0]);
  }

  /** The first site is rebuilt and filled by a plain sync. After one comparison, it is no longer new to the second. */
  private async refill(): Promise<void> {
    if (this.copies.length > 1) return;
    const [[east, west], [copy]] = [this.sites, this.copies];
    await this.rest();
    copy.kill();
    this.standing.clear();
    east.rebuild();
    this.restores.set(east, east.backUp());
    for (const etag of this.missing()) this.owed.delete(etag);
    for (const [key] of ownKeysOf(west))
      await east.user("PUT", key, { body: (await west.read(key)).slice(0, -1) });
    await this.compareAgain(copy);
    copy.kill();
    await this.write(east, ANCHOR);
    await this.compareAgain(copy);
    expect([...this.context, copy.holds]).toEqual([...this.context, false]);
  }

  private async compareAgain(copy: Copy): Promise<void> {
    copy.news.length = 0;
    copy.more.terms = String(++this.serial);
    await this.restart(copy);
    await until(() => copy.news.some(({ kind }) => kind === "compared"));
    await until(() => copy.holds || copy.from.lags.every(({ backlog }) => backlog === 0));
  }

  /** A target that does not copy back loses objects, which no change tells. */
  private async loseObjects(): Promise<void> {
    if (this.copies.length > 1) return;
    const [east, west] = this.sites;
    await this.rest();
    const lost = ownKeysOf(west).filter(([key, etag]) => east.etags.get(key) === etag);
    for (const [key] of lost) {
      this.standing.delete(key);
      await west.user("DELETE", key);
    }
    await until(() => {
      this.copies[0].passHour();
      return lost.every(([key, etag]) => west.etags.get(key) === etag);
    });
  }

  private get context(): unknown[] {
    return [this.seed, this.layout, this.story.join(", ")];
  }

  /** Waits until no copy has anything left to do. The operator accepts a new source where a copy asks for that. */
  private async calm(): Promise<void> {
    const isIdle = ({ from, isTied }: Copy): boolean =>
      isTied && from.lags.every(({ backlog, missed }) => backlog + missed === 0);
    await until(async () => {
      for (const copy of this.copies) {
        const { holds } = copy;
        copy.news.length = 0;
        if (!holds) continue;
        copy.more.acceptedSource = copy.from.id;
        this.standing.clear();
        await this.restart(copy);
      }
      return this.copies.every(isIdle);
    }).catch((cause) => {
      const states = this.copies.map(({ from, error }) => [from.lags, error?.message]);
      throw new Error(JSON.stringify([...this.context, states]), { cause });
    });
  }

  /** The links stop failing. Nothing may be missing or damaged then, and the sites must agree. */
  private async rest(): Promise<void> {
    const [east, west] = this.sites;
    this.isRough = false;
    await this.calm();
    await this.write(east, ANCHOR);
    await this.calm();
    const { context } = this;
    // An operator takes the option out of the line again.
    for (const copy of this.copies.filter(({ more }) => more.acceptedSource)) {
      copy.more.acceptedSource = null;
      await this.restart(copy);
    }
    expect([...context, ...this.vanished, ...this.missing(), ...this.reverted()]).toEqual(context);
    for (const site of this.sites)
      expect([...context, ...[...site.etags].filter(this.isDamaged, this)]).toEqual(context);
    const compared = (site: Site) =>
      ownKeysOf(site).filter(
        ([key]) => !this.touched.has(key) && (east.etags.has(key) || this.mirrors),
      );
    if (this.deletesExtra || this.copies.length === 1)
      expect([...context, ...compared(west)]).toEqual([...context, ...compared(east)]);
  }

  /** Whether the second site must also lack what the first lacks. */
  private get mirrors(): boolean {
    return this.deletesExtra && this.copies.length === 2;
  }

  private isDamaged([key, etag]: string[]): boolean {
    const [, deleted] = /^\.cairn-kept\/(.*)\.not-deleted$/.exec(key) ?? [];
    if (deleted !== undefined) return !this.deleted.has(deleted);
    return !this.written.has(etag) && key !== NOTE_NAME;
  }
}

export async function runDisasters(seed: number): Promise<void> {
  using run = new Run(seed, LAYOUTS[seed % LAYOUTS.length]);
  await run.run();
}
