/**
 * Keeps a node's cluster secret in step with the cluster's (docs/design/s3.md), and rotates it. Once
 * the store names the current secret, a node that has another one serves no S3 request until it has
 * found the right one: in the store, on another member, or in its file again.
 */

import type { nodeStatus } from "../admin/answers.ts";
import { EngineError } from "../base/errors.ts";
import type { NodeId } from "../base/ids.ts";
import type { SentJson } from "../base/shape.ts";
import type { Task } from "../host/task.ts";
import type { KeyringSource, RotationResult } from "../s3/admin/routes.ts";
import {
  decryptOwnSecret,
  keyringFor,
  type Recipient,
  secretRowOf,
} from "../s3/api/data/secret-row.ts";
import { commit, readBarrier, scanPages } from "../s3/chunks/deps.ts";
import type { CommandOf } from "../s3/metadata/commands.ts";
import { FIRST_RAISED_FORMAT, s3FormatOf } from "../s3/metadata/format.ts";
import {
  keyParts,
  keyRow,
  OLDER_SECRETS_MAX,
  prefixes,
  rowKeys,
  type SecretRow,
  secretRow,
} from "../s3/metadata/schema.ts";
import { ALL_RIGHTS, Keyring, secretIdOf } from "../s3/policy/keys.ts";
import { KEY_BYTES, type Random } from "../s3/protocol/cipher.ts";
import type { S3Node } from "../s3/service/node.ts";
import type { Answer } from "../wire/messages.ts";
import { joinTasks } from "./tasks.ts";

/** What the members have answered when asked for their secrets. `first` is the first member by name. */
type Poll = {
  readonly first: NodeId | undefined;
  readonly secrets: readonly Uint8Array[];
  readonly silent: NodeId[];
};

export const SECRET_CHECK_MS = 500;
/** While an access key may be undecryptable, the keys are rechecked after this many polling rounds. */
const COUNT_ROUNDS = 4;

/** The file `cluster.secret` of one node. */
export type SecretFile = {
  read(): Uint8Array | null;
  /** Keeps the secret that the file has. Otherwise stores this one, or a new one. */
  ensure(secret?: Uint8Array): Uint8Array;
  /** Stores the secret durably. One that it replaces is set aside, unless it is in `older`. */
  replace(secret: Uint8Array, older: readonly Uint8Array[]): Task;
};

export type SecretDeps = {
  readonly self: NodeId;
  /** The seed of the node's identity, which opens its copy of a rotated secret. */
  readonly seed: Uint8Array;
  /** Whether the node serves something that needs the secret, and so fetches one if it has none. */
  readonly isNeeded: boolean;
  readonly file: SecretFile;
  readonly random: Random;
  members(): readonly Recipient[];
  /** The node's S3 service, or null while its store is not open. */
  table(): S3Node | null;
};

/** Makes the next cluster secret, and the change of the rows that keeps the old root key valid. Throws NOT_ALLOWED. */
export function planRotation(
  old: Keyring | null,
  members: readonly Recipient[],
  random: Random,
): { readonly next: Keyring; readonly change: Omit<CommandOf<"set-secret">, "kind" | "replaces"> } {
  const older = old === null ? [] : [old.secret, ...old.older];
  if (older.length > OLDER_SECRETS_MAX)
    throw new EngineError("NOT_ALLOWED", `the secret was rotated ${OLDER_SECRETS_MAX} times`);
  const next = new Keyring(random(KEY_BYTES), older);
  const oldRoot = old && { ...old.root, sealed: next.seal(old.root, random), grants: [ALL_RIGHTS] };
  return { next, change: { ...secretRowOf(next, members, random), oldRoot } };
}

export class ClusterSecret implements KeyringSource {
  /** Why a node without any secret has not got one yet. */
  lacking = "no member has been asked yet";
  private readonly deps: SecretDeps;
  private rounds = 0;
  /** Whether a secret setting needs the secret, on a node that serves nothing else that does. */
  private isWanted = false;
  /** The keys derived from this node's newest secret, whether or not that is the cluster's. */
  private held: Keyring | null = null;
  /** The ID of the secret that this node's file is known to hold. */
  private storedId: string | null = null;
  private row: SecretRow | null = null;
  private seenVersion = -1;
  private counted: { readonly by: Keyring; readonly unreadable: number } | null = null;

