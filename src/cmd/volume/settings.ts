/**
 * `cairn volume set` and `cairn volume detach`: when a volume acknowledges a write, and who may write.
 */

import { isIP } from "node:net";
import { EngineError } from "../../engine/base/errors.ts";
import { WINDOW_MODE_WARNING } from "../../engine/health/findings.ts";
import { ANSWER_MODES } from "../../engine/volume/map.ts";
import { command } from "../cli/spec.ts";
import { openVolumeClient, volumeNameArg } from "./arguments.ts";
import { exclusiveText } from "./view.ts";

export const answerModeOption = {
  name: "answer",
  type: ANSWER_MODES,
  value: "MODE",
  description:
    "answer a write when the owner has it in memory, when W mirrors have applied it, or when they have synced it",
} as const;

export const exclusiveOption = {
  name: "exclusive",
  type: "flag",
  description: "let one client host write at a time; the others get a read-only export",
} as const;

const EDIT_ERRORS = ["NOT_FOUND", "UNAVAILABLE", "VOLUME_SUSPENDED", "PAXOS_NO_QUORUM"];

export const volumeSet = command({
  name: "volume set",
  summary: "Change a volume's answer mode or write quorum, or who may write to it",
  details: "Clients stay attached.",
  args: [volumeNameArg],
  options: [
    answerModeOption,
    {
      name: "write-quorum",
      type: "count",
      value: "W",
      description: "mirrors that must sync before a flush is answered",
    },
    exclusiveOption,
    { name: "shared", type: "flag", description: "let every client write, detached hosts too" },
    {
      name: "admit",
      type: "string",
      value: "HOST",
      description: "let a detached host write again",
    },
    {
      name: "hand-to",
      type: "string",
      value: "HOST",
      description:
        "let this address open the volume too, and write once the holder has left; none undoes that",
    },
  ],
  errors: [...EDIT_ERRORS, "BAD_OPTION", "VOLUME_CONFLICT"],
  examples: ["cairn volume set vol0 --answer durable", "cairn volume set vol0 --exclusive"],
  async run(ctx) {
    const { answer, exclusive, shared, admit, "write-quorum": writeQuorum } = ctx.options;
    const successor = ctx.options["hand-to"]?.replace(/^none$/, "");
    if (exclusive && shared)
      throw new EngineError("USAGE", "volume set: give --exclusive or --shared, not both");
    if ((answer ?? admit ?? successor ?? writeQuorum) === undefined && !exclusive && !shared)
      throw new EngineError(
        "USAGE",
        "volume set: give --answer, --write-quorum, --exclusive, --shared, --admit or --hand-to",
      );
    const settings = {
      answer,
      admit,
      heir: successor,
      writeQuorum,
      exclusive: exclusive || shared ? exclusive : undefined,
    };
    const client = await openVolumeClient(ctx);
    const status = await client.request("POST /volumes/:name/set", {
      name: ctx.args.name,
      body: settings,
    });
    if (successor && successor !== status.exclusive?.heir && successor !== status.exclusive?.holder)
      throw new EngineError("VOLUME_CONFLICT", "--hand-to needs 0.5.0 or later on every node");
    if (successor && isIP(successor) === 0)
      ctx.logLine(
        `${successor} is no IP address, so it can only match a client on the loopback of that node`,
      );
    const access = status.exclusive == null ? "shared" : exclusiveText(status.exclusive);
    await ctx.answer(
      status,
      `${status.name}: answer mode ${status.answer}, write quorum ${status.writeQuorum}; ${access}`,
    );
    if (answer === "window") ctx.logLine(WINDOW_MODE_WARNING);
  },
});

export const volumeDetach = command({
  name: "volume detach",
  summary: "Cut off the host that writes to an exclusive volume",
  details:
    "Its connections are closed, and it can only read from then on, until `volume set --admit HOST`. Another host can then write.",
  args: [volumeNameArg],
  options: [],
  errors: [...EDIT_ERRORS, "VOLUME_CONFLICT", "NEEDS_ANSWER"],
  examples: ["cairn volume detach vm1 --yes"],
  async run(ctx) {
    const { name } = ctx.args;
    const client = await openVolumeClient(ctx);
    const { exclusive } = await client.status(name);
    if (exclusive == null)
      throw new EngineError(
        "VOLUME_CONFLICT",
        `${name} admits any number of hosts; first run \`cairn volume set ${name} --exclusive\``,
      );
    const host = exclusive.holder;
    if (host === "") return ctx.answer({ name, detached: null }, `no host writes to ${name}`);
    const plan = `Cut ${host} off from ${name}. Its connections are closed, and it cannot write again.`;
    if (!(await ctx.confirm(plan))) return;
    await client.request("POST /volumes/:name/detach", { name, body: { host } });
    await ctx.answer({ name, detached: host }, `detached ${host} from ${name}`);
  },
});
