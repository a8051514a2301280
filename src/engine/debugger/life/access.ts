/**
 * The steps of a life that give and end access to S3, and their promise:
 *   Life-access  a stranger or a key passes only while a line of the life has let it in
 */
import { BrokenInvariant } from "../../base/invariant.ts";
import { ANYONE } from "../s3/access-verbs.ts";
import type { Content, Life, Note } from "./life.ts";

/** The policy is only about these objects, so that it never shuts out the life's other clients. */
const GUARDED = "guarded/";
const KEYS_MAX = 3;
const WORKS = "works";
const POLICY = "the policy";

const stateOf = (life: Life, name: string): Pick<Note, "content" | "doubts"> =>
  life.access.getOrInsert(name, { content: null, doubts: new Set() });

const keysOf = (life: Life): string[] => [...life.access.keys()].filter((name) => name !== POLICY);

/** The states that a key or the policy may have. */
function possible(life: Life, name: string): Content[] {
  const { content, doubts } = stateOf(life, name);
  return [content, ...doubts];
}

function mayPass(life: Life, name: string): boolean {
  const policies = possible(life, POLICY);
  if (name === ANYONE) return policies.includes(`allow ${ANYONE}`);
  const denials: Content[] = [`deny ${name}`, `deny ${ANYONE}`];
  return possible(life, name).includes(WORKS) && policies.some((each) => !denials.includes(each));
}

function changeKey(life: Life): void {
  const names = keysOf(life);
  const isNew = names.length === 0 || (names.length < KEYS_MAX && life.pick(true, false));
  const name = isNew ? `app${life.fresh()}` : life.pick(...names);
  const action = isNew ? "create" : life.pick("disable", "disable", "enable", "delete");
  const line = `key ${action} ${name}${isNew ? " docs:rwl" : ""} via=${life.via()}`;
  life.write(line, [[stateOf(life, name), isNew || action === "enable" ? WORKS : null]]);
}

function changePolicy(life: Life): void {
  const policy = life.pick(null, `allow ${ANYONE}`, `deny ${life.pick(ANYONE, ...keysOf(life))}`);
  const words = policy === null ? "none" : `${policy} prefix=${GUARDED}`;
  life.write(`policy ${words} via=${life.via()}`, [[stateOf(life, POLICY), policy]]);
}

export const ACCESS_STEPS: readonly ((life: Life) => void)[] = [changeKey, changeKey, changePolicy];

/** Lets each sender that should be shut out try to write, through each of these nodes. */
export function checkAccess(life: Life, nodes: readonly string[]): void {
  if (life.access.size === 0) return;
  for (const name of [ANYONE, ...keysOf(life)].filter((each) => !mayPass(life, each)))
    for (const via of nodes) {
      const line = `put ${GUARDED}x 1 as=${name} via=${via}`;
      if (life.type(line).code === null)
        throw new BrokenInvariant(`Life-access \`${line}\` passes, and no line has allowed that`);
    }
}