  constructor(deps: SecretDeps) {
    this.deps = deps;
  }

  load(): void {
    const secret = this.deps.file.read();
    this.held = secret && new Keyring(secret);
    this.storedId = this.held?.id ?? null;
  }

  get isMissing(): boolean {
    return this.held === null;
  }

  keyring(): Keyring | null {
    return this.isWrong() ? null : this.held;
  }

  /** Returns the keyring. Otherwise it throws NOT_READY, and the node fetches the secret. */
  require(): Keyring {
    const keyring = this.keyring();
    if (keyring !== null) return keyring;
    this.isWanted = true;
    throw new EngineError("NOT_READY", `${this.deps.self} does not have the cluster's secret yet`);
  }

  isWrong(): boolean {
    this.readRow();
    return this.row !== null && this.row.id !== this.held?.id;
  }

  /** Returns the `secret` field of `/status`. */
  status(): SentJson<typeof nodeStatus.secret> {
    const isWrong = this.isWrong() && this.held !== null;
    const unreadableKeys = this.counted?.by === this.held ? this.counted.unreadable : 0;
    return { id: this.held?.id ?? null, isAgreed: this.row !== null, isWrong, unreadableKeys };
  }

  /** Replies to a member's request for the cluster secret. With `create`, a missing secret is generated. */
  answer(create: boolean): Answer {
    const { file } = this.deps;
    return { kind: "chunk.secret-is", secret: create ? file.ensure() : file.read() };
  }

  *rotate(table: S3Node, acceptsLoss: boolean): Task<RotationResult> {
    const { self, random } = this.deps;
    yield* table.upgrader.require();
    yield* readBarrier(table.deps);
    const silent = this.isWrong() ? yield* this.search(table) : [];
    const old = this.keyring();
    const replaces = this.row?.id ?? null;
    if (old === null && (replaces === null || !acceptsLoss))
      throw new EngineError("NOT_READY", `${self} does not have the cluster's secret`);
    if (old === null && silent.length > 0)
      throw new EngineError("NOT_READY", `${silent.join(", ")} may have the secret, but is down`);
    if (old !== null && replaces === null && !acceptsLoss && (yield* this.count(table, old)) > 0)
      throw new EngineError("NOT_READY", `the secret of ${self} does not open every key`);
    const { next, change } = planRotation(old, this.deps.members(), random);
    const done = yield* commit(table.deps, { kind: "set-secret", replaces, ...change });
    if (done.error !== "") throw new EngineError("NOT_READY", "the secret has just changed");
    const isValid = (accessKey: string): boolean =>
      table.deps.read((rows) => rows.get(rowKeys.accessKey(accessKey), keyRow))?.isRevoked ===
      false;
    const oldRootKeys = next.oldRootKeys().filter(isValid);
    return { secretId: next.id, rootKey: next.root.accessKey, oldRootKeys };
  }

  /** Rereads the store's record of the cluster secret, so that a rotation takes effect before the next request. */
  private readRow(): void {
    try {
      this.deps.table()?.deps.read((rows) => {
        if (rows.version === this.seenVersion) return;
        const row = rows.get(rowKeys.secret(), secretRow);
        const isNew = row?.id !== this.row?.id;
        this.row = row;
        this.seenVersion = rows.version;
        if (row === null || !isNew) return;
        this.take([
          this.held?.secret ?? null,
          decryptOwnSecret(row, this.deps.self, this.deps.seed),
        ]);
      });
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
    }
  }

  private take(secrets: readonly (Uint8Array | null)[]): void {
    this.held = (this.row && keyringFor(this.row, secrets)) ?? this.held;
  }

