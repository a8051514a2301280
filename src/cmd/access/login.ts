/**
 * `cairn login` and the commands that list, choose and remove logins (docs/reference/access.md).
 */

import { EngineError } from "../../engine/base/errors.ts";
import { escapeLine } from "../../engine/base/text.ts";
import { chosenToken, isUrl } from "../../engine/client/addresses.ts";
import { logIn } from "../../engine/client/login/log-in.ts";
import {
  chooseLogin,
  currentLoginName,
  deleteLogin,
  LOGIN_NAME,
  readLogins,
  savedAuthorityPath,
  saveLogin,
} from "../../engine/client/login/logins.ts";
import { runningClusters } from "../../engine/config/running-clusters.ts";
import { parseEndpoint } from "../../engine/os/endpoint.ts";
import { KEY_FILE_LIMIT, readStream, readText } from "../../engine/os/read-whole.ts";
import { Refusal } from "../cli/refusal.ts";
import { type Context, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";

const ADMIN_PORT = 7_102;

/** Turns `HOST`, `HOST:PORT` or a URL into an admin port's URL. Only `http://` selects plain HTTP. */
function originOf(address: string): string {
  const scheme = isUrl(address) ? address.slice(0, address.indexOf(":")) : "https";
  const rest = address.replace(/^https?:\/\/|\/$/g, "");
  const hosts = [rest, `${rest}:${ADMIN_PORT}`, `[${rest}]:${ADMIN_PORT}`];
  const url = URL.parse(`${scheme}://${hosts.find((each) => parseEndpoint(each) !== null) ?? ""}`);
  if (url !== null) return url.origin;
  const shown = JSON.stringify(address.replace(/(^|\/\/)[^/]*@/, "$1"));
  throw new EngineError("USAGE", `${shown} is not the HOST or HOST:PORT of a node's admin port`);
}

async function tokenFrom(file: string | undefined): Promise<string> {
  const { localError } = await import("../../engine/client/copier/walk.ts");
  const given = chosenToken();
  let text: string;
  if (file === "-" || (file === undefined && !process.stdin.isTTY && given === null))
    text = new TextDecoder().decode(await readStream(process.stdin, "stdin", KEY_FILE_LIMIT));
  else if (file !== undefined)
    text = await readText(file, KEY_FILE_LIMIT).catch((cause) =>
      Promise.reject(localError(file, cause)),
    );
  else text = given ?? (await promptForToken());
  // During a change of the token, its file has the old one on a second line.
  const lines = text.trim().split(/\s*[\r\n]\s*/);
  const token = lines.find((line) => lines.length === 1 || !line.startsWith("#")) ?? "";
  if (/^[\x21-\x7e]+$/.test(token)) return token;
  throw new EngineError(
    "USAGE",
    token === ""
      ? "no token was given: set CAIRN_TOKEN, or pass --token-file FILE"
      : "the token has characters other than visible ASCII",
  );
}

async function promptForToken(): Promise<string> {
  const { password, isCancel } = await import("@clack/prompts");
  process.stderr.columns ||= 80;
  const message = "Token (a node has it in /etc/cairn/secret)";
  const answer = await password({ message, output: process.stderr });
  return isCancel(answer) ? "" : (answer ?? "");
}

/** Makes a login the current one, and says so if something else still goes before it. */
async function choose(ctx: Pick<Context, "logLine">, name: string): Promise<void> {
  await chooseLogin(name);
  const named = process.env["CAIRN_CLUSTER"];
  if (named && named !== name)
    ctx.logLine("CAIRN_CLUSTER is set, and goes before the login: run `unset CAIRN_CLUSTER`");
  else if (!named && (await runningClusters()).length > 0)
    ctx.logLine(`while a \`cairn up\` runs, commands need --cluster ${name} to use this login`);
}

const login = command({
  name: "login",
  summary: "Save a cluster's addresses, authority and token, so that commands find it",
  details:
    "The token comes from --token-file, CAIRN_TOKEN, a pipe or a prompt. A cluster with --tls auto first proves its authority by that token, so an impostor gets nothing. `--cluster NAME` selects another login for one command.",
  args: [{ name: "address", description: `a node, as HOST or HOST:PORT (default: ${ADMIN_PORT})` }],
  options: [
    {
      name: "name",
      type: "string",
      value: "NAME",
      description: "the login's name (default: the host)",
    },
    {
      name: "token-file",
      spellings: ["secret-file"],
      type: "string",
      value: "FILE",
      description: "the file with the token, or - for stdin",
    },
    {
      name: "ca",
      spellings: ["cacert", "tls-ca"],
      type: "string",
      value: "FILE",
      description: "the authority, if it is your own or the token is an application's",
    },
  ],
  errors: ["BAD_OPTION", "NOT_FOUND", "NOT_ALLOWED", "TLS_UNTRUSTED", "UNAVAILABLE", "TIMEOUT"],
  hints: { UNAVAILABLE: "check that the node runs, and that this is its admin port" },
  examples: ["cairn login alpha", "cairn login alpha:8102 --name prod --token-file ./secret"],
  async run(ctx) {
    const { address } = ctx.args;
    const origins = address.split(",").map(originOf);
    const { hostname, port } = new URL(origins[0] ?? "");
    const usual = port === String(ADMIN_PORT) ? hostname : `${hostname}-${port || 443}`;
    const { name = usual.replace(/^\W+|\]/g, "").replaceAll(":", "-") } = ctx.options;
    if (!LOGIN_NAME.test(name))
      throw new EngineError(
        "BAD_OPTION",
        `--name ${JSON.stringify(name)}: expected letters, digits, dots and dashes`,
      );
    const token = await tokenFrom(ctx.options["token-file"]);
    const attempt = { origins, token, caPath: ctx.options.ca, timeoutMs: ctx.timeoutMs };
    const found = await logIn(attempt, savedAuthorityPath(name));
    if (found === "plain") {
      const plain = origins.join().replaceAll("https:", "http:");
      throw new Refusal(
        "TLS_UNTRUSTED",
        `${address} has no TLS, so it cannot prove who it is, and the token would cross the network in clear text`,
        [ctx.words.map((word) => (word === address ? plain : word))],
      );
    }
    const { authority, console, ...saved } = found;
    const { addresses } = saved;
    await saveLogin({ name, token, ...saved }, authority);
    await choose(ctx, name);
    const where = console === undefined ? "" : `\nthe console is at ${escapeLine(console)}/`;
    await ctx.answer(
      { name, addresses, console },
      `logged in to ${name}: ${addresses.join(", ")}${where}`,
    );
  },
});

