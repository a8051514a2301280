/**
 * The verbs that give access to S3 and take it away, and the argument `as=` that signs a request with
 * another key than the root key.
 */
import type { Task } from "../../host/task.ts";
import { createKey, revokeKey, updateKey } from "../../s3/admin/keys.ts";
import type { S3Admin } from "../../s3/admin/routes.ts";
import { isAccessKey } from "../../s3/policy/keys.ts";
import { documentOf } from "../../sim/access/rules.ts";
import { ROOT_KEY, type SimCredentials } from "../../sim/s3/exchange.ts";
import type { S3Sim } from "../../sim/s3/simulation.ts";
import type { VerbArgs } from "../grammar/words.ts";
import type { Verb } from "../verbs/area.ts";
import { bucketNamed, request } from "./requests.ts";

/** The name for a request without a signature, and in a policy for every sender. */
export const ANYONE = "anyone";

const credentialsOf = (name: string): SimCredentials => ({
  accessKey: name,
  secretKey: `the-secret-of-${name}`,
});

function checkedName(words: VerbArgs, name: string): string {
  if (isAccessKey(name)) return name;
  throw words.refuse(`${name}: a key's name has up to 128 ASCII characters, and none of , / * ?`);
}

/** Reads `as=`. Returns null for a request without a signature. */
export function signerIn(words: VerbArgs): SimCredentials | null {
  const name = words.key("as");
  if (name === null) return ROOT_KEY;
  return name === ANYONE ? null : credentialsOf(checkedName(words, name));
}

function key(sim: S3Sim, words: VerbArgs): string[] {
  const action = words.text("action");
  if (!["create", "disable", "enable", "delete"].includes(action))
    throw words.refuse(`${action}: expected create, disable, enable or delete`);
  const accessKey = checkedName(words, words.text("name"));
  if (accessKey === ANYONE) throw words.refuse(`${ANYONE} stands for a request without a key`);
  const grants = action === "create" ? [words.text("grant")] : [];
  const change = (admin: S3Admin): Task<unknown> => {
    if (action === "create") return createKey(admin, { ...credentialsOf(accessKey), grants });
    if (action === "delete") return revokeKey(admin, { accessKey });
    return updateKey(admin, { accessKey, isDisabled: action === "disable" });
  };
  return request(sim, words, (via) => sim.administer(via, `key ${action} ${accessKey}`, change));
}

function policy(sim: S3Sim, words: VerbArgs): string[] {
  const bucket = bucketNamed(sim, words.key("bucket"));
  const effect = words.text("effect");
  if (!["allow", "deny", "none"].includes(effect))
    throw words.refuse(`${effect}: expected allow, deny or none`);
  const setting = { path: bucket, query: { policy: "" } };
  if (effect === "none")
    return request(sim, words, (via) =>
      sim.clients.send(via, "policy none", { ...setting, method: "DELETE" }),
    );
  const name = checkedName(words, words.text("name"));
  const rule = {
    isAllow: effect === "allow",
    actions: ["GetObject", "PutObject", "DeleteObject"],
    bucket,
    folder: words.key("prefix") ?? "",
    condition: null,
    principal: name === ANYONE ? "*" : name,
  };
  const body = JSON.stringify(documentOf([rule]));
  return request(sim, words, (via) =>
    sim.clients.send(via, `policy ${effect} ${name}`, { ...setting, method: "PUT", body }),
  );
}

export const accessVerbs: readonly Verb<S3Sim>[] = [
  {
    name: "key",
    usages: ["create NAME GRANT [start] [via=b]", "disable|enable|delete NAME [start] [via=b]"],
    example: "key create app docs:rw",
    summary: "make or end an access key, with which as=NAME then signs a request",
    run: key,
  },
  {
    name: "policy",
    usages: [
      `allow|deny NAME|${ANYONE} [prefix=TEXT] [start] [via=b] [bucket=docs]`,
      "none [start] [via=b] [bucket=docs]",
    ],
    example: `policy allow ${ANYONE} prefix=public/`,
    summary: "replace a bucket's policy by one statement on reading, writing and deleting objects",
    run: policy,
  },
];
