/**
 * Gathers the facts for `cairn node install`, and has `operations/install` decide on them. Every
 * refusal happens here, before anything has changed.
 */

import { existsSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { EngineError } from "../../../engine/base/errors.ts";
import { NODE_ID_PATTERN } from "../../../engine/base/ids.ts";
import { envVariableOf } from "../../../engine/base/option-variable.ts";
import { catchEngineError, mustBeAboveFloor } from "../../../engine/calls/admin-client.ts";
import { LOCATE_MS, resolveCluster } from "../../../engine/client/cluster.ts";
import { loadSettings } from "../../../engine/config/config.ts";
import { isSealed, readSealRecord } from "../../../engine/config/seal/record.ts";
import { SEAL_KEY_VARIABLE } from "../../../engine/config/seal/sources.ts";
import { hasSealedWord } from "../../../engine/config/seal/words.ts";
import { DISK_MARKER_FILE } from "../../../engine/node/data-disks/marks.ts";
import { mustBeFree } from "../../../engine/node/directory/failed-start.ts";
import { consoleAddress } from "../../../engine/node/join/listen.ts";
import { type Peer, parsePeers } from "../../../engine/node/join/settings.ts";
import {
  changedVariables,
  consoleVariables,
  ENV_PATH,
  isSingle,
  judgeSecret,
  ownPeer,
  SECRET_PATH,
  type SecretFacts,
  singleTlsVariables,
  UNIT_PATH,
  type Variables,
} from "../../../engine/operations/install/choices.ts";
import {
  type InstallStep,
  installSteps,
  type WantedState,
} from "../../../engine/operations/install/steps.ts";
import { mustBeProtected } from "../../../engine/operations/join/protection.ts";
import { lockOwner } from "../../../engine/os/lock.ts";
import { random } from "../../../engine/os/random.ts";
import { selfCommand } from "../../../engine/os/self.ts";
import { unitText } from "../unit.ts";
import { variablesIn, withVariables } from "../variables-file.ts";
import { askSecret, type Given, readGiven, SECRET_FORM } from "./given.ts";
import { type InstallContext, serviceOptions } from "./options.ts";
import { secretTexts } from "./secret-files.ts";
import { hasSystemd, isSameFile, isServing, readSmallFile, serviceState } from "./service.ts";
import {
  entriesOf,
  machineName,
  matchPeer,
  mustBeReachable,
  ownerOf,
  type Survey,
  surveyMachine,
} from "./survey.ts";
import {
  askPeers,
  mustBeReadable,
  type ServiceSettings,
  type Trial,
  trySettings,
} from "./trial.ts";

const BINARY_PATH = "/usr/local/bin/cairn";
const SECRET_BYTES = 32;

export type InstallPlan = {
  readonly found: Survey;
  readonly wanted: WantedState;
  readonly steps: readonly InstallStep[];
  readonly service: ServiceSettings;
  readonly trial: Trial;
  readonly others: readonly Peer[];
  /** Whether the node joins a cluster that runs, whose members then need no new line. */
  readonly joins: boolean;
  /** The secret, if the operator may not have it yet. */
  readonly newSecret: string | null;
};

/** The service's settings after these changes. A secret that is in force stays where it is. */
function serviceOf(
  found: Survey,
  given: Given,
  changes: Variables,
  secret: string | null,
): ServiceSettings {
  const before = { ...found.variables, ...changes };
  const isUsed = found.member === null || before["CAIRN_PEERS"] !== undefined;
  const isNamed = Boolean(before["CAIRN_SECRET_FILE"] || before["CAIRN_SECRET"]);
  const writesSecret = secret !== found.secret || (isUsed && !isNamed);
  const envText = withVariables(found.envText, {
    ...changes,
    ...(writesSecret && { CAIRN_SECRET_FILE: SECRET_PATH, CAIRN_SECRET: "" }),
  });
  const emptied = serviceOptions
    .filter((option) => {
      const value = changes[envVariableOf(option)];
      return value === undefined ? found.unit?.words.includes(`--${option.name}=`) : value === "";
    })
    .map(({ name }) => name)
    .filter((name) => name !== "peers"); // the list is not stored, so there is nothing to remove
  const tokens = new Map(given.tokens);
  if (writesSecret && secret !== null) tokens.set(SECRET_PATH, secret);
  return { dir: found.dir, envText, variables: variablesIn(envText), emptied, tokens };
}

/** The name that this node has in the settings, or null if it needs none. */
async function ownName(
  found: Survey,
  given: Variables,
  peers: readonly Peer[],
): Promise<string | null> {
  const stored = found.variables["CAIRN_NAME"];
  const wanted = given["CAIRN_NAME"] ?? found.member?.name;
  if (peers.length > 0) {
    const known = peers.find(({ name }) => name === stored)?.name;
    return ownPeer(await Promise.all(peers.map(matchPeer)), wanted ?? known).name;
  }
  const isNew = found.member === null && isSingle(given);
  const usual = NODE_ID_PATTERN.test(machineName()) ? machineName() : "a";
  return isNew ? (wanted ?? stored ?? usual) : null;
}

export async function planInstall(ctx: InstallContext): Promise<InstallPlan> {
  if (selfCommand().length > 1)
    throw new EngineError(
      "FAILED",
      "only the compiled binary can install itself: `npm run build` makes it",
    );
  const given = await readGiven(ctx);
  const found = await surveyMachine(ctx, given.variables);
  const stored = isSingle(given.variables) ? undefined : found.variables["CAIRN_PEERS"];
  const listed = given.variables["CAIRN_PEERS"] ?? (stored || undefined);
  const peers = listed === undefined ? [] : parsePeers(listed);
  const self = await ownName(found, given.variables, peers);
  const others = peers.filter(({ name }) => name !== self);
  const first = listed && parsePeers(listed.replace(/,.*/s, ""))[0];
  const chosen = changedVariables(found, given.variables, self);
  const named = Object.keys({ ...found.variables, ...chosen });
  const changes = {
    ...chosen,
    ...singleTlsVariables(found, chosen),
    ...consoleVariables(found, named),
  };

  const settle = async (
    secret: string | null,
    source: SecretFacts["source"],
  ): Promise<InstallPlan> => {
    if (hasSealedWord(secret ?? ""))
      throw new EngineError("BAD_OPTION", "the given secret is sealed", {
        hint: `on the machine that it comes from, \`sudo cairn secret show ${SECRET_PATH}\` prints it`,
      });
    if (source === "given" && !SECRET_FORM.test(secret ?? ""))
      throw new EngineError(
        "BAD_OPTION",
        "the secret must be 16 to 256 visible characters, without spaces",
      );
    const service = serviceOf(found, given, changes, secret);
    const trial = await trySettings(service);
    mustGetSealKey(found, trial);
    const round = await askPeers(trial, others);
    const isFirst = !first || first.name === self;
    if (judgeSecret(found, { secret, source, round, isFirst }) === "ask") {
      const running = others.find(({ name }) => round.get(name)?.kind === "refused");
      const where = running
        ? `\`sudo cairn secret show ${SECRET_PATH}\` prints it on ${running.peer.host}, whose node runs`
        : `the same line makes it on ${first ? first.peer.host : "the first machine"}, so begin there`;
      if (!ctx.options["dry-run"]) return settle(await askSecret(ctx, where), "given");
      ctx.logLine(`would ask for the cluster's secret: ${where}`);
    }
    // The members would refuse the node, but only after this machine has stored the secret.
    const required = [...round.values()].flatMap((each) =>
      each.kind === "member" ? (each.protections ?? []) : [],
    );
    if (found.member === null) mustBeProtected(trial.node.self.name, trial.protection, required);
    if (source === "made" && !process.stdin.isTTY && !ctx.options["dry-run"])
      ctx.logLine("making a new secret; to pipe one in instead, give --secret-file -");
    const wanted = wantedState(found, service, trial, await secretTexts(found, service, trial));
    const steps = await stepsTowards(found, wanted, service, trial);
    const newSecret = found.member === null && source !== "given" ? secret : null;
    const joins =
      found.member === null && [...round.values()].some(({ kind }) => kind === "member");
    return { found, wanted, steps, service, trial, others, joins, newSecret };
  };
  if (given.secret !== null) return settle(given.secret, "given");
  // A member on loopback may have no secret, and needs none without --peers.
  if (found.secret !== null || (found.member !== null && peers.length === 0))
    return settle(found.secret, "stored");
  return settle(random(SECRET_BYTES).toHex(), "made");
}

function wantedState(
  found: Survey,
  service: ServiceSettings,
  trial: Trial,
  secrets: ReadonlyMap<string, string>,
): WantedState {
  const { dir, user, unit } = found;
  const { variables, envText } = service;
  // A sealed file is written only after the variables that lead to its key.
  const files = new Map(trial.seal === null ? secrets : []);
  const changesSeal = found.member !== null && readSealRecord(dir)?.keyId !== trial.seal?.key.id;
  const envFile = unit?.envFile ?? (envText === "" ? null : ENV_PATH);
  if (
    unit?.envFile === null &&
    envFile !== null &&
    ![null, envText].includes(readSmallFile(envFile))
  )
    throw new EngineError(
      "BAD_CONFIG",
      `${UNIT_PATH} does not use ${envFile}, which has other settings: move that file away`,
    );
  if (envFile !== null) files.set(envFile, envText);
  for (const [path, text] of secrets) files.set(path, text);
  if (unit?.isEdited) {
    if (
      envText !== found.envText ||
      service.emptied.some((name) => !unit.words.includes(`--${name}=`))
    )
      throw new EngineError(
        "BAD_OPTION",
        `${UNIT_PATH} was edited by hand, so only its binary can be upgraded: change the settings yourself, or move your edits into a drop-in`,
      );
    return { words: unit.words, variables: {}, files, unitPath: UNIT_PATH, changesSeal };
  }
  const words = [
    BINARY_PATH,
    "node",
    "run",
    "--dir",
    dir,
    ...service.emptied.map((name) => `--${name}=`),
  ];
  const source = trial.seal?.source;
  const disks = [...trial.node.data.dirs, ...(source?.kind === "file" ? [source.name] : [])];
  const ports = trial.ports.map(({ port }) => port);
  if (existsSync(dirname(UNIT_PATH)))
    files.set(UNIT_PATH, unitText({ words, dir, user, disks, envFile, ports }));
  const own = Object.entries(variables).filter(([name]) => name.startsWith("CAIRN_"));
  return { words, variables: Object.fromEntries(own), files, unitPath: UNIT_PATH, changesSeal };
}

async function stepsTowards(
  found: Survey,
  wanted: WantedState,
  settings: ServiceSettings,
  { node, ports }: Trial,
): Promise<InstallStep[]> {
  const { dir, user, uid } = found;
  const [binary = BINARY_PATH] = wanted.words;
  const service = hasSystemd() ? serviceState(binary) : null;
  const pid = await lockOwner(join(dir, "lock.node"));
  if (pid !== null && service?.process === null)
    throw new EngineError(
      "NODE_RUNNING",
      `process ${pid} runs a node in ${dir}, outside cairn.service`,
    );
  // A running node holds the ports of its present settings.
  const isRunning = pid !== null || service?.process != null;
  const present = await loadSettings(dir).catch(() => node);
  const hasConsole =
    /^(1|true)$/.test(found.variables["CAIRN_CONSOLE"] ?? found.variables["CAIRN_SINGLE"] ?? "") ||
    found.unit?.words.some((word) => word === "--console" || word === "--single");
  const console = hasConsole ? consoleAddress(present) : null;
  const held = isRunning ? [...Object.values(present.listen), console] : [];
  mustBeReachable(found);
  mustBeFree(ports.filter(({ port }) => !held.some((each) => each?.port === port)));
  const paths = Object.entries(settings.variables).filter(([name]) =>
    /_(FILE|CONFIG|CERT|KEY|CA)$/.test(name),
  );
  mustBeReadable(
    dir,
    user,
    paths.flatMap(([, path]) => (settings.tokens.has(path) || !existsSync(path) ? [] : path)),
  );
  const hasBinary =
    isSameFile(process.execPath, binary) ||
    (existsSync(binary) && readFileSync(binary).equals(readFileSync(process.execPath)));
  const textOf = (path: string): string | null =>
    settings.tokens.has(path) && ownerOf(path) !== uid ? null : readSmallFile(path);
  const files = new Map([...wanted.files.keys()].map((path) => [path, textOf(path)]));
  // A data disk that is missing, or that a member knows already, may just not be mounted.
  const known = found.member === null ? [] : present.data.dirs;
  const disks = node.data.dirs.filter((path) => existsSync(path) && !known.includes(path));
  // The disks of a node that ran as root change hands with its directory, which comes last.
  const rootsDisks = known.filter(
    (path) => ownerOf(dir) === 0 && existsSync(join(path, DISK_MARKER_FILE)),
  );
  const directories = [
    ...rootsDisks,
    dir,
    ...disks.filter((path) => entriesOf(path).length === 0),
  ].filter((path) => ownerOf(path) !== uid);
  if (found.member !== null) await mustHaveCurrentPeers(dir, node.self.name);
  const canDrain = service?.process != null && node.members.length >= 3 && isServing(dir);
  return installSteps(
    { hasUser: uid !== null, directories, hasBinary, files, service, canDrain },
    wanted,
  );
}

/** Throws BAD_OPTION if the node would not get the key that the caller has. */
function mustGetSealKey({ dir }: Survey, trial: Trial): void {
  if (isSealed(dir)) return;
  if (trial.seal === null && process.env[SEAL_KEY_VARIABLE])
    throw new EngineError(
      "BAD_OPTION",
      `the service would not get ${SEAL_KEY_VARIABLE}: give --seal-key-file or --seal-key-command`,
    );
}

/** Throws OLD_RELEASE if another member runs a release that this one would refuse. */
async function mustHaveCurrentPeers(dir: string, self: string): Promise<void> {
  const cluster = await resolveCluster(dir).catch(catchEngineError);
  if (cluster instanceof EngineError) return; // the node reports what is wrong with its directory
  const others = cluster.nodes.filter(({ id }) => id !== self);
  await Promise.all(others.map((node) => mustBeAboveFloor(node, LOCATE_MS)));
}
