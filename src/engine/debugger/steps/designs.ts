/**
 * The steps of the designs that Cairn follows, numbered as their authors did (docs/repl.md). A step is
 * recognised by an effect of a core, so the cores know nothing of these numbers.
 */
import type { NodeId } from "../../base/ids.ts";

export type DesignStep = {
  readonly name: string;
  readonly text: string;
  /** The effects that are this step. It is matched against `KIND:WHAT`, as `crash at=` writes an effect. */
  readonly cue: RegExp;
  /** The role of the node that takes this step. */
  readonly casts?: string;
  /** The effect counts only on the node with this role, or on any other node. */
  readonly by?: string;
  readonly notBy?: string;
  /** The number of a step without which the effect does not count. */
  readonly needs?: number;
  /** Whether the step begins a round, in which the later steps are taken anew. */
  readonly opens?: true;
};

export type Design = {
  readonly name: string;
  readonly title: string;
  /** The number of the step from which a round is under way. A node that starts may need no sync. */
  readonly begunAt?: number;
  /** Whether any step may begin a round, since each is a command of its own. */
  readonly isLoose?: true;
  /**
   * Called at the cue of the last step, if no effect tells all of that step. The step is taken once the
   * returned test holds. Only a world can supply this.
   */
  readonly confirmLast?: (node: NodeId) => () => boolean;
  /** The steps, of which the first has the number 1. */
  readonly steps: readonly DesignStep[];
};

const step = (
  name: string,
  cue: RegExp,
  text: string,
  rules: Omit<DesignStep, "name" | "cue" | "text"> = {},
): DesignStep => ({ name, cue, text, ...rules });

const BY_REQUESTER = { by: "requester" };
const BY_PROVIDER = { by: "provider" };
const FILE_STORED = /^(arm:table\.rename|commit:small)/;

// biome-ignore format: a table reads best with one step in each line
export const SYNC_DESIGN: Design = {
  name: "sync",
  title: "Ceph's store sync",
  begunAt: 2,
  steps: [
    step("start", /^mark:paxos\.starts/, "the requester starts", { ...BY_REQUESTER, opens: true }),
    step("probe", /^mark:sync\.infeasible/, "it probes, and is too far behind to replay", { casts: "requester", opens: true }),
    step("request", /^send:sync\.req/, "it asks a provider for a copy", { casts: "requester", opens: true }),
    step("clear", /^mark:sync\.cleared/, "it sets its flag, and clears its store", BY_REQUESTER),
    step("ask-hold", /^send:hold\.req/, "the provider asks the leader not to trim", { casts: "provider" }),
    step("hold", /^answer:hold\.ack/, "the leader agrees, and names its first version"),
    step("compare", /^mark:sync\.streaming/, "the provider checks that its first is the same", { casts: "provider" }),
    step("snapshot", /^mark:sync\.snapshot$/, "it takes a snapshot of its store", BY_PROVIDER),
    step("expiry", /^arm:.*\.expire$/, "it sets a timer, in case the requester dies", { ...BY_PROVIDER, needs: 8 }),
    step("chunk", /^send:sync\.chunk$/, "it packs the first chunk, and sends it", BY_PROVIDER),
    step("ack", /^answer:sync\.chunk-ack/, "the requester acks that, so the next may follow", { ...BY_REQUESTER, needs: 10 }),
    step("last-chunk", /^mark:sync\.last-chunk/, "the provider flags the last chunk", BY_PROVIDER),
    step("consistent", /^mark:sync\.verified/, "the requester has a consistent copy", BY_REQUESTER),
    step("flag-off", /^mark:sync\.flag-off/, "it removes its flag", BY_REQUESTER),
    step("grace", /^mark:sync\.draining/, "the provider lets trimming resume in 30 s", BY_PROVIDER),
    step("catch-up", /^mark:sync\.feasible/, "the requester probes for the remaining versions", { ...BY_REQUESTER, needs: 14 }),
    step("joined", /^mark:paxos\.(follows|leads)/, "it has them, and joins the quorum", { ...BY_REQUESTER, needs: 14 }),
  ],
};