const loginList = command({
  name: "login list",
  summary: "List the saved logins, with a star at the current one",
  args: [],
  options: [],
  errors: [],
  examples: ["cairn login list"],
  async run(ctx) {
    const current = await currentLoginName();
    const rows = (await readLogins()).map(({ name, addresses }) => ({
      name,
      addresses,
      isCurrent: name === current,
    }));
    if (rows.length === 0) ctx.logLine("there are no logins; `cairn login alpha` makes one");
    const cells = rows.map((row) => [row.isCurrent ? "*" : "", row.name, row.addresses.join(", ")]);
    await ctx.answer(rows, formatTable(cells));
  },
});

const NAME_HINT = { NOT_FOUND: "see `cairn login list`" };

const loginUse = command({
  name: "login use",
  spellings: ["login switch"],
  summary: "Choose the login that commands use",
  args: [{ name: "name", description: "a saved login" }],
  options: [],
  errors: ["NOT_FOUND"],
  hints: NAME_HINT,
  examples: ["cairn login use prod"],
  async run(ctx) {
    const { name } = ctx.args;
    await choose(ctx, name);
    await ctx.answer({ name }, `commands now use ${name}`);
  },
});

const loginDelete = command({
  name: "login delete",
  spellings: ["logout"],
  summary: "Remove a saved login from this machine",
  details: "`cairn logout` does the same. The token itself stays valid.",
  args: [{ name: "name", optional: true, description: "a saved login (default: the current one)" }],
  options: [],
  errors: ["NOT_FOUND"],
  hints: NAME_HINT,
  examples: ["cairn login delete prod"],
  async run(ctx) {
    const name = ctx.args.name ?? (await currentLoginName());
    if (name === null) throw new EngineError("NOT_FOUND", "no login is in use");
    await deleteLogin(name);
    await ctx.answer({ name }, `removed the login ${name}`);
  },
});

export const loginCommands = [login, loginList, loginUse, loginDelete];
