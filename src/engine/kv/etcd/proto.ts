/**
 * The messages and methods of etcd's v3 API that Cairn serves, with etcd's field names and numbers.
 * Importing this file loads the protobuf library, which a node does for its first etcd client.
 */
import protobuf from "protobufjs";
import { fromJson, toJson } from "protobufjs/ext/protojson.js";
import { utf8 } from "../../base/bytes.ts";
import { EtcdError } from "./errors.ts";
import { COMMA, EncodedResponse, type Encoding, frameResponse, type SizedPiece } from "./pieces.ts";

const MESSAGES = `syntax = "proto3";
message Empty {}
message Header { uint64 cluster_id = 1; uint64 member_id = 2; int64 revision = 3; uint64 raft_term = 4; }
message HeaderOnly { Header header = 1; }
message KeyValue {
  bytes key = 1; int64 create_revision = 2; int64 mod_revision = 3; int64 version = 4;
  bytes value = 5; int64 lease = 6;
}
message RangeRequest {
  enum Order { NONE = 0; ASCEND = 1; DESCEND = 2; }
  enum Target { KEY = 0; VERSION = 1; CREATE = 2; MOD = 3; VALUE = 4; }
  bytes key = 1; bytes range_end = 2; int64 limit = 3; int64 revision = 4; Order sort_order = 5;
  Target sort_target = 6; bool serializable = 7; bool keys_only = 8; bool count_only = 9;
  int64 min_mod_revision = 10; int64 max_mod_revision = 11;
  int64 min_create_revision = 12; int64 max_create_revision = 13;
}
message RangeResponse { Header header = 1; repeated KeyValue kvs = 2; bool more = 3; int64 count = 4; }
message PutRequest {
  bytes key = 1; bytes value = 2; int64 lease = 3; bool prev_kv = 4; bool ignore_value = 5;
  bool ignore_lease = 6;
}
message PutResponse { Header header = 1; KeyValue prev_kv = 2; }
message DeleteRequest { bytes key = 1; bytes range_end = 2; bool prev_kv = 3; }
message DeleteResponse { Header header = 1; int64 deleted = 2; repeated KeyValue prev_kvs = 3; }
message RequestOp {
  oneof request {
    RangeRequest request_range = 1; PutRequest request_put = 2;
    DeleteRequest request_delete_range = 3; TxnRequest request_txn = 4;
  }
}
message ResponseOp {
  oneof response {
    RangeResponse response_range = 1; PutResponse response_put = 2;
    DeleteResponse response_delete_range = 3; TxnResponse response_txn = 4;
  }
}
message Compare {
  enum Result { EQUAL = 0; GREATER = 1; LESS = 2; NOT_EQUAL = 3; }
  enum Target { VERSION = 0; CREATE = 1; MOD = 2; VALUE = 3; LEASE = 4; }
  Result result = 1; Target target = 2; bytes key = 3; bytes range_end = 64;
  oneof operand {
    int64 version = 4; int64 create_revision = 5; int64 mod_revision = 6; bytes value = 7;
    int64 lease = 8;
  }
}
message TxnRequest { repeated Compare compare = 1; repeated RequestOp success = 2; repeated RequestOp failure = 3; }
message TxnResponse { Header header = 1; bool succeeded = 2; repeated ResponseOp responses = 3; }
message CompactRequest { int64 revision = 1; bool physical = 2; }

message WatchCreate {
  enum Filter { NOPUT = 0; NODELETE = 1; }
  bytes key = 1; bytes range_end = 2; int64 start_revision = 3; bool progress_notify = 4;
  repeated Filter filters = 5; bool prev_kv = 6; int64 watch_id = 7; bool fragment = 8;
}
message WatchCancel { int64 watch_id = 1; }
message WatchRequest {
  oneof request { WatchCreate create_request = 1; WatchCancel cancel_request = 2; Empty progress_request = 3; }
}
message Event {
  enum Type { PUT = 0; DELETE = 1; }
  Type type = 1; KeyValue kv = 2; KeyValue prev_kv = 3;
}
message WatchResponse {
  Header header = 1; int64 watch_id = 2; bool created = 3; bool canceled = 4;
  int64 compact_revision = 5; string cancel_reason = 6; bool fragment = 7; repeated Event events = 11;
}

message GrantRequest { int64 TTL = 1; int64 ID = 2; }
message LeaseRequest { int64 ID = 1; bool keys = 2; }
message LeaseResponse { Header header = 1; int64 ID = 2; int64 TTL = 3; }
message TimeToLiveResponse { Header header = 1; int64 ID = 2; int64 TTL = 3; int64 grantedTTL = 4; repeated bytes keys = 5; }
message LeasesResponse { Header header = 1; repeated LeaseRequest leases = 2; }

message Member { uint64 ID = 1; string name = 2; repeated string peerURLs = 3; repeated string clientURLs = 4; bool isLearner = 5; }
message MembersResponse { Header header = 1; repeated Member members = 2; }
message StatusResponse {
  Header header = 1; string version = 2; int64 dbSize = 3; uint64 leader = 4; uint64 raftIndex = 5;
  uint64 raftTerm = 6; uint64 raftAppliedIndex = 7; int64 dbSizeInUse = 9; bool isLearner = 10;
  int64 dbSizeQuota = 12;
}
message AlarmRequest {
  enum Action { GET = 0; ACTIVATE = 1; DEACTIVATE = 2; }
  enum Type { NONE = 0; NOSPACE = 1; CORRUPT = 2; }
  Action action = 1; uint64 memberID = 2; Type alarm = 3;
}
message Alarm { uint64 memberID = 1; AlarmRequest.Type alarm = 2; }
message AlarmResponse { Header header = 1; repeated Alarm alarms = 2; }
message HashRequest { int64 revision = 1; }
message HashResponse { Header header = 1; uint32 hash = 2; int64 compact_revision = 3; int64 hash_revision = 4; }
message SnapshotResponse { Header header = 1; uint64 remaining_bytes = 2; bytes blob = 3; }
message Lease { int64 ID = 1; int64 TTL = 2; }
message AuthenticateRequest { string name = 1; string password = 2; }
message AuthenticateResponse { Header header = 1; string token = 2; }
message LockRequest { bytes name = 1; int64 lease = 2; }
message LockResponse { Header header = 1; bytes key = 2; }
message UnlockRequest { bytes key = 1; }
message LeaderKey { bytes name = 1; bytes key = 2; int64 rev = 3; int64 lease = 4; }
message CampaignRequest { bytes name = 1; int64 lease = 2; bytes value = 3; }
message CampaignResponse { Header header = 1; LeaderKey leader = 2; }
message ProclaimRequest { LeaderKey leader = 1; bytes value = 2; }
message ResignRequest { LeaderKey leader = 1; }
message LeaderRequest { bytes name = 1; }
message LeaderResponse { Header header = 1; KeyValue kv = 2; }
message HealthResponse { int32 status = 1; }
`;

