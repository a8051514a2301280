/**
 * The messages and methods of the Container Storage Interface that Cairn serves, and those of the
 * kubelet's registration. They have the specification's field numbers, and only the fields in use.
 */
import protobuf from "protobufjs";
import { CsiError, toCsiError } from "./errors.ts";

const MESSAGES = `syntax = "proto3";
message Empty {}
message Typed { int32 type = 1; }
message PluginInfo { string name = 1; string vendor_version = 2; }
message PluginCapability { Typed service = 1; Typed volume_expansion = 2; }
message PluginCapabilities { repeated PluginCapability capabilities = 1; }
message RpcCapability { Typed rpc = 1; }
message RpcCapabilities { repeated RpcCapability capabilities = 1; }
message Range { int64 required_bytes = 1; int64 limit_bytes = 2; }
message Capability {
  message Mount { string fs_type = 1; repeated string mount_flags = 2; }
  message AccessMode { int32 mode = 1; }
  Empty block = 1; Mount mount = 2; AccessMode access_mode = 3;
}
message Source {
  message Named { string id = 1; }
  Named snapshot = 1; Named volume = 2;
}
message CreateVolumeRequest {
  string name = 1; Range range = 2; repeated Capability capabilities = 3;
  map<string, string> parameters = 4; Source source = 6; map<string, string> mutable_parameters = 8;
}
message CreateVolumeResponse {
  message Volume { int64 capacity_bytes = 1; string volume_id = 2; Source source = 4; }
  Volume volume = 1;
}
message VolumeRequest { string volume_id = 1; }
message ValidateRequest {
  string volume_id = 1; repeated Capability capabilities = 3; map<string, string> parameters = 4;
}
message ValidateResponse {
  message Confirmed { repeated Capability capabilities = 2; map<string, string> parameters = 3; }
  Confirmed confirmed = 1; string message = 2;
}
message ExpandRequest { string volume_id = 1; Range range = 2; }
message ExpandResponse { int64 capacity_bytes = 1; bool node_expansion_required = 2; }
message CreateSnapshotRequest { string volume_id = 1; string name = 2; map<string, string> parameters = 4; }
message CreateSnapshotResponse {
  message Time { int64 seconds = 1; int32 nanos = 2; }
  message Snapshot {
    int64 size_bytes = 1; string snapshot_id = 2; string volume_id = 3; Time creation_time = 4;
    bool ready_to_use = 5;
  }
  Snapshot snapshot = 1;
}
message DeleteSnapshotRequest { string snapshot_id = 1; }
message StageRequest { string volume_id = 1; string staging_path = 3; Capability capability = 4; }
message PublishRequest {
  string volume_id = 1; string staging_path = 3; string path = 4; Capability capability = 5;
  bool readonly = 6;
}
message PathRequest { string volume_id = 1; string path = 2; }
message NodeExpandRequest { string volume_id = 1; string path = 2; Range range = 3; }
message NodeExpandResponse { int64 capacity_bytes = 1; }
message StatsResponse {
  message Usage { int64 available = 1; int64 total = 2; int64 used = 3; int32 unit = 4; }
  repeated Usage usage = 1;
}
message NodeInfo { string node_id = 1; }
message Registration {
  string type = 1; string name = 2; string endpoint = 3; repeated string supported_versions = 4;
}
message RegistrationStatus { bool plugin_registered = 1; string error = 2; }
`;

export type TextMap = Readonly<Record<string, string>>;
export type CapacityRange = { readonly requiredBytes: number; readonly limitBytes: number };
export type VolumeCapability = {
  readonly block: object | null;
  readonly mount: { readonly fsType: string; readonly mountFlags: readonly string[] } | null;
  readonly accessMode: { readonly mode: number } | null;
};
export type ContentSource = {
  readonly snapshot: { readonly id: string } | null;
  readonly volume: { readonly id: string } | null;
};
type OfVolume = { readonly volumeId: string };
type AtPath = OfVolume & { readonly path: string };
type Staged = OfVolume & {
  readonly stagingPath: string;
  readonly capability: VolumeCapability | null;
};
type Described = {
  readonly capabilities: readonly VolumeCapability[];
  readonly parameters: TextMap;
};

