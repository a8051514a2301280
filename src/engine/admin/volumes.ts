/**
 * The volume routes of the admin port (docs/http-api.md). Any node answers all of them.
 */

import { utf8 } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { spawn, type Task, toPromise, whenAll } from "../host/task.ts";
import { bytesAnswer, jsonAnswer, splitTarget } from "../http/types.ts";
import { mayUseVolume } from "../kv/volume-grants.ts";
import { NEXT_HOLDER_BYTES } from "../volume/access.ts";
import type { AssignmentCommand } from "../volume/assignment/commit.ts";
import { type CommittedStatus, changeAssignment } from "../volume/assignment/operator.ts";
import type { CompareResult, OwnerCommand } from "../volume/commands.ts";
import type { MapEdit } from "../volume/edits.ts";
import {
  cloneSnapshot,
  deleteSnapshot,
  flattenVolume,
  listSnapshots,
  rollBack,
  takeSnapshot,
} from "../volume/layers/operator.ts";
import { endStage } from "../volume/layers/restore-stages.ts";
import {
  changedRanges,
  readBytes,
  TRANSFER_BYTES_MAX,
  writeBytes,
} from "../volume/layers/transfer.ts";
import type { VolumeDraft } from "../volume/map.ts";
import type { VolumeNode } from "../volume/node.ts";
import {
  createVolume,
  deleteVolume,
  editVolume,
  listVolumes,
  recoverVolume,
  volumeStatus,
} from "../volume/operator/operator.ts";
import { commandOwner, confirmMaps } from "../volume/operator/owner-calls.ts";
import { finishRestore, isUnfinished, requireRestored } from "../volume/operator/restoring.ts";
import { storedStatus, type TxnStatus, type VolumeStatus } from "../volume/status.ts";
import type { AdminCall, AdminHandlers, RouteResult, RoutesBelow } from "./admin.ts";
import { type BodyOf, ROUTES } from "./table.ts";
import { mustHaveVolumeGrants } from "./volume-access.ts";

const HOST = /^[\w.:%-]{1,128}$/;
const DEFAULT_MS = 10_000;
/** The longest timeout of a volume request, which must be below the HTTP server's own. */
const TIMEOUT_MS_MAX = 30_000;

type Named = Pick<AdminCall, "name" | "snapshot" | "timeoutMs">;
type SnapshotCall = Parameters<typeof takeSnapshot>[0];

type VolumeRoute = RoutesBelow<"/volumes">;

/** An admin request as plain data, so that it can be sent to the worker thread that runs the volumes. */
export type VolumeCall = Named & {
  readonly route: VolumeRoute;
  readonly target: string;
  readonly body: object;
  /** The raw body of `PUT /volumes/:name/data`. It is empty for other routes. */
  readonly data: Uint8Array;
};

const WITH_DATA: VolumeRoute = "PUT /volumes/:name/data";

/** The timeout of a volume request. */
export const volumeTimeoutMs = ({ timeoutMs }: Named): number =>
  Math.min(timeoutMs ?? DEFAULT_MS, TIMEOUT_MS_MAX);

/** Builds the handlers of all volume routes. Each passes its request as plain data to `answer`. */
export function volumeHandlers(
  answer: (call: VolumeCall) => Promise<object>,
): AdminHandlers<VolumeRoute> {
  const routes = Object.keys(ROUTES).filter((route) => route.includes(" /volumes"));
  const handlerOf =
    (route: VolumeRoute) =>
    async ({ request, caller, name, snapshot, body, timeoutMs }: AdminCall): Promise<object> => {
      mustHaveVolumeGrants(caller, route, name, body);
      const data =
        route === WITH_DATA
          ? await request.body(TRANSFER_BYTES_MAX, "HTTP_BODY_TOO_LARGE")
          : new Uint8Array(0);
      const { target } = request;
      const result = await answer({ route, target, name, snapshot, body, data, timeoutMs });
      if (route !== "GET /volumes") return result;
      const { volumes } = result as { volumes: VolumeStatus[] };
      return { ...result, volumes: volumes.filter((each) => mayUseVolume(caller, each.name)) };
    };
  const handlers = routes.map((route) => [route, handlerOf(route as VolumeRoute)]);
  return Object.fromEntries(handlers) as AdminHandlers<VolumeRoute>;
}

export function answerVolumeCall(node: VolumeNode, call: VolumeCall): object {
  const handler = volumeTasks(node, call.data)[call.route] as (call: object) => Task<object>;
  return toPromise(handler({ ...call, query: splitTarget(call.target).query }));
}

type LaneHandlers = {
  readonly [R in VolumeRoute]: (
    call: Omit<AdminCall<R>, "request" | "caller" | "isReader">,
  ) => Task<RouteResult<R>>;
};