// The library's own base64 is many times slower than the runtime's.
protobuf.util.base64.encode = (bytes) => (bytes.length === 0 ? "" : bytes.toBase64());
protobuf.util.base64.decode = (text, into) => into.setFromBase64(text).written;

const { root } = protobuf.parse(MESSAGES, { keepCase: true });
/** A second copy of the schema for responses, since etcd's JSON uses snake case, not protobuf's camel case. */
const { root: answering } = protobuf.parse(MESSAGES, { keepCase: true });
for (const type of answering.nestedArray)
  for (const field of (type as protobuf.Type).fieldsArray)
    Object.assign(field, { jsonName: field.name });

/** The values in the buckets `key` and `lease` of etcd's database. */
export const STORED_MESSAGES = {
  keyValue: root.lookupType("KeyValue"),
  lease: root.lookupType("Lease"),
} as const;

/** Growing a new writer's buffer costs more than encoding a small response, so one is kept. */
let writer = protobuf.Writer.create();
const WRITER_BYTES_MAX = 64 * 1_024;

export type Int64 = number | protobuf.Long;

/** Converts a bigint for the protobuf library, which would also take a string but parses it slowly. */
export const int64 = (value: bigint): Int64 =>
  Number.isSafeInteger(Number(value))
    ? Number(value)
    : new protobuf.util.Long(Number(BigInt.asIntN(32, value)), Number(value >> 32n));

