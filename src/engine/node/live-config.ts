/**
 * The config of a running node. Only the tokens, the cluster's live settings, the members, their keys, addresses
 * and roles, and the log's quorums can change: `config.toml` is updated when a member is added, removed, promoted or given a new
 * identity (docs/operations.md). Links and allow lists look them up here on every use. Other edits
 * to the file take effect at the next start. Never writes a config that a start would reject.
 */

import { join } from "node:path";
import type { MemberKeys, NewMember } from "../admin/operate.ts";
import { equalBytes } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import type { NodeId } from "../base/ids.ts";
import {
  CONFIG_FILE,
  loadNode,
  loadSettings,
  type MemberConfig,
  type NodeConfig,
} from "../config/config.ts";
import { withMember, withMemberValues, withoutMember } from "../config/member-text.ts";
import { ALL_TOKEN_NAMES } from "../config/security-config.ts";
import { mustHaveChosenTls } from "../config/single-marker.ts";
import { type TermRoles, withLogTerm, withReachableQuorums } from "../config/term-text.ts";
import {
  areSameRoles,
  checkRoleChange,
  INVITEE_ROLES,
  type RoleHolder,
  rolesAroundRemoval,
} from "../operations/members/roles.ts";
import { endpointText } from "../os/endpoint.ts";
import { CONFIG_LIMIT, readText } from "../os/read-whole.ts";
import { rewriteFile } from "../os/replace-file.ts";
import type { LogTerm } from "../paxos/services/register.ts";
import { type PublicKeys, publicKeyText } from "../wire/identity.ts";
import { allowedPeersOf } from "./link/member-links.ts";
import { LiveSettings } from "./settings/live-settings.ts";

/** Transforms the text of `config.toml`. */
export type EditConfig = (text: string) => string;

export class LiveConfig {
  /** The node's config, whose `self`, `members` and `merge` are always current. */
  readonly node: NodeConfig;
  readonly settings: LiveSettings;
  /** Makes a quorum the cluster's setting. The daemon provides this once it can commit. */
  stateBackupQuorum: (quorum: number) => Promise<void> = async () => {};
  private readonly now: { members: readonly MemberConfig[]; merge: NodeConfig["merge"] };
  private allowedKeys: ReadonlyMap<string, NodeId>;
  private taking: Promise<unknown> = Promise.resolve();

  constructor(loaded: NodeConfig) {
    const now = { members: loaded.members, merge: loaded.merge };
    this.now = now;
    this.allowedKeys = allowedPeersOf(loaded.members);
    this.node = {
      ...loaded,
      get self() {
        return now.members.find(({ name }) => name === loaded.self.name) ?? loaded.self;
      },
      get members() {
        return now.members;
      },
      get merge() {
        return now.merge;
      },
    };
    this.settings = new LiveSettings(this.node);
  }

  tokenSources(): string[] {
    return [join(this.node.dir, CONFIG_FILE), ...this.node.tokenFiles];
  }

  /** Reads the tokens again. Returns the settings that have changed. Throws BAD_CONFIG. */
  reloadTokens(): Promise<(typeof ALL_TOKEN_NAMES)[number][]> {
    return this.serialized(async () => {
      const next = await loadSettings(this.node.dir);
      if (next.adminToken === null && this.node.adminToken !== null)
        throw new EngineError("BAD_CONFIG", "only a restart takes listen.adminToken away");
      const changed = ALL_TOKEN_NAMES.filter((name) => next[name] !== this.node[name]);
      const tokens = Object.fromEntries(changed.map((name) => [name, next[name]]));
      Object.assign(this.node, tokens, { tokenFiles: next.tokenFiles });
      return changed;
    });
  }

  /** Returns the members that may connect, by public key in hex. */
  allowed(): ReadonlyMap<string, NodeId> {
    return this.allowedKeys;
  }

  /**
   * Writes a member's reported public keys into `config.toml` and reloads it. Returns the members whose
   * keys changed. Throws BAD_CONFIG if the result is invalid.
   */
  takeKeys(reported: MemberKeys | null): Promise<readonly NodeId[]> {
    if (reported === null) return this.take((text) => text);
    const { id, ...keys } = reported;
    return this.take((text) => {
      const { members, self, dir } = this.node;
      if (id === self.name)
        throw new EngineError(
          "NOT_ALLOWED",
          `${id} is this node: its keys are those of its identity`,
        );
      const owner = members.find(({ name, key }) => name !== id && publicKeyText(key) === keys.key);
      if (owner !== undefined)
        throw new EngineError("NOT_ALLOWED", `the key given for ${id} belongs to ${owner.name}`);
      return withMemberValues(text, id, keys, join(dir, CONFIG_FILE));
    });
  }

  /**
   * Edits the file and applies it. Returns the members that were added or removed, or whose keys
   * or address changed.
   */
  take(edit: EditConfig): Promise<readonly NodeId[]> {
    return this.serialized(() => this.takeNext(edit));
  }