  /** Brings this node's secret and its file up to date. It must run every `SECRET_CHECK_MS`. Throws an EngineError. */
  *follow(table: S3Node): Task {
    const { deps } = table;
    const round = this.rounds++;
    if (this.isWrong()) yield* this.search(table);
    if (this.held === null && (this.deps.isNeeded || this.isWanted)) yield* this.fetchFirst(table);
    const keyring = this.keyring();
    if (keyring === null) return;
    if (keyring.id !== this.storedId) {
      // A replica that lags must not put an older secret in the place of the current one.
      yield* readBarrier(deps);
      if (this.keyring() === keyring) yield* this.store(keyring);
    }
    const isInDoubt = this.row === null || this.counted?.unreadable !== 0;
    if (this.counted?.by !== keyring || (isInDoubt && round % COUNT_ROUNDS === 0))
      yield* this.count(table, keyring);
    if (
      this.row === null &&
      this.counted?.unreadable === 0 &&
      deps.read(s3FormatOf) >= FIRST_RAISED_FORMAT
    )
      yield* this.agree(table, keyring);
  }

  /** Fetches the current cluster secret from the members. Returns those that did not reply. */
  private *search(table: S3Node): Task<NodeId[]> {
    const { secrets, silent } = yield* this.pollMembers(table);
    this.take(secrets);
    return silent;
  }

  private *store({ id, secret, older }: Keyring): Task {
    yield* this.deps.file.replace(secret, older);
    this.storedId = id;
  }

  /** Records a secret as the cluster's, if it opens every access key and most members do not have another. */
  private *agree(table: S3Node, keyring: Keyring): Task {
    const ids = (yield* this.pollMembers(table)).secrets.map(secretIdOf);
    if (2 * ids.filter((id) => id === keyring.id).length < ids.length) return;
    yield* readBarrier(table.deps);
    if (this.keyring() !== keyring || this.row !== null) return;
    if ((yield* this.count(table, keyring)) > 0) return;
    const row = secretRowOf(keyring, [], this.deps.random);
    yield* commit(table.deps, { kind: "set-secret", replaces: null, ...row, oldRoot: null });
  }

  /** Counts the access keys that the keyring cannot decrypt. */
  private *count({ deps }: S3Node, keyring: Keyring): Task<number> {
    let unreadable = 0;
    // biome-ignore lint/correctness/useYield: a page needs no waiting
    yield* scanPages(deps, prefixes.accessKey, function* (page) {
      for (const { key, value } of page)
        if (keyring.isUnreadable(keyParts.name(key), keyRow.decode(value))) unreadable++;
    });
    this.counted = { by: keyring, unreadable };
    return unreadable;
  }

  /**
   * Gets the cluster secret for a node that has none. If no member has one, only the first member by
   * name generates it, so a cluster cannot end up with two.
   */
  private *fetchFirst(table: S3Node): Task {
    const { secrets, silent, first } = yield* this.pollMembers(table);
    let [secret = null] = secrets;
    if (secret === null && silent.length === 0 && first !== undefined)
      secret = secretIn(yield* this.ask(table, first, true));
    this.lacking = `no answer from ${silent.join(", ")}`;
    if (secret === null || this.held !== null) return;
    this.deps.file.ensure(secret);
    this.load();
    this.take([secret]);
  }

  private *pollMembers(table: S3Node): Task<Poll> {
    const names = this.deps
      .members()
      .map(({ name }) => name)
      .sort();
    const answers = yield* joinTasks(names.map((name) => this.ask(table, name, false)));
    return {
      first: names[0],
      secrets: answers.flatMap((answer) => [secretIn(answer)].filter((each) => each !== null)),
      silent: names.filter((_, at) => answers[at]?.kind !== "chunk.secret-is"),
    };
  }

  private *ask({ deps }: S3Node, to: NodeId, create: boolean): Task<Answer> {
    if (to === this.deps.self) return this.answer(create);
    return yield* deps.call(to, { kind: "chunk.secret", create });
  }
}

const secretIn = (answer: Answer): Uint8Array | null =>
  answer.kind === "chunk.secret-is" ? answer.secret : null;