/** A decoded message. Numbers of 64 bits are objects, and fields that were left out are zero. */
export type EtcdMessage = { readonly [field: string]: unknown };

export class EtcdMethod {
  readonly grpcPath: string;
  readonly jsonPaths: readonly string[];
  readonly request: protobuf.Type;
  readonly response: protobuf.Type;

  constructor(grpcPath: string, request: string, response: string, ...jsonPaths: string[]) {
    this.grpcPath = grpcPath.startsWith("/") ? grpcPath : `/etcdserverpb.${grpcPath}`;
    this.jsonPaths = jsonPaths.map((path) => `/v3/${path}`);
    this.request = root.lookupType(request);
    this.response = answering.lookupType(response);
  }

  decode(bytes: Uint8Array): EtcdMessage {
    return parsed(() => this.request.decode(bytes));
  }

  encode(response: object): Uint8Array {
    const bytes = this.response.encode(response, writer.reset()).finish();
    if (bytes.length > WRITER_BYTES_MAX) writer = protobuf.Writer.create();
    return bytes;
  }

  /** Parses a JSON request by way of protobuf, which fills in the fields that were left out. */
  fromJson(text: string, ignoreUnknownFields: boolean): EtcdMessage {
    const { request } = this;
    return parsed(() => {
      const message = fromJson(request, parseExactly(text || "{}"), { ignoreUnknownFields });
      return request.decode(request.encode(message).finish());
    });
  }

  /** Encodes a batch of items for a repeated field of the response. */
  encodeItems(list: string, items: readonly unknown[], encoding: Encoding): Uint8Array {
    // Protobuf parses concatenated messages as one message, and joins their repeated fields.
    if (encoding === "protobuf")
      return this.response.encode({ [list]: items }, writer.reset()).finish();
    const json = this.toJson({ [list]: items }) as EtcdMessage;
    return utf8(JSON.stringify(json[list]).slice(1, -1));
  }

  encodeIn(response: object, encoding: Encoding): Uint8Array {
    return encoding === "json"
      ? utf8(JSON.stringify(this.toJson(response)))
      : this.encode(response);
  }

  /** Assembles a response from `runs`, the encoded batches of its repeated field `list`, and the fields in `rest`. */
  withList<P extends SizedPiece>(
    list: string,
    runs: readonly (readonly P[])[],
    rest: object,
    encoding: Encoding,
  ): (P | Uint8Array)[] {
    const others = this.encodeIn(rest, encoding);
    if (encoding === "protobuf" || runs.length === 0) return [...runs.flat(), others];
    const items = runs.flatMap((run) => [COMMA, ...run]).slice(1);
    return [utf8(`{"${list}":[`), ...items, utf8("],"), others.subarray(1)];
  }

  /** Serialises a response for the wire, unless it is serialised already. */
  encoded(response: object, encoding: Encoding): EncodedResponse {
    if (response instanceof EncodedResponse) return response;
    return new EncodedResponse(frameResponse([this.encodeIn(response, encoding)], encoding));
  }

  /** Decodes a whole protobuf response, for a caller within this process. */
  decodeResponse(bytes: Uint8Array): EtcdMessage {
    return this.response.decode(bytes) as object as EtcdMessage;
  }

  toJson(response: object): unknown {
    return toJson(this.response, response);
  }
}

/** Parses JSON, keeping large integers as strings: a lease ID may have more digits than a double holds. */
function parseExactly(text: string): unknown {
  if (!/[\s:]-?\d{16}/.test(text)) return JSON.parse(text);
  return JSON.parse(text, (_, value: unknown, context?: { readonly source?: string }) =>
    Number.isInteger(value) && !Number.isSafeInteger(value) ? context?.source : value,
  );
}

function parsed(parse: () => object): EtcdMessage {
  try {
    return parse() as EtcdMessage;
  } catch (cause) {
    throw new EtcdError("invalid", `malformed request: ${(cause as Error).message.slice(0, 200)}`);
  }
}