  /** Writes a new log primary and epoch into `config.toml` and applies them. The log service must be stopped. */
  takeTerm(term: LogTerm): Promise<void> {
    return this.serialized(async () => {
      const { now, node } = this;
      const { text, loaded } = await this.checkTerm(term);
      await rewriteFile(join(node.dir, CONFIG_FILE), text);
      this.settings.follow(loaded);
      // An earlier `config set` would otherwise overrule the quorum that the promotion was given.
      if (term.primary === node.self.name && loaded.merge.backupquorum !== term.backupquorum)
        await this.stateBackupQuorum(term.backupquorum);
      const roles = new Map(loaded.members.map((member) => [member.name, member.roles]));
      now.members = now.members.map((each) => ({
        ...each,
        roles: roles.get(each.name) ?? each.roles,
      }));
      const { epoch, primary, secondaries, logSeed } = loaded.merge;
      const { backupquorum } = term;
      now.merge = { ...now.merge, epoch, primary, secondaries, backupquorum, logSeed };
    });
  }

  /** Validates and returns the config as it would be with a new log primary and epoch. Writes nothing. */
  async checkTerm(
    term: TermRoles,
  ): Promise<{ readonly text: string; readonly loaded: NodeConfig }> {
    const { dir } = this.node;
    const before = await readText(join(dir, CONFIG_FILE), CONFIG_LIMIT);
    const text = withLogTerm(before, await loadNode(dir, before), term);
    return { text, loaded: await loadNode(dir, text) };
  }

  /**
   * Rehearses a change of log primary, and returns the resulting config. Also rewrites `config.toml`
   * unchanged, to detect a file that cannot be replaced, such as a mount point.
   */
  tryTerm(term: TermRoles): Promise<NodeConfig> {
    return this.serialized(async () => {
      const { loaded } = await this.checkTerm(term);
      const path = join(this.node.dir, CONFIG_FILE);
      await rewriteFile(path, await readText(path, CONFIG_LIMIT)).catch((cause: unknown) => {
        if (cause instanceof EngineError) throw cause;
        const why = cause instanceof Error ? cause.message : String(cause);
        throw new EngineError(
          "BAD_CONFIG",
          `${path} cannot be replaced, so it could not record a promotion: ${why}`,
          { cause },
        );
      });
      return loaded;
    });
  }

  /** Serialises config edits, so that each builds on the previous one. */
  private serialized<T>(work: () => Promise<T>): Promise<T> {
    const taken = this.taking.then(work);
    this.taking = taken.catch(() => {});
    return taken;
  }

  /** Throws if adding this member would make the config invalid, or leave it without TLS unasked. */
  async checkAdded({ id: name, ...texts }: NewMember): Promise<void> {
    mustHaveChosenTls(this.node);
    const roles = this.node.members.find((each) => each.name === name)?.roles ?? INVITEE_ROLES;
    await this.check((text) => withMember(text, { name, roles, ...texts }));
  }

  /** Throws if removing this member would make the config invalid. Returns whether the member exists. */
  async checkRemoved(id: string, current: readonly string[], mayLower = false): Promise<boolean> {
    const members = roleHoldersOf(this.node);
    const { before, after } = rolesAroundRemoval(
      { self: this.node.self.name, members },
      id,
      current,
    );
    const leaving = members.filter((each) => !after.includes(each));
    await this.check((text) => {
      const rest = leaving.reduce((edited, each) => withoutMember(edited, each.id), text);
      return mayLower ? withReachableQuorums(rest) : rest;
    });
    checkRoleChange({ before, after, quorums: this.node.merge, mayLower });
    return before.length > after.length;
  }

  private async check(edit: EditConfig): Promise<void> {
    const { dir } = this.node;
    await loadNode(dir, edit(await readText(join(dir, CONFIG_FILE), CONFIG_LIMIT)));
  }

  private async takeNext(edit: EditConfig): Promise<readonly NodeId[]> {
    const { now, node } = this;
    const path = join(node.dir, CONFIG_FILE);
    const text = await readText(path, CONFIG_LIMIT);
    const next = edit(text);
    const loaded = await loadNode(node.dir, next);
    const { members, merge } = loaded;
    if (next !== text) await rewriteFile(path, next);
    const known = new Map(now.members.map((member) => [member.name, member]));
    const changed = now.members
      .filter(({ name }) => !members.some((member) => member.name === name))
      .map(({ name }) => name);
    now.members = members.map((member) => {
      const before = known.get(member.name);
      const isSelf = member.name === node.self.name;
      if (
        before !== undefined &&
        isSamePlace(before, member) &&
        (isSelf || sameKeys(before, member))
      )
        return areSameRoles(before.roles, member.roles)
          ? before
          : { ...before, roles: member.roles };
      changed.push(member.name);
      return member;
    });
    const {
      cosignerKeys,
      receiptKeys,
      secondaries,
      storages,
      frontends,
      backupquorum,
      storagequorum,
    } = merge;
    now.merge = {
      ...now.merge,
      cosignerKeys,
      receiptKeys,
      secondaries,
      storages,
      frontends,
      backupquorum,
      storagequorum,
    };
    this.allowedKeys = allowedPeersOf(now.members);
    this.settings.follow(loaded);
    return changed;
  }
}

export const roleHoldersOf = ({ members }: Pick<NodeConfig, "members">): RoleHolder[] =>
  members.map(({ name, roles }) => ({ id: name, roles }));

const isSamePlace = (a: MemberConfig, b: MemberConfig): boolean =>
  endpointText(a.peer) === endpointText(b.peer);

export const sameKeys = (a: PublicKeys<Uint8Array>, b: PublicKeys<Uint8Array>): boolean =>
  equalBytes(a.key, b.key) &&
  equalBytes(a.cosignerKey, b.cosignerKey) &&
  equalBytes(a.receiptKey, b.receiptKey);
