/**
 * The settings that a restored cluster takes over from the saved `config.toml`. Addresses, members and
 * TLS files belong to the old machines, and so stay behind.
 */

import { POLICY_FILE } from "../node/config/witness-config.ts";
import type { Settings } from "../node/config/write-config.ts";
import { type Fields, fieldsOf } from "../node/http/http-answer.ts";
import type { Manifest } from "./repository/manifest.ts";

const SECTIONS = ["sync", "volumes", "s3"];
const TOKENS = ["adminToken", "readToken", "logToken"];

export type CarriedSettings = {
  /** Those of `[merge]`. */
  readonly knobs: Readonly<Record<string, number | string>>;
  readonly settings: Settings;
  /** What the operator must know about the rest. */
  readonly notes: readonly string[];
};

const plain = (table: Fields): Settings[string] =>
  Object.fromEntries(
    Object.entries(table).filter(([key, value]) => /^\w+$/.test(key) && typeof value !== "object"),
  ) as Settings[string];

export function carriedSettings(
  { config, witnessPolicy }: Pick<Manifest, "config" | "witnessPolicy">,
  nodeCount: number,
): CarriedSettings {
  const root = fieldsOf(Bun.TOML.parse(config));
  const section = (name: string): Fields => fieldsOf(root[name]);
  const { witnessPolicy: _, ...knobs } = plain(section("merge")) as Record<string, number | string>;
  const notes: string[] = [];
  for (const [knob, most] of [
    ["backupquorum", nodeCount - 1],
    ["storagequorum", nodeCount],
  ] as const)
    if (Number(knobs[knob]) > most) {
      notes.push(`merge.${knob} was ${knobs[knob]}, and is ${most} in this smaller cluster`);
      knobs[knob] = most;
    }
  if (section("merge")["publish"] !== undefined)
    notes.push("merge.publish is not restored, so that a trial cannot write to the published log");
  if (witnessPolicy !== undefined || section("merge")["witnessPolicy"] !== undefined)
    notes.push(
      `merge.witnessPolicy is not restored, so that a trial cannot take the witnesses to another history: checkpoints lack their cosignatures until you set it${witnessPolicy === undefined ? "" : `; each node has the policy as ${POLICY_FILE}`}`,
    );
  if (section("tls")["cert"] !== undefined)
    notes.push("the old cluster used TLS and this one does not: set up [tls] before you start it");
  const tokens = Object.entries(plain(section("listen"))).filter(([key]) => TOKENS.includes(key));
  const sections = SECTIONS.filter((name) => name in root).map((name) => [
    name,
    plain(section(name)),
  ]);
  return {
    knobs,
    notes,
    settings: { listen: Object.fromEntries(tokens), ...Object.fromEntries(sections) },
  };
}
