/**
 * Tells the log which members answer in other zones (docs/design/log.md): the storage role directly,
 * and the signer, which runs in another process, through the file `merge/elsewhere`. Every node keeps
 * that file, so a new primary has it from its first run. Without zones, nothing is sent or written.
 */
import { readFile, rm } from "node:fs/promises";
import { join } from "node:path";
import type { NodeId } from "../../base/ids.ts";
import { hasZones, type Places, zoneOf } from "../../base/zones.ts";
import { ELSEWHERE_FILE, elsewhereLine } from "../../log/merge/files.ts";
import { Laggards } from "../../log/merge/publish/laggards.ts";
import type { NodeConfig } from "../config/config.ts";
import { replaceFile } from "../os/replace-file.ts";
import type { LogHost } from "./log-host.ts";
import { MemberProbe } from "./member-probe.ts";

export class OtherZones {
  private readonly node: NodeConfig;
  private readonly log: LogHost;
  private readonly probe: MemberProbe;
  private readonly laggards = new Laggards();
  private wereSilent: readonly NodeId[] = [];
  /** Whether the file may exist. */
  private hasFile = true;

  constructor(node: NodeConfig, log: LogHost) {
    this.node = node;
    this.log = log;
    this.probe = new MemberProbe(log.connect);
  }

  /** Updates the storage role. Called several times a second. */
  look(places: Places, members: readonly NodeId[]): void {
    const { merge } = this.node;
    const own = zoneOf(places, merge.self);
    const far = hasZones(places) ? members.filter((id) => zoneOf(places, id) !== own) : [];
    const silent = far.filter((id) => this.probe.isSilent(merge, id, performance.now()));
    // After a pause of this process, the answers have not been read at the first look.
    this.log.elsewhere = far.filter((id) => !silent.includes(id) || !this.wereSilent.includes(id));
    this.wereSilent = silent;
  }

  /** Updates the signer. Throws if the file cannot be written. */
  async record(): Promise<void> {
    const { dir, merge } = this.node;
    const { elsewhere } = this.log;
    const path = join(dir, merge.folder, ELSEWHERE_FILE);
    const status =
      elsewhere.length > 0 && merge.self === merge.primary ? this.log.status()?.merge : undefined;
    const lagging = this.laggards.among(
      status?.positions ?? {},
      status?.currentSize ?? 0,
      performance.now(),
    );
    const awaited = elsewhere.filter((id) => !lagging.includes(id));
    const line = elsewhereLine(awaited);
    // Removing it takes no space, so a full disk cannot keep the signer waiting for a lost zone.
    if (awaited.length === 0 && this.hasFile) await rm(path, { force: true });
    this.hasFile = awaited.length > 0;
    if (this.hasFile && line !== (await readFile(path, "utf8").catch(() => null)))
      await replaceFile(path, line, 0o600);
  }

  close(): void {
    this.probe.close();
  }
}
