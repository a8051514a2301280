/**
 * What a node does about damage in its store or journal (docs/design/storage.md). At the start it
 * checks the store, and replaces a damaged one as soon as another member can provide a copy. Damage
 * that shows later stops the daemon, which is then started again within the same process. Where the
 * node's votes are in doubt, it stops and names the command that gives it a new disk ID.
 */

import { existsSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { shellQuote } from "../../base/text.ts";
import type { NodeConfig } from "../../config/config.ts";
import { pause } from "../../os/pause.ts";
import { acceptsKeys } from "../../store/keys.ts";
import { isDamage } from "../../store/lmdb/audit.ts";
import { fileBytesOf } from "../../store/lmdb/file.ts";
import { hasSyncFlag } from "../../sync/records.ts";
import type { Answer } from "../../wire/messages.ts";
import type { DamageRegistry } from "../damage.ts";
import type { EventLog } from "../events/event-log.ts";
import { isRebuilding } from "../log/log-files.ts";
import type { Replica } from "../replica/replica.ts";
import { probeMember } from "../replica/twin.ts";
import type { Disk } from "../store/disk.ts";
import { mustRecheck, recheckStore } from "../store/recheck.ts";
import {
  damagedFile,
  findStoreDamage,
  resetStoreForSync,
  salvageState,
  storeFile,
} from "../store/store-repair.ts";

/**
 * The largest store that is verified in full at every start. For a larger store, a start reads only the
 * B-tree's branch pages and leaves the rest to the scrub.
 */
const READ_WHOLE_BYTES_MAX = 64 * 1_024 * 1_024;
/** The interval between progress reports, well below the time that `cairn up` waits for output. */
const PROGRESS_EVERY_MS = 10_000;
const ASK_EVERY_MS = 250;
const PROBE_MS = 2_000;
const TRIAL_MS = 600_000;
const JOURNAL_EVERY_MS = 600_000;

/** A flag that survives a daemon's restart: after damage was found, the next start verifies every row. */
export type DamageFlag = { isRaised: boolean };

export type StoreGuardDeps = {
  readonly node: NodeConfig;
  readonly damage: DamageRegistry;
  readonly events: EventLog;
  readonly suspicion: DamageFlag;
  /** Aborts the wait for a member that can provide a copy of the store. */
  readonly signal: AbortSignal;
  halt(error: EngineError): void;
};

export class StoreGuard {
  private readonly parts: StoreGuardDeps;
  private readonly stop = new AbortController();
  private replica: Replica | null = null;
  private trialTimer: Timer | undefined;

  constructor(parts: StoreGuardDeps) {
    this.parts = parts;
  }

  /** Checks the store before it is opened, and resets a damaged one for a resync. Throws if it cannot be repaired. */
  async prepare(): Promise<void> {
    const { node, suspicion, events } = this.parts;
    const path = storeFile(node.dir);
    if (!existsSync(path)) throw this.missingStore(path);
    const log = join(node.dir, "log", "data.mdb");
    if (!existsSync(log) && !isRebuilding(node.dir)) throw this.missingStore(log);
    const isWhole =
      suspicion.isRaised ||
      mustRecheck(node.dir) ||
      existsSync(this.trialFile) ||
      fileBytesOf(path) <= READ_WHOLE_BYTES_MAX;
    suspicion.isRaised = false;
    let reportedMs = performance.now();
    const fault = await findStoreDamage(node.dir, isWhole ? "values" : "branches", (pages) => {
      if (performance.now() - reportedMs < PROGRESS_EVERY_MS) return;
      reportedMs = performance.now();
      events.info("checking the store", { pages });
    });
    if (fault !== null) await this.replaceStore(fault);
    if (isWhole) this.endTrial();
    else this.beginTrial();
  }

  /** Opens the journal early, so that any damage is reported together with the recovery command. */
  readJournal(disk: Disk): void {
    using snap = disk.snapshot();
    this.withJournal(() => snap.get("accepts", acceptsKeys.vote()));
  }

  /** Rechecks the store after a failed write. This is slow for a large store, so it reports progress. */
  async recheck(disk: Disk): Promise<void> {
    const { node, events } = this.parts;
    const why = "after a failed write or a damaged row";
    let rows = 0;
    const showProgress = (): void => events.logLine(`checking every row ${why}: ${rows} so far`);
    const timer = setInterval(showProgress, PROGRESS_EVERY_MS);
    try {
      const checked = await recheckStore(node.dir, disk, (count) => {
        rows = count;
      });
      if (checked !== null)
        events.logLine(`checked ${checked} rows ${why}: every checksum is right`);
    } finally {
      clearInterval(timer);
    }
  }

  /** Called for every read that finds corruption. A running sync handles corruption in its own copy. */
  readonly onDamage = (error: EngineError): void => {
    this.parts.suspicion.isRaised = true;
    if (this.replica?.sync().synchronizing === true) return;
    this.report("store", error.message, true);
    queueMicrotask(() => this.parts.halt(error)); // deferred, because the failed read is still running
  };

  /** Runs until `close`: reports the end of a repair, and rereads the journal now and then. */
  watch(disk: Disk, replica: Replica): void {
    this.replica = replica;
    Promise.all([this.awaitRepair(disk), this.scrubJournal(disk)]).catch((error: unknown) => {
      const failure = error instanceof EngineError ? error : new EngineError("FAILED", `${error}`);
      if (!this.stop.signal.aborted) this.parts.halt(failure);
    });
  }

  close(): void {
    this.stop.abort();
    this.endTrial();
  }

  /**
   * A marker file that exists for a while after a start that skipped the store's leaf pages. If LMDB
   * crashes on a damaged leaf, the file remains and makes the next start verify every page.
   */
  private get trialFile(): string {
    return join(this.parts.node.dir, "store", "on-trial");
  }

  private beginTrial(): void {
    try {
      writeFileSync(this.trialFile, "", { mode: 0o600 });
    } catch {} // a node on a full disk still serves
    this.trialTimer = setTimeout(() => this.endTrial(), TRIAL_MS).unref();
  }

  private endTrial(): void {
    clearTimeout(this.trialTimer);
    try {
      rmSync(this.trialFile, { force: true });
    } catch {} // the next start is only slower
  }

  private async replaceStore(fault: EngineError): Promise<void> {
    const { node, signal, events } = this.parts;
    const others = node.members.filter(({ name }) => name !== node.self.name);
    if (others.length === 0)
      throw withAdvice(fault, "no other node has a copy, so restore this node from its backup");
    const { birth, floor } = this.withJournal(() => salvageState(node.dir));
    if (birth === null) throw this.needsNewDisk("store", fault, "the disk's ID is unreadable");
    this.report("store", fault.message, true);
    for (let round = 0; ; round++) {
      let canProvide = false;
      const hear = (reply: Answer): void => {
        canProvide ||=
          reply.kind === "paxos.probe-reply" && !reply.synchronizing && reply.last >= floor;
      };
      await Promise.all(others.map((member) => probeMember(node, member, PROBE_MS, hear)));
      if (canProvide) return resetStoreForSync(node.dir, birth, floor);
      if (round === 0) events.warn("waiting for a node that can provide the store", { floor });
      await pause(ASK_EVERY_MS, signal);
      if (signal.aborted)
        throw withAdvice(fault, `start a node that has version ${floor}, and this one again`);
    }
  }

  private async awaitRepair(disk: Disk): Promise<void> {
    const { node, damage } = this.parts;
    const { signal } = this.stop;
    if (!existsSync(damagedFile(node.dir))) return;
    const isCopying = (): boolean => {
      using snap = disk.snapshot();
      return hasSyncFlag(snap);
    };
    if (!damage.has("store") && isCopying()) this.report("store", "found before this start", true);
    while (!signal.aborted && isCopying()) await pause(ASK_EVERY_MS, signal);
    if (signal.aborted) return;
    rmSync(damagedFile(node.dir), { force: true });
    damage.clear("store");
  }

  /** Verifies the journal. A running node has all its votes in memory, so it can rewrite damaged ones. */
  private async scrubJournal(disk: Disk): Promise<void> {
    const { signal } = this.stop;
    for (;;) {
      await pause(JOURNAL_EVERY_MS, signal);
      if (signal.aborted) return;
      const fault = disk.journal().faultOnDisk();
      if (fault === null) continue;
      this.report("journal", fault, true);
      try {
        await disk.journal().rewrite();
        this.parts.damage.clear("journal");
      } catch (error) {
        if (!(error instanceof EngineError) || error.code !== "STORE_FULL") throw error;
      }
    }
  }

  private withJournal<T>(read: () => T): T {
    try {
      return read();
    } catch (error) {
      throw isDamage(error) ? this.needsNewDisk("journal", error, "votes may be lost") : error;
    }
  }

  /** The stores held what the node has promised, so without one it cannot go on under its old identity. */
  private missingStore(path: string): EngineError {
    const isAlone = this.parts.node.members.length === 1;
    const repair = isAlone
      ? "restore this node from its backup"
      : `move the node's directory aside: a node that starts with \`--peers\` then rejoins from an empty one, and any other needs \`cairn node replace ${this.parts.node.self.name}\`. After \`node recover\`, run \`cairn node rejoin DIR\` instead, which keeps its other data`;
    return new EngineError("NOT_FOUND", `${dirname(path)}: there is no store`, {
      hint: `if it lies on a disk that is not mounted, mount that. If it is lost, ${repair}`,
    });
  }

  private needsNewDisk(part: "store" | "journal", fault: EngineError, why: string): EngineError {
    if (this.parts.node.members.length === 1)
      return withAdvice(fault, `${why}, so restore this node from its backup`);
    this.report(part, fault.message, false);
    return withAdvice(fault, `${why}, so run \`${this.command}\``);
  }

  private report(part: "store" | "journal", detail: string, isRepairing: boolean): void {
    this.parts.damage.report({ part, detail, repair: this.command, isRepairing });
  }

  private get command(): string {
    const { self, dir } = this.parts.node;
    return `cairn node replace ${self.name} --cluster ${shellQuote(dir)}`;
  }
}

const withAdvice = (fault: EngineError, advice: string): EngineError =>
  new EngineError(fault.code, `${fault.message}; ${advice}`, { cause: fault });
