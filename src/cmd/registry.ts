/**
 * The list of all commands, in the order that help shows them. Each command group's file exports
 * its specs; adding a group takes one import and one line here.
 */

import { envCommand } from "./access/env.ts";
import { loginCommands } from "./access/login.ts";
import { secretShow } from "./access/secret-show.ts";
import { tlsCommands } from "./access/tls.ts";
import { backupCommands } from "./backup/backup.ts";
import { benchCommands } from "./bench/bench.ts";
import { completeCommand } from "./cli/complete.ts";
import { completionCommand } from "./cli/completion.ts";
import { explainCommand } from "./cli/explain.ts";
import { manCommand } from "./cli/man.ts";
import type { CommandSpec } from "./cli/spec.ts";
import { versionCommand } from "./cli/version.ts";
import { csiCommands } from "./csi/csi.ts";
import { demo } from "./demo/demo.ts";
import { dfCommand } from "./df.ts";
import { doctor } from "./doctor/doctor.ts";
import { waitingCommand } from "./doctor/waiting.ts";
import { kvCommands } from "./kv/kv.ts";
import { lockCommand } from "./kv/lock.ts";
import { tokenCommands } from "./kv/token.ts";
import { logCommands } from "./log/log.ts";
import { witnessRun } from "./log/witness.ts";
import { mergeCommands } from "./merge/merge.ts";
import { mergeExplain, mergeStatus } from "./merge/status.ts";
import { configShow } from "./node/config.ts";
import { configGet, configReset, configSet } from "./node/config-cluster.ts";
import { nodeCommands } from "./node/node.ts";
import { serverCommand } from "./node/server.ts";
import { upCommand } from "./node/up.ts";
import { requestsCommand } from "./requests/search.ts";
import { s3Commands } from "./s3/s3.ts";
import { secretRotate } from "./s3/secret.ts";
import { scrubCommand } from "./scrub.ts";
import { captureCommand, capturePart } from "./sim/capture.ts";
import { simGrid } from "./sim/grid.ts";
import { withLiveOption } from "./sim/live.ts";
import { rehearse } from "./sim/rehearse.ts";
import { repl } from "./sim/repl.ts";
import { simRun } from "./sim/sim.ts";
import { tour } from "./sim/tour.ts";
import { statusCommand } from "./status/status.ts";
import { storeCommands } from "./store/store.ts";
import { suggestValues } from "./suggestions.ts";
import { paxosCommands } from "./sync/paxos.ts";
import { syncCommands } from "./sync/sync.ts";
import { volumeCommands } from "./volume/volume.ts";
import { whoamiCommand } from "./whoami.ts";

export const registry: readonly CommandSpec[] = [
  upCommand,
  serverCommand,
  ...loginCommands,
  whoamiCommand,
  envCommand,
  demo,
  statusCommand,
  dfCommand,
  tour,
  doctor,
  requestsCommand,
  scrubCommand(() => registry),
  ...nodeCommands,
  ...backupCommands,
  ...logCommands,
  mergeStatus,
  ...mergeCommands,
  mergeExplain,
  ...kvCommands,
  ...paxosCommands,
  ...syncCommands,
  waitingCommand,
  lockCommand,
  ...tokenCommands,
  ...s3Commands,
  ...storeCommands,
  ...volumeCommands,
  ...csiCommands,
  witnessRun,
  configGet,
  configSet,
  configReset,
  configShow,
  secretRotate,
  secretShow,
  ...tlsCommands,
  withLiveOption(repl, () => registry),
  rehearse,
  captureCommand,
  capturePart,
  simRun,
  simGrid,
  ...benchCommands,
  explainCommand,
  completionCommand,
  manCommand(() => registry),
  versionCommand,
  completeCommand(() => registry, suggestValues),
];
