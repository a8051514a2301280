/**
 * One signed request to MinIO's admin API, as its operations see it.
 */
import { lenientText } from "../../../base/bytes.ts";
import { tryJsonObject } from "../../../base/json-text.ts";
import { type Task, taskOf } from "../../../host/task.ts";
import type { Directory } from "../../identity/directory.ts";
import { editUndeclared, readDirectory } from "../../identity/edit.ts";
import type { AccountAction } from "../../policy/actions.ts";
import { S3Error } from "../../protocol/errors.ts";
import { REPEAT_SEPARATOR } from "../../protocol/request.ts";
import { accountEffect } from "../access/key-rights.ts";
import { isStale } from "../buckets/if-setting.ts";
import { IF_SETTING_HEADER, NO_SETTING } from "../buckets/setting-json.ts";
import type { S3Call } from "../call.ts";
import { openEnvelope } from "./envelope.ts";

const BODY_BYTES_MAX = 256 * 1_024;

/** An operation: how it answers, and what it does. It must call `require` before anything else. */
export type AdminOperation = readonly [
  answer: "json" | "sealed" | "no content",
  run: (admin: AdminCall) => Task<unknown>,
];

/** A user, a group or a policy whose state a request may name. */
export type EditTarget = {
  /** How a refusal calls it, such as `user ada`. */
  readonly title: string;
  /** The document whose digest names its state, or null if it does not exist. */
  stateIn(directory: Directory): string | Uint8Array | null;
};

/** A refusal with one of MinIO's own codes. */
export class AdminError extends S3Error {
  override readonly status: number;
  readonly minioCode: string;

  constructor(status: number, minioCode: string, message: string) {
    super("InvalidRequest", message);
    this.status = status;
    this.minioCode = minioCode;
  }
}

export const invalidArgument = (message: string): AdminError =>
  new AdminError(400, "XMinioAdminInvalidArgument", message);

/** The fields of a JSON body. A field that is absent, null or empty is undefined. */
export class Fields {
  readonly values: Readonly<Record<string, unknown>>;

  constructor(text: string) {
    const values = tryJsonObject(text);
    if (values === null)
      throw new AdminError(400, "XMinioAdminConfigBadJSON", "The body is not a JSON object.");
    this.values = values;
  }

  text(name: string): string | undefined {
    const value = this.values[name] ?? "";
    if (typeof value !== "string") throw invalidArgument(`${name} must be a string.`);
    return value || undefined;
  }

  texts(name: string): string[] {
    const value = this.values[name] ?? [];
    if (Array.isArray(value) && value.every((each) => typeof each === "string")) return value;
    throw invalidArgument(`${name} must be a list of strings.`);
  }
}

/** Whether the console asks, which sends and takes plain JSON in place of MinIO's sealed envelope. */
export const isConsoleCall = ({ request }: Pick<S3Call, "request">): boolean =>
  request.port === "console" && request.headers.has("x-cairn-admin");

/** Reads one of MinIO's words for a status. */
export function isDisabledIn(status: string | undefined): boolean | undefined {
  if (status === undefined) return undefined;
  if (/^(enabled|on|disabled|off)$/.test(status)) return /^(disabled|off)$/.test(status);
  throw invalidArgument("The status must be enabled or disabled.");
}

export class AdminCall {
  readonly call: S3Call;
  /** The access key whose rights the caller has. */
  readonly holder: string;

  constructor(call: S3Call) {
    this.call = call;
    this.holder = call.caller.key?.identity?.holder ?? call.accessKey;
  }

  /**
   * Throws unless the caller may do one of these. A user needs no Allow for what it is the `owner` of,
   * but a service account does: otherwise it could make itself a key without its inline policy.
   */
  require(actions: AccountAction | readonly AccountAction[], owner?: string): void {
    const isOwn = owner === this.holder && this.call.caller.key?.identity?.kind === "user";
    for (const action of [actions].flat()) {
      const effect = accountEffect(this.call, action);
      if (effect === "allow" || (isOwn && effect === null)) return;
    }
    throw new S3Error("AccessDenied", `Access Denied. This takes ${[actions].flat()[0]}.`);
  }

  /**
   * Throws if the caller would get a key of its own parent without its own limits, which are an inline
   * policy and a service account's expiry. No Allow permits that.
   */
  refuseEscape(parent: string | null): void {
    const own = this.call.caller.key?.identity;
    if (own === undefined || parent !== this.holder) return;
    if (own.inline !== null || (own.kind === "service account" && own.expiresMs !== null))
      throw new S3Error(
        "AccessDenied",
        "Access Denied. A key with an inline policy or an expiry cannot give out its parent's rights. Use the parent's own key.",
      );
  }

  parameter(name: string): string {
    const value = this.call.query.get(name);
    if (!value) throw invalidArgument(`The parameter ${name} is missing.`);
    return value;
  }

  /** The values of a parameter that may be repeated. */
  parameters(name: string): string[] {
    return this.call.query.get(name)?.split(REPEAT_SEPARATOR) ?? [];
  }

  *text(): Task<string> {
    return lenientText(yield* this.call.payload(BODY_BYTES_MAX).bytes());
  }

  *sealedFields(): Task<Fields> {
    if (isConsoleCall(this.call)) return new Fields(yield* this.text());
    const body = yield* this.call.payload(BODY_BYTES_MAX).bytes();
    const plain = yield* taskOf(openEnvelope(this.call.caller.key?.secretKey ?? "", body));
    return new Fields(plain === null ? "" : lenientText(plain));
  }

  read(): Task<Directory> {
    return readDirectory(this.call.services);
  }

  edit<T>(change: (directory: Directory) => T): Task<T> {
    const task = editUndeclared(this.call.services, this.call.accessKey, (directory) => {
      this.call.checkMayCommit();
      return change(directory);
    });
    return task;
  }

  /**
   * Edits `target`, unless the request names a state that it is no longer in. The leader commits only
   * on the rows that were compared. An edit that is in effect already passes, so it can be repeated.
   */
  editUnlessStale(target: EditTarget, change: (directory: Directory) => unknown): Task {
    const refusal = (words: string): S3Error =>
      new S3Error("PreconditionFailed", `The ${target.title} ${words}`);
    return this.edit((directory) => {
      const state = target.stateIn(directory);
      const isOutdated = isStale(this.call, state);
      if (isOutdated && state === null) throw refusal("was deleted meanwhile.");
      change(directory);
      if (!isOutdated || directory.writes().length === 0) return;
      throw this.call.headers.get(IF_SETTING_HEADER) === NO_SETTING
        ? refusal("exists already. Edit it instead.")
        : refusal("was changed meanwhile. Look at it again, and then repeat your change.");
    });
  }
}