// biome-ignore format: a table reads best with one step in each line
export const MERGE_DESIGN: Design = {
  name: "merge",
  title: "Catlfish's merge",
  isLoose: true,
  steps: [
    step("fetch", /^append:merge\/queue/, "a fetcher writes new hashes to its queue file", { opens: true }),
    step("order", /^append:merge\/logorder/, "the queue handler appends them to logorder"),
    step("currentsize", /^replace:merge\/currentsize/, "it writes currentsize", { needs: 2 }),
    step("backup", /^answer:copy\.stored/, "a secondary has stored the entries", { casts: "secondary" }),
    step("verify", /^answer:backup\.verified/, "it has verified the tree"),
    step("position", /^replace:merge\/position/, "the primary writes that secondary's position"),
    step("choose", /^mark:sign\.chosen/, "it chooses the size that backupquorum allows"),
    step("sign", /^mark:sign\.signed/, "it has signed that size"),
    step("publish", /^mark:dist\.serves/, "a frontend serves the checkpoint"),
  ],
};

// biome-ignore format: a table reads best with one step in each line
export const VOLUME_DESIGN: Design = {
  name: "volume",
  title: "DST's transaction",
  steps: [
    step("admit", /^mark:volume\.admitted/, "the owner keeps the write in memory", { casts: "owner", opens: true }),
    step("send", /^send:volume\.write/, "it sends the transaction to the mirrors"),
    step("apply", /^mark:volume\.applied/, "another mirror applies it", { casts: "mirror", notBy: "owner" }),
    step("ack", /^(send|answer):volume\.ack/, "that mirror acks it", { by: "mirror", needs: 3 }),
    step("release", /^mark:volume\.released/, "all have acked, so the owner frees it"),
  ],
};

// biome-ignore format: a table reads best with one step in each line
export const S3_DESIGN: Design = {
  name: "s3",
  title: "tabled's forwarded write",
  steps: [
    step("stream", /^send:chunk\.write/, "the gateway streams the data to chunk stores", { casts: "gateway", opens: true }),
    step("store", FILE_STORED, "a chunk store has synced all of it"),
    step("forward", /^send:paxos\.call/, "the gateway forwards the metadata to the leader", { by: "gateway", needs: 2 }),
    step("propose", /^send:paxos\.begin/, "the leader proposes it", { needs: 2 }),
    step("accept", /^answer:paxos\.accept/, "a follower accepts it", { needs: 4 }),
    step("commit", /^(answer:(paxos\.result|table\.done)|send:paxos\.commit)/, "it is chosen, and the leader answers the gateway", { needs: 5 }),
  ],
};

// biome-ignore format: a table reads best with one step in each line
export const REPAIR_DESIGN: Design = {
  name: "repair",
  title: "The repair of a shard or a copy",
  steps: [
    step("detect", /^mark:table\.bad-copy/, "a node finds its own file damaged or missing", { casts: "repairer", opens: true }),
    step("gather", /^send:chunk\.read/, "it reads the chunk's other files", { by: "repairer" }),
    step("rebuild", FILE_STORED, "it has computed its file again, and synced it", { by: "repairer", needs: 2 }),
    step("restore", /^mark:table\.repaired/, "the file is in its place, with no commit", { by: "repairer", needs: 3 }),
  ],
};

// biome-ignore format: a table reads best with one step in each line
export const CONVERSION_DESIGN: Design = {
  name: "conversion",
  title: "A node's part in converting a chunk",
  steps: [
    step("plan", /^mark:table\.converts/, "a node owes a file of a chunk that the leader has marked", { casts: "converter", opens: true }),
    step("build", FILE_STORED, "it has built that file from the old form, and synced it", { by: "converter" }),
    step("list", /^mark:table\.copied/, "the leader lists it, and with the last drops the old form", { by: "converter" }),
  ],
};

// biome-ignore format: a table reads best with one step in each line
export const PAXOS_DESIGN: Design = {
  name: "paxos",
  title: "A write through Paxos",
  steps: [
    step("propose", /^send:paxos\.begin/, "the leader proposes a version", { opens: true }),
    step("accept", /^answer:paxos\.accept/, "a follower accepts it"),
    step("commit", /^(answer:(kv\.|paxos\.result)|send:paxos\.commit|commit:replicated)/, "it is chosen, and the leader answers", { needs: 2 }),
  ],
};

export const DESIGNS = [
  SYNC_DESIGN,
  MERGE_DESIGN,
  VOLUME_DESIGN,
  S3_DESIGN,
  PAXOS_DESIGN,
  REPAIR_DESIGN,
  CONVERSION_DESIGN,
];
