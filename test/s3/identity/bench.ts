/** An S3 gateway on the leader's rows, without a node: requests are signed by `aws4` and answered in this process. */
import { Future, immediateTask, toPromise } from "../../../src/engine/host/task.ts";
import { AclDefaults } from "../../../src/engine/s3/api/access/acl-defaults.ts";
import type { AccessRefusal } from "../../../src/engine/s3/api/auth/access-lines.ts";
import { S3Gateway } from "../../../src/engine/s3/api/gateway.ts";
import { applyDeclaration, declarationIn } from "../../../src/engine/s3/identity/declaration.ts";
import { editIdentities } from "../../../src/engine/s3/identity/edit.ts";
import { Keyring } from "../../../src/engine/s3/policy/keys.ts";
import { type Keys, randomBytes, signRaw, type Unsigned } from "../cluster.ts";
import { inBucket, Master, MEMBERS } from "../master.ts";

export const keysOf = (accessKey: string): Keys => ({
  accessKey,
  secretKey: `${accessKey}-secret-key`,
});

export const statement = (Effect: string, Action: unknown, path = "*", more = {}) => ({
  Effect,
  Action,
  Resource: `arn:aws:s3:::${path}`,
  ...more,
});
export const policy = (...Statement: object[]) => ({ Version: "2012-10-17", Statement });

export class Bench {
  readonly master = new Master();
  keyring = new Keyring(randomBytes(32));
  /** How far the voters' time is ahead of this node's. */
  aheadMs = 0;
  minio: object | undefined;
  signIn: object | undefined;
  /** The record of requests, if a test gives the gateway one. */
  requests: object | undefined;
  sites: object | undefined;
  /** Why the last request was denied access. */
  denial: AccessRefusal | null = null;
  acls = new AclDefaults({ areOn: false, isServer: false, onClosed() {} });
  /** The lines about access that the node has logged. */
  readonly lines = [];
  /** What the settings of the nodes declare. */
  declaredIds: string[] = [];
  /** Runs before each commit, as another node's change might. */
  beforeCommit = (): void => {};
  /** Gets each piece of an answer that is streamed. */
  onAhead = (_text: string): void => {};
  readonly table = {
    deps: {
      self: "a",
      members: () => MEMBERS,
      read: (work) => work(this.master.rows),
      ask: () => new Future().resolve({ kind: "table.version", version: 0 }),
      timeMs: Date.now,
      monotonicMs: Date.now,
      timer: (_ms, _name, done) => {
        const timer = setImmediate(done);
        return () => clearImmediate(timer);
      },
    },
    clock: {
      polledMs: () => null,
      presentMs: () => immediateTask(() => Date.now() + this.aheadMs),
    },
    upgrader: {
      require: () => immediateTask(() => undefined),
    },
    declared: { ofKnownMembers: () => immediateTask(() => (id) => this.declaredIds.includes(id)) },
    mover: { sharers: 1 },
    commit: (command) => {
      this.beforeCommit();
      return immediateTask(() => this.master.run(command));
    },
  };

  constructor(format?: number) {
    this.master.upgrade(undefined, format);
  }

  get root(): Keys {
    return this.keyring.root;
  }

  get editor() {
    return { table: this.table, keyring: this.keyring, random: randomBytes };
  }

  declare(document: object, mode?: string, editor = this.editor) {
    const change = (directory) => applyDeclaration(directory, declarationIn(document), mode);
    return toPromise(editIdentities(editor, "", change));
  }

  /** Creates a user whose only policy has these statements. */
  async user(name: string, ...statements: object[]): Promise<Keys> {
    const users = { [name]: { secret: keysOf(name).secretKey, policies: [name] } };
    await this.declare({ policies: { [name]: policy(...statements) }, users });
    return keysOf(name);
  }

  async account(name: string, parent: string, more = {}): Promise<Keys> {
    const account = { parent, secret: keysOf(name).secretKey, ...more };
    await this.declare({ serviceAccounts: { [name]: account } });
    return keysOf(name);
  }

  standalone(accessKey: string, grants: string[], name = null): Keys {
    const sealed = this.keyring.seal(keysOf(accessKey), randomBytes);
    this.master.run({ kind: "create-key", accessKey, sealed, grants, name });
    return keysOf(accessKey);
  }