/** The decoded request of each method. An absent field is empty, zero or null. */
export type CsiRequests = {
  GetPluginInfo: object;
  GetPluginCapabilities: object;
  Probe: object;
  ControllerGetCapabilities: object;
  CreateVolume: Described & {
    readonly name: string;
    readonly range: CapacityRange | null;
    readonly source: ContentSource | null;
    readonly mutableParameters: TextMap;
  };
  DeleteVolume: OfVolume;
  ValidateVolumeCapabilities: OfVolume & Described;
  ControllerExpandVolume: OfVolume & { readonly range: CapacityRange | null };
  CreateSnapshot: OfVolume & { readonly name: string; readonly parameters: TextMap };
  DeleteSnapshot: { readonly snapshotId: string };
  NodeGetCapabilities: object;
  NodeGetInfo: object;
  NodeStageVolume: Staged;
  NodeUnstageVolume: AtPath;
  NodePublishVolume: Staged & AtPath & { readonly readonly: boolean };
  NodeUnpublishVolume: AtPath;
  NodeGetVolumeStats: AtPath;
  NodeExpandVolume: AtPath & { readonly range: CapacityRange | null };
  GetInfo: object;
  NotifyRegistrationStatus: { readonly pluginRegistered: boolean; readonly error: string };
};
export type CsiMethod = keyof CsiRequests;
export type CsiHandlers = {
  readonly [M in CsiMethod]?: (request: CsiRequests[M]) => object | Promise<object>;
};

const [IDENTITY, CONTROLLER, NODE] = ["csi.v1.Identity", "csi.v1.Controller", "csi.v1.Node"];
const REGISTRATION = "pluginregistration.Registration";

type MethodRow = readonly [service: string, request: string, response: string];
const METHODS: Readonly<Record<CsiMethod, MethodRow>> = {
  GetPluginInfo: [IDENTITY, "Empty", "PluginInfo"],
  GetPluginCapabilities: [IDENTITY, "Empty", "PluginCapabilities"],
  Probe: [IDENTITY, "Empty", "Empty"],
  ControllerGetCapabilities: [CONTROLLER, "Empty", "RpcCapabilities"],
  CreateVolume: [CONTROLLER, "CreateVolumeRequest", "CreateVolumeResponse"],
  DeleteVolume: [CONTROLLER, "VolumeRequest", "Empty"],
  ValidateVolumeCapabilities: [CONTROLLER, "ValidateRequest", "ValidateResponse"],
  ControllerExpandVolume: [CONTROLLER, "ExpandRequest", "ExpandResponse"],
  CreateSnapshot: [CONTROLLER, "CreateSnapshotRequest", "CreateSnapshotResponse"],
  DeleteSnapshot: [CONTROLLER, "DeleteSnapshotRequest", "Empty"],
  NodeGetCapabilities: [NODE, "Empty", "RpcCapabilities"],
  NodeGetInfo: [NODE, "Empty", "NodeInfo"],
  NodeStageVolume: [NODE, "StageRequest", "Empty"],
  NodeUnstageVolume: [NODE, "PathRequest", "Empty"],
  NodePublishVolume: [NODE, "PublishRequest", "Empty"],
  NodeUnpublishVolume: [NODE, "PathRequest", "Empty"],
  NodeGetVolumeStats: [NODE, "PathRequest", "StatsResponse"],
  NodeExpandVolume: [NODE, "NodeExpandRequest", "NodeExpandResponse"],
  GetInfo: [REGISTRATION, "Empty", "Registration"],
  NotifyRegistrationStatus: [REGISTRATION, "RegistrationStatus", "Empty"],
};

let root: protobuf.Root | undefined;

/** The gRPC path and the message types of a method. */
export function csiMethodOf(method: CsiMethod): {
  readonly path: string;
  readonly request: protobuf.Type;
  readonly response: protobuf.Type;
} {
  root ??= protobuf.parse(MESSAGES).root;
  const [service, request, response] = METHODS[method];
  const path = `/${service}/${method}`;
  return { path, request: root.lookupType(request), response: root.lookupType(response) };
}

/** Decodes a message into plain data. Throws INVALID_ARGUMENT. */
export function decodeCsiMessage(type: protobuf.Type, bytes: Uint8Array): object {
  try {
    return type.toObject(type.decode(bytes), { longs: Number, defaults: true });
  } catch {
    throw new CsiError("INVALID_ARGUMENT", `the request is no valid ${type.name}`);
  }
}

/** Answers one encoded request. Whatever it throws is a CsiError. */
export async function answerCsiCall(
  handlers: CsiHandlers,
  path: string,
  bytes: Uint8Array,
): Promise<Uint8Array> {
  const methods = Object.keys(handlers) as CsiMethod[];
  const method = methods.find((each) => csiMethodOf(each).path === path);
  if (method === undefined)
    throw new CsiError("UNIMPLEMENTED", `this socket does not serve ${path}`);
  const { request, response } = csiMethodOf(method);
  const handler = handlers[method] as (request: object) => object | Promise<object>;
  try {
    const answer = await handler(decodeCsiMessage(request, bytes));
    return response.encode(response.fromObject(answer)).finish();
  } catch (error) {
    throw toCsiError(error);
  }
}
