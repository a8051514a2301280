/**
 * `/metrics` on the etcd port (docs/store.md): what dashboards and alerts for etcd read, under etcd's
 * names.
 */
import { gauge, type Metric, metric } from "../../http/metrics.ts";
import type { ApiDeps } from "./deps.ts";
import { ETCD_VERSIONS } from "./maintenance.ts";
import { ETCD_METHODS, type MethodName } from "./proto.ts";

/** gRPC's statuses, by their numbers. */
// biome-ignore format: a table
const CODES = [
  "OK", "Canceled", "Unknown", "InvalidArgument", "DeadlineExceeded", "NotFound", "AlreadyExists",
  "PermissionDenied", "ResourceExhausted", "FailedPrecondition", "Aborted", "OutOfRange",
  "Unimplemented", "Internal", "Unavailable", "DataLoss", "Unauthenticated",
];
const STREAM_TYPES: Partial<Record<MethodName, string>> = {
  watch: "bidi_stream",
  keepAlive: "bidi_stream",
  observe: "server_stream",
  snapshot: "server_stream",
};

function labelsOf(name: MethodName): Record<string, string> {
  const [, grpc_service = "", grpc_method = ""] = ETCD_METHODS[name].grpcPath.split("/");
  return { grpc_method, grpc_service, grpc_type: STREAM_TYPES[name] ?? "unary" };
}

/** Counts the gRPC calls of each method, by status. */
export class CallCounts {
  private readonly counts = new Map<MethodName, { started: number; byCode: number[] }>();

  started(name: MethodName): void {
    this.of(name).started++;
  }

  handled(name: MethodName, code: number): void {
    const { byCode } = this.of(name);
    byCode[code] = (byCode[code] ?? 0) + 1;
  }

  metrics(): Metric[] {
    const all = [...this.counts];
    const started = all.map(([name, { started }]) => ({ labels: labelsOf(name), value: started }));
    const handled = all.flatMap(([name, { byCode }]) =>
      CODES.flatMap((grpc_code, code) => {
        const value = byCode[code];
        return value === undefined ? [] : { labels: { grpc_code, ...labelsOf(name) }, value };
      }),
    );
    return [
      metric("counter", "grpc_server_started_total", "Calls that have begun.", started),
      metric("counter", "grpc_server_handled_total", "Calls that have ended.", handled),
    ];
  }

  private of(name: MethodName): { started: number; byCode: number[] } {
    return this.counts.getOrInsertComputed(name, () => ({ started: 0, byCode: [0] }));
  }
}

const labelled = (name: string, help: string, labels: Record<string, string>): Metric =>
  metric("gauge", name, help, [{ labels, value: 1 }]);

export const etcdMetrics = (deps: ApiDeps, calls: CallCounts): Metric[] => [
  labelled("etcd_server_version", "The version of etcd that clients are told.", {
    server_version: ETCD_VERSIONS.etcdserver,
  }),
  ...deps.metrics(),
  gauge(
    "etcd_mvcc_db_total_size_in_bytes",
    "The size of the store's file.",
    deps.storeBytes().fileBytes,
  ),
  gauge(
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "The size of the store's file without its free pages.",
    deps.storeBytes().liveBytes,
  ),
  ...calls.metrics(),
];
