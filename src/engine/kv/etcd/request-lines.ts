/**
 * The lines of the record of requests for etcd's API. Applications' puts and transactions have none, since
 * the store's history has them and there are too many.
 */
import { lenientText } from "../../base/bytes.ts";
import {
  ADMIN_CREDENTIAL,
  detailOf,
  type LineKind,
  lineDuration,
  type RequestSink,
} from "../../requests/line.ts";
import type { KvCaller } from "../tokens.ts";
import type { KvCredentials } from "./access.ts";
import { type EtcdError, toEtcdError } from "./errors.ts";
import type { EtcdMessage, MethodName } from "./proto.ts";

type Recorded = readonly [operation: string, kind: LineKind, isOnlyOfCommands?: true];

const RECORDED: Readonly<Partial<Record<MethodName, Recorded>>> = {
  delete: ["DeleteRange", "delete"],
  compact: ["Compact", "write"],
  defragment: ["Defragment", "admin"],
  snapshot: ["Snapshot", "admin"],
  put: ["Put", "write", true],
  txn: ["Txn", "write", true],
  revoke: ["LeaseRevoke", "delete", true],
};
const NAMED_KEYS_MAX = 8;

const keyIn = (message: unknown, field = "key"): string | undefined => {
  const key = (message as EtcdMessage | null)?.[field];
  return key instanceof Uint8Array && key.length > 0 ? lenientText(key) : undefined;
};

/** The first keys that a transaction may write or delete. */
const keysOfTxn = (request: EtcdMessage): string[] =>
  ["success", "failure"]
    .flatMap((branch) => ((request[branch] ?? []) as EtcdMessage[]).slice(0, NAMED_KEYS_MAX))
    .flatMap((each) => keyIn(each["request_put"] ?? each["request_delete_range"]) ?? []);

/** Runs an admitted call, and adds its line if it is one that the record has. */
export function withEtcdLine(
  sink: RequestSink | undefined,
  call: { name: MethodName; request: EtcdMessage; credentials: KvCredentials; caller: KvCaller },
  run: () => Promise<object>,
): Promise<object> {
  const { name, request, credentials, caller } = call;
  const [recorded, { origin }] = [RECORDED[name], credentials];
  if (sink === undefined || recorded === undefined || (recorded[2] && origin?.port !== "admin"))
    return run();
  const startMs = sink.monotonicMs();
  const add = (error?: EtcdError): void => {
    // The port itself reports whom it turns away.
    if (error?.isRefusal) return;
    const status = error?.http ?? 200;
    const [first = keyIn(request), ...others] = name === "txn" ? keysOfTxn(request) : [];
    sink.add({
      kind: status >= 400 && status < 500 ? "refusal" : recorded[1],
      service: "kv",
      port: origin?.port,
      client: origin?.client(),
      credential: caller.name || credentials.certificateName || ADMIN_CREDENTIAL,
      operation: recorded[0],
      object: first,
      status,
      code: error?.code,
      reason: error?.detail,
      detail: detailOf([
        ["upTo", keyIn(request, "range_end")],
        ["revision", name === "compact" ? request["revision"] : null],
        ["lease", name === "revoke" ? request["ID"] : null],
        ["furtherKeys", others.join() || null],
      ]),
      durationMs: lineDuration(sink.monotonicMs() - startMs),
    });
  };
  const running = run();
  running.then(
    () => add(),
    (error: unknown) => add(toEtcdError(error)),
  );
  return running;
}