const leasePaths = (name: string): string[] => [`lease/${name}`, `kv/lease/${name}`];

// biome-ignore format: a table
export const ETCD_METHODS = {
  range: new EtcdMethod("KV/Range", "RangeRequest", "RangeResponse", "kv/range"),
  put: new EtcdMethod("KV/Put", "PutRequest", "PutResponse", "kv/put"),
  delete: new EtcdMethod("KV/DeleteRange", "DeleteRequest", "DeleteResponse", "kv/deleterange"),
  txn: new EtcdMethod("KV/Txn", "TxnRequest", "TxnResponse", "kv/txn"),
  compact: new EtcdMethod("KV/Compact", "CompactRequest", "HeaderOnly", "kv/compaction"),
  watch: new EtcdMethod("Watch/Watch", "WatchRequest", "WatchResponse", "watch"),
  grant: new EtcdMethod("Lease/LeaseGrant", "GrantRequest", "LeaseResponse", "lease/grant"),
  revoke: new EtcdMethod("Lease/LeaseRevoke", "LeaseRequest", "HeaderOnly", ...leasePaths("revoke")),
  keepAlive: new EtcdMethod("Lease/LeaseKeepAlive", "LeaseRequest", "LeaseResponse", "lease/keepalive"),
  timeToLive: new EtcdMethod("Lease/LeaseTimeToLive", "LeaseRequest", "TimeToLiveResponse", ...leasePaths("timetolive")),
  leases: new EtcdMethod("Lease/LeaseLeases", "Empty", "LeasesResponse", ...leasePaths("leases")),
  lock: new EtcdMethod("/v3lockpb.Lock/Lock", "LockRequest", "LockResponse", "lock/lock"),
  unlock: new EtcdMethod("/v3lockpb.Lock/Unlock", "UnlockRequest", "HeaderOnly", "lock/unlock"),
  campaign: new EtcdMethod("/v3electionpb.Election/Campaign", "CampaignRequest", "CampaignResponse", "election/campaign"),
  proclaim: new EtcdMethod("/v3electionpb.Election/Proclaim", "ProclaimRequest", "HeaderOnly", "election/proclaim"),
  leader: new EtcdMethod("/v3electionpb.Election/Leader", "LeaderRequest", "LeaderResponse", "election/leader"),
  observe: new EtcdMethod("/v3electionpb.Election/Observe", "LeaderRequest", "LeaderResponse", "election/observe"),
  resign: new EtcdMethod("/v3electionpb.Election/Resign", "ResignRequest", "HeaderOnly", "election/resign"),
  members: new EtcdMethod("Cluster/MemberList", "Empty", "MembersResponse", "cluster/member/list"),
  status: new EtcdMethod("Maintenance/Status", "Empty", "StatusResponse", "maintenance/status"),
  alarm: new EtcdMethod("Maintenance/Alarm", "AlarmRequest", "AlarmResponse", "maintenance/alarm"),
  hashKv: new EtcdMethod("Maintenance/HashKV", "HashRequest", "HashResponse", "maintenance/hashkv"),
  defragment: new EtcdMethod("Maintenance/Defragment", "Empty", "HeaderOnly", "maintenance/defragment"),
  snapshot: new EtcdMethod("Maintenance/Snapshot", "Empty", "SnapshotResponse", "maintenance/snapshot"),
  authenticate: new EtcdMethod("Auth/Authenticate", "AuthenticateRequest", "AuthenticateResponse", "auth/authenticate"),
  health: new EtcdMethod("/grpc.health.v1.Health/Check", "Empty", "HealthResponse"),
} as const;
export type MethodName = keyof typeof ETCD_METHODS;

const names = Object.keys(ETCD_METHODS) as MethodName[];
export const BY_GRPC_PATH = new Map(names.map((name) => [ETCD_METHODS[name].grpcPath, name]));
export const BY_JSON_PATH = new Map(
  names.flatMap((name) => ETCD_METHODS[name].jsonPaths.map((path) => [path, name] as const)),
);