/**
 * Adds to a status what the store knows better than the volume's owner. That does not track restores, and
 * if it is cut off, it may not have learnt that its last change was committed.
 */
function* addStored(node: VolumeNode, status: VolumeStatus): Task<VolumeStatus> {
  const map = node.maps().find(({ name }) => name === status.name);
  if (map === undefined) return status;
  const stored = { ...status, ...storedStatus(map) };
  return (yield* isUnfinished(node, map)) ? { ...stored, isUnfinished: true } : stored;
}

type ReadCall = Named & Pick<AdminCall<"GET /volumes">, "query">;
type MaybeOutdated<T> = T & { readonly mayBeOutdated: true | undefined };

/** Runs a read that needs a quorum only if the query asks for one. Without one, the answer says so. */
function* readAsAsked<T>(node: VolumeNode, call: ReadCall, read: Task<T>): Task<MaybeOutdated<T>> {
  const consistency = call.query.get("consistency");
  if (consistency !== null && consistency !== "linearizable")
    throw new EngineError(
      "USAGE",
      `consistency=${JSON.stringify(consistency)}: expected linearizable`,
    );
  if (consistency !== null) yield* confirmMaps(node, volumeTimeoutMs(call));
  const answer = yield* read;
  return { ...answer, mayBeOutdated: consistency !== null || node.isCurrent ? undefined : true };
}

function* allStatuses(node: VolumeNode): Task<{ volumes: VolumeStatus[] }> {
  const statuses = (yield* listVolumes(node)).map((status) => spawn(addStored(node, status)));
  yield* whenAll(statuses);
  return { volumes: statuses.map((each) => each.result()) };
}

function* oneStatus(node: VolumeNode, call: Named): Task<VolumeStatus> {
  return yield* addStored(node, yield* volumeStatus(node, call.name, volumeTimeoutMs(call)));
}