  bucketPolicy(...statements: object[]): void {
    const json = JSON.stringify(JSON.stringify(policy(...statements)));
    this.master.run({ kind: "configure", ...inBucket, name: "policy", json });
  }

  /** Sets one of the settings of `docs`, or deletes it. */
  configure(name: string, value: unknown): void {
    const json = value === null ? null : JSON.stringify(value);
    this.master.run({ kind: "configure", ...inBucket, name, json });
  }

  /** Sends a request with a key, or with none. */
  request(keys: Keys | null, line: string, headers = {}, body = "") {
    const [method, path] = line.split(" ");
    if (keys === null) return this.answer({ method, path, headers, body });
    return this.send(keys, method, path, { headers, body });
  }

  /** Asks who may do what. Throws if that is refused. */
  async access(question: object, keys = this.root) {
    const answer = await this.request(keys, "POST /?cairn-access", {}, JSON.stringify(question));
    if (answer.status !== 200) throw new Error(answer.text);
    return JSON.parse(answer.text);
  }

  async answer({ method, path, headers, body, host = "localhost", port = "s3" }) {
    const gateway = new S3Gateway({
      ...{ name: "a", reads: "linearizable", domain: null, signatureV2: true, minio: this.minio },
      signIn: this.signIn,
      requests: this.requests,
      sites: this.sites,
      acls: this.acls,
      logAccess: (message, fields) => this.lines.push({ message, ...fields }),
      health: () => ({ ready: true }),
      table: () => this.table,
      keyring: () => this.keyring,
      lanes: () => null,
      random: randomBytes,
      onBug: (error) => {
        throw error;
      },
    });
    const pieces = body.length > 0 ? [Buffer.from(body)] : [];
    this.denial = null;
    const answer = await toPromise(
      gateway.answer(
        {
          ...{
            method,
            target: path,
            address: "127.0.0.1",
            isSecure: false,
            lane: null,
            port,
          },
          headers: new Map(
            Object.entries({ host, "content-length": String(body.length), ...headers }),
          ),
          isGone: () => false,
          sendAhead: (_, text) => this.onAhead(text),
          read: () => immediateTask(() => pieces.pop() ?? null),
        },
        (why) => {
          this.denial = why;
        },
      ),
    );
    const text = String(answer.body ?? "");
    const code = /<Code>(\w+)<|"Code":"(\w+)"/.exec(text)?.slice(1).join("") ?? "ok";
    return {
      status: answer.status,
      headers: answer.headers,
      body: answer.body,
      text,
      code,
    };
  }

  send(keys: Keys, method: string, path: string, more: Partial<Unsigned> = {}) {
    return this.answer(signRaw("http://localhost", keys, { method, path, ...more }));
  }

  /** The code of an answer. A read of a missing key that is allowed gives `NoSuchKey`. */
  async code(keys: Keys, line = "GET /docs/k", more: Partial<Unsigned> = {}): Promise<string> {
    const [method, path] = line.split(" ");
    return (await this.send(keys, method, path, more)).code;
  }

  async allows(keys: Keys, ...lines: string[]): Promise<boolean[]> {
    const codes = [];
    for (const line of lines) codes.push(await this.code(keys, line));
    return codes.map((code) => code !== "AccessDenied");
  }

  sts(keys: Keys, form: Record<string, string> = {}) {
    return this.answer(signRaw("http://localhost", keys, stsRequest(form)));
  }

  async assume(keys: Keys, inline?: object): Promise<Keys> {
    return temporaryKeysIn(
      (await this.sts(keys, inline && { Policy: JSON.stringify(inline) })).text,
    );
  }
}

export const stsRequest = (form: Record<string, string> = {}): Unsigned => ({
  method: "POST",
  path: "/",
  service: "sts",
  headers: { "content-type": "application/x-www-form-urlencoded" },
  body: String(new URLSearchParams({ Action: "AssumeRole", Version: "2011-06-15", ...form })),
});

export function temporaryKeysIn(text: string): Keys {
  const field = (name: string): string => {
    const found = new RegExp(`<${name}>(.*?)<`).exec(text);
    if (found === null) throw new Error(`AssumeRole answered ${text}`);
    return found[1];
  };
  return {
    accessKey: field("AccessKeyId"),
    secretKey: field("SecretAccessKey"),
    token: field("SessionToken"),
  };
}
