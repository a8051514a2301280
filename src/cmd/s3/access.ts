/**
 * `cairn s3 access`: prints the node's answer to who may do what in a place, and why.
 */
import { fromUtf8 } from "../../engine/base/bytes.ts";
import { EngineError } from "../../engine/base/errors.ts";
import type { S3Client } from "../../engine/client/s3.ts";
import {
  ACCESS_RESOURCE,
  type AccessAnswer,
  type AccessQuestion,
  changeSentences,
  type HolderAccess,
  holderText,
  reasonText,
  rowsOf,
  siteText,
} from "../../engine/s3/api/survey/answer.ts";
import { command } from "../cli/spec.ts";
import { accessOptions, escapeLine, openS3Client, S3_ERRORS, splitObjectPath } from "./address.ts";
import { mustCoverSomething, noteIfEmpty, placeIn } from "./place-rules.ts";
import { textOf } from "./settings.ts";

export async function askAccess(client: S3Client, question: AccessQuestion): Promise<AccessAnswer> {
  const query = { [ACCESS_RESOURCE]: "" };
  const body = JSON.stringify(question);
  return JSON.parse(fromUtf8(await client.bytes({ method: "POST", path: "", query, body })));
}

function linesOf(holder: HolderAccess): string[] {
  const rows = rowsOf(holder);
  const width = Math.max(...rows.map(({ operations }) => operations.length));
  const lines = rows.flatMap(({ operations, extent, reasons }) => {
    const head = `${operations.padEnd(width)}  ${extent.padEnd(4)}`;
    const texts = reasons.length === 0 ? [""] : reasons.map(reasonText);
    return texts.map((text, at) => `    ${at === 0 ? head : " ".repeat(head.length)}  ${text}`);
  });
  return [`  ${holderText(holder)}`, ...lines.map((line) => line.trimEnd())];
}

export const s3Access = command({
  name: "s3 access",
  summary: "Show who can read, list, write and delete in a place, and why",
  details:
    "Strangers come first. `some` means a part of the place, or only under a policy's conditions. Whoever may do nothing there is left out. The node answers with the code that decides requests.",
  args: [
    {
      name: "place",
      description: "BUCKET, BUCKET/FOLDER, BUCKET/PREFIX*, an object, or * for every bucket",
    },
  ],
  options: [
    { name: "as", type: "string", value: "KEY", description: "show only this access key or user" },
    {
      name: "policy",
      type: "string",
      value: "FILE",
      description: "show what this bucket policy would change, without saving it",
    },
    ...accessOptions,
  ],
  errors: [...S3_ERRORS, "OLD_RELEASE"],
  examples: ["cairn s3 access docs", "cairn s3 access docs/reports --as ada"],
  onlyReads: () => true,
  async run(ctx) {
    const { as, policy: file } = ctx.options;
    const { bucket, key } = splitObjectPath(ctx.args.place);
    const isAll = bucket === "*" && key === "";
    if (isAll && file !== undefined)
      throw new EngineError("USAGE", "--policy needs the bucket that it is for");
    const policy = file === undefined ? undefined : await textOf(file);
    const client = await openS3Client(ctx);
    if (key !== "") await mustCoverSomething(client, ctx.args.place, true);
    const { defaultOrigins: _, ...answer } = await askAccess(client, {
      ...(!isAll && { bucket, places: [key] }),
      ...(as !== undefined && { as }),
      ...(policy !== undefined && { change: { kind: "bucket", policy } }),
    });
    const changes = changeSentences(answer.changes).map(({ text }) => text);
    if (changes.length === 0) changes.push("This policy changes nobody's access here.");
    const lines = answer.places.flatMap(({ place, holders, website }) => [
      place,
      ...(website ? [`  What anyone can read is also a website: ${siteText(website)}`] : []),
      ...holders.flatMap(linesOf),
    ]);
    await ctx.answer(answer, (policy === undefined ? lines : changes).map(escapeLine).join("\n"));
    for (const gap of answer.gaps) ctx.logLine(gap);
    if (key !== "" && answer.places[0]?.place.endsWith("*"))
      await noteIfEmpty(client, placeIn(ctx.args.place), ctx.logLine);
  },
});
