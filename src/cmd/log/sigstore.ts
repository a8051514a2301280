/**
 * `cairn log sigstore` prints the documents with which Sigstore's clients use a Rekor log (docs/sigstore.md).
 */

import { join } from "node:path";
import { EngineError } from "../../engine/base/errors.ts";
import { openLogAccess } from "../../engine/client/log/client.ts";
import { makeFolder, resolveDirOption } from "../../engine/os/make-folder.ts";
import { writeNamedFile } from "../../engine/os/write-file.ts";
import { command } from "../cli/spec.ts";
import { logOption, nodeOption } from "./options.ts";

const documentText = (value: object): string => `${JSON.stringify(value, null, 2)}\n`;

export const logSigstore = command({
  name: "log sigstore",
  summary: "Print the trusted root and signing config of a Rekor log",
  details:
    "Prints both as one client trust configuration. With --output it writes trusted_root.json and signing_config.json, which cosign reads.",
  args: [],
  options: [
    {
      name: "url",
      type: "string",
      value: "URL",
      description: "where clients reach the log; its host must be the log's origin",
    },
    {
      name: "output",
      short: "o",
      type: "string",
      value: "DIR",
      description: "write the two files into DIR",
    },
    nodeOption,
    logOption,
  ],
  errors: ["UNKNOWN_NODE", "BAD_OPTION", "UNAVAILABLE", "NOT_FOUND"],
  examples: ["cairn log sigstore --url https://rekor.example.org/log --output ."],
  async run(ctx) {
    const { sigstoreTrustOf } = await import("../../engine/log/rekor/answers.ts");
    const url = parseLogUrl(ctx.options.url);
    const { vkey } = await openLogAccess(ctx);
    const canBeHost = URL.parse(`http://${vkey.name}`)?.hostname === vkey.name;
    const advice = canBeHost
      ? `use ${vkey.name} as the host`
      : "found the cluster again with `--log-origin HOST`, or restore a backup with `--new-log HOST`";
    if (url.hostname !== vkey.name)
      throw new EngineError(
        "BAD_OPTION",
        `--url has the host ${url.hostname}, but the log's origin is ${vkey.name}; cosign accepts a checkpoint only if they are equal, so ${advice}`,
      );
    if (!/\/log\/?$/.test(url.pathname))
      ctx.logLine(
        `warning: nodes serve the log at ${url.origin}/log, so this --url works only if a proxy maps its path there`,
      );
    const trust = sigstoreTrustOf(vkey, url.href.replace(/\/$/, ""));
    if (ctx.options.output === undefined) return ctx.answer(trust, documentText(trust));
    await makeFolder("--output", resolveDirOption("--output", ctx.options.output));
    const trustedRoot = join(ctx.options.output, "trusted_root.json");
    const signingConfig = join(ctx.options.output, "signing_config.json");
    await writeNamedFile(trustedRoot, documentText(trust.trustedRoot));
    await writeNamedFile(signingConfig, documentText(trust.signingConfig));
    await ctx.answer({ trustedRoot, signingConfig }, `${trustedRoot}\n${signingConfig}`);
  },
});

function parseLogUrl(given: string | undefined): URL {
  if (given === undefined) throw new EngineError("USAGE", "log sigstore: pass --url URL");
  const url = URL.parse(given);
  // The documents are public, so the URL must not carry a password or a query.
  if (url !== null && /^https?:$/.test(url.protocol) && url.href === url.origin + url.pathname)
    return url;
  throw new EngineError(
    "BAD_OPTION",
    "--url must be like https://HOST/log, without a user name, a query or a fragment",
  );
}