export function volumeTasks(node: VolumeNode, data: Uint8Array = new Uint8Array(0)): LaneHandlers {
  const run = <T>(call: Named, task: (options: SnapshotCall) => Task<T>): Task<T> => {
    const timeoutMs = volumeTimeoutMs(call);
    return task({ node, name: call.name, snapshot: call.snapshot, timeoutMs });
  };
  const edit = (call: Named, change: MapEdit): Task<VolumeStatus> =>
    run(call, ({ node, name, timeoutMs }) => editVolume(node, name, change, timeoutMs));
  const assign = (call: Named, command: AssignmentCommand): Task<CommittedStatus> =>
    run(call, ({ node, name, timeoutMs }) => changeAssignment(node, name, command, timeoutMs));
  /** Sends a command to the volume's owner. The reply is not validated here, but by the client. */
  const ofOwner = <T>(call: Named, command: OwnerCommand): Task<T> =>
    run(
      call,
      ({ node, name, timeoutMs }) => commandOwner(node, name, command, timeoutMs) as Task<T>,
    );
  return {
    "GET /volumes": (call) => readAsAsked(node, call, allStatuses(node)),
    *"POST /volumes"(call) {
      const { sizeBytes = 0, ifUnused = false, isNew, restore } = call.body;
      const draft = { ...draftOf(call.body), sizeBytes, ifUnused, isNew, restore };
      return (
        (yield* run(call, ({ node, timeoutMs }) => createVolume(node, draft, timeoutMs))) ?? {}
      );
    },
    "GET /volumes/:name": (call) => readAsAsked(node, call, oneStatus(node, call)),
    "DELETE /volumes/:name": (call) =>
      run(call, ({ node, name, timeoutMs }) =>
        deleteVolume(
          node,
          name,
          timeoutMs,
          call.query.get("snapshots") === "true",
          call.query.get("expected"),
        ),
      ),
    "GET /volumes/:name/txns": (call) => ofOwner<{ txns: TxnStatus[] }>(call, { kind: "txns" }),
    "POST /volumes/:name/resync": (call) =>
      ofOwner<VolumeStatus>(call, { kind: "resync", mirror: call.body.mirror ?? null }),
    "POST /volumes/:name/set": (call) => {
      const { answer, writeQuorum, mirrors, exclusive, admit, heir, claim, claimOrigin } =
        call.body;
      if (utf8(heir ?? "").length > NEXT_HOLDER_BYTES)
        throw new EngineError("BAD_OPTION", `a host has at most ${NEXT_HOLDER_BYTES} bytes`);
      const settings = { answer, writeQuorum, mirrors, exclusive, admit, heir };
      const { snapshotSchedule } = call.body;
      return edit(call, { kind: "set", ...settings, claim, claimOrigin, snapshotSchedule });
    },
    "POST /volumes/:name/assign": (call) => {
      const { expected, attachment, machine } = call.body;
      return assign(call, { kind: "assign", expected, attachment, machine });
    },
    "POST /volumes/:name/formatted": (call) =>
      assign(call, { kind: "formatted", attachment: call.body.attachment }),
    "POST /volumes/:name/detach": (call) => {
      if (HOST.test(call.body.host)) return edit(call, { kind: "detach", host: call.body.host });
      const text = '"host" must be the address of a client host, as the status shows it';
      throw new EngineError("USAGE", text);
    },
    "POST /volumes/:name/add-mirror": (call) =>
      edit(call, { kind: "add", node: call.body.node ?? "" }),
    "POST /volumes/:name/remove-mirror": (call) => {
      const { node = "", keepWriteQuorum: keepsQuorum = false } = call.body;
      return edit(call, { kind: "remove", node, keepsQuorum });
    },
    "POST /volumes/:name/verify": (call) => {
      const {
        mirrors = null,
        first = 0,
        deep: isDeep = false,
        repair: repairs = false,
      } = call.body;
      return ofOwner<CompareResult>(call, { kind: "compare", mirrors, first, isDeep, repairs });
    },
    "POST /volumes/:name/recover": (call) => {
      if (call.body.acceptLoss === true)
        return run(call, ({ node, name, timeoutMs }) => recoverVolume(node, name, timeoutMs));
      throw new EngineError("USAGE", 'recovery can lose flushed writes: send {"acceptLoss": true}');
    },
    "POST /volumes/:name/resize": (call) =>
      edit(call, { kind: "resize", sizeBytes: call.body.sizeBytes ?? 0 }),
    *"PUT /volumes/:name/data"(call) {
      const offset = bytesIn(call.query, "offset");
      const number = call.query.get("stage") === null ? null : bytesIn(call.query, "stage");
      const stage = { restore: call.query.get("restore"), number };
      return jsonAnswer(
        200,
        yield* run(call, (options) => writeBytes(options, offset, data, stage)),
      );
    },
    "POST /volumes/:name/snapshots/:snapshot/restore": (call) =>
      run(call, (options) => endStage(options, call.body)),
    "POST /volumes/:name/finish-restore": (call) =>
      run(call, (options) => finishRestore(options, call.body.restore)),
    "GET /volumes/:name/snapshots": (call) =>
      run(call, (options) => listSnapshots(options, call.query.get("space") === "true")),
    "POST /volumes/:name/flatten": (call) => run(call, flattenVolume),
    *"POST /volumes/:name/snapshots"(call) {
      yield* run(call, requireRestored);
      return yield* run({ ...call, snapshot: call.body.name ?? "" }, takeSnapshot);
    },
    *"DELETE /volumes/:name/snapshots/:snapshot"(call) {
      yield* run(call, requireRestored);
      return yield* run(call, deleteSnapshot);
    },
    *"POST /volumes/:name/snapshots/:snapshot/rollback"(call) {
      yield* run(call, requireRestored);
      return yield* run(call, rollBack);
    },
    "POST /volumes/:name/snapshots/:snapshot/clone": (call) =>
      run(call, (options) => cloneSnapshot(options, draftOf(call.body)) as Task<VolumeStatus>),
    "GET /volumes/:name/snapshots/:snapshot/changes": (call) =>
      run(call, (options) =>
        changedRanges(options, bytesIn(call.query, "offset"), call.query.get("since")),
      ),
    *"GET /volumes/:name/snapshots/:snapshot/data"(call) {
      const [offset, length] = [bytesIn(call.query, "offset"), bytesIn(call.query, "length")];
      return bytesAnswer(yield* run(call, (options) => readBytes(options, offset, length)));
    },
  };
}

function bytesIn<Name extends string>(
  query: { get(name: Name): string | null },
  name: NoInfer<Name>,
): number {
  const text = query.get(name) ?? "";
  if (/^\d{1,15}$/.test(text)) return Number(text);
  throw new EngineError("USAGE", `the query needs ${name}=BYTES`);
}

function draftOf(
  body: BodyOf<"POST /volumes/:name/snapshots/:snapshot/clone">,
): Omit<VolumeDraft, "sizeBytes"> & { readonly reusesName: boolean } {
  const { name = "", mirrors, on, writeQuorum, answer, exclusive, claim, claimOrigin } = body;
  const reusesName = body.reuseName === true;
  const settings = { mirrors, on, writeQuorum, answer, exclusive, claim, claimOrigin };
  return { name, ...settings, snapshotSchedule: body.snapshotSchedule, reusesName };
}
