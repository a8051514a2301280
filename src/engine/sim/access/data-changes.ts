/**
 * The changes of objects, of a bucket's settings and of locks in an `access` seed.
 */
import { nextBytes, nextChance, pickRandom } from "../../base/prng.ts";
import { element, leaf } from "../../s3/api/body/xml.ts";
import { IF_SETTING_HEADER } from "../../s3/api/buckets/setting-json.ts";
import type { ClientRequest } from "../s3/exchange.ts";
import { type AccessModel, PRIVATE_BUCKET, PUBLIC_BUCKET, type Sender } from "./model.ts";
import type { Change, Referee } from "./referee.ts";
import { documentOf, drawBucketPolicy, drawDeadline } from "./rules.ts";

export const LOCKED_BUCKET = "vault";
export const FORCE_HEADERS = { "x-minio-force-delete": "true" };
/** A forced delete of this key takes the folder of that name too, and not `b/f2`. */
const FORCED_KEY = "b/f";
const KEYS = ["a/x", "b/x", FORCED_KEY, "b/f/x", "b/f2", ".cairn-kept/a/x", ".cairn-kept/b/x"];
export const OBJECT_PATHS = [
  ...KEYS.map((key) => `${PRIVATE_BUCKET}/${key}`),
  ...KEYS.slice(0, 2).map((key) => `${PUBLIC_BUCKET}/${key}`),
];
/** An object of these sizes lies in the metadata, in a row of chunks, or in several encrypted segments. */
const SIZES = [20, 20, 20, 20, 20, 20, 300, 300, 300, 70_000];

export function splitPath(path: string): { bucket: string; key: string } {
  const slash = path.indexOf("/");
  return { bucket: path.slice(0, slash), key: path.slice(slash + 1) };
}

export const copyHeaders = (source: string): Record<string, string> => ({
  "x-amz-copy-source": source,
  "x-amz-tagging-directive": "REPLACE",
});

type LockedVersion = { readonly id: string; isHeld: boolean; untilMs: number };

export class DataChanges {
  private readonly referee: Referee;
  private readonly model: AccessModel;
  private locked: LockedVersion | null = null;

  constructor(referee: Referee) {
    this.referee = referee;
    this.model = referee.model;
  }

  put(path = pickRandom(this.referee.rng, OBJECT_PATHS)): void {
    const { rng } = this.referee;
    const data = nextBytes(rng, pickRandom(rng, SIZES));
    const acl = pickRandom(rng, [null, null, "private", "public-read"]);
    const headers = {
      "x-amz-meta-note": "note",
      "x-amz-tagging": "tag=tag",
      ...(acl && { "x-amz-acl": acl }),
      ...(nextChance(rng, 0.4) && { "x-amz-server-side-encryption": "AES256" }),
    };
    const isPublic =
      acl === null ? this.staysPublic(path) : acl !== "private" && this.honoursAcls(path);
    this.byRoot(
      { method: "PUT", path, headers, body: data },
      () => this.model.objects.set(path, { data, isPublic }),
      (atMs) => this.mayRoot("PutObject", path, atMs),
    );
  }

  /** Copies an object into the public bucket, which must not publish one that is private there. */
  copy(): void {
    const { model, referee } = this;
    const [source, path] = [
      pickRandom(referee.rng, OBJECT_PATHS.slice(-3)),
      pickRandom(referee.rng, OBJECT_PATHS.slice(-2)),
    ];
    const original = model.objects.get(source);
    if (original === undefined || source === path) return;
    const isWithheld = source.startsWith(PUBLIC_BUCKET) && !original.isPublic;
    const copied = { data: original.data, isPublic: this.staysPublic(path) && !isWithheld };
    this.byRoot(
      { method: "PUT", path, headers: copyHeaders(source) },
      () => model.objects.set(path, copied),
      (atMs) => this.mayRoot("GetObject", source, atMs),
    );
  }

  deleteByForce(by: Sender): void {
    const { model } = this;
    const path = `${PRIVATE_BUCKET}/${FORCED_KEY}`;
    const paths = [path, ...model.objects.keys().filter((each) => each.startsWith(`${path}/`))];
    this.referee.change({
      text: `forced delete of ${path}`,
      request: { method: "DELETE", path, headers: FORCE_HEADERS, by },
      isAllowed: (atMs) =>
        paths.every((each) => model.may(by, { action: "DeleteObject", ...splitPath(each) }, atMs)),
      apply: () => {
        for (const each of paths) model.objects.delete(each);
      },
    });
  }

  switchAcls(): void {
    const areAclsOn = !this.model.areAclsOn;
    const body = element(
      "OwnershipControls",
      element("Rule", leaf("ObjectOwnership", "ObjectWriter")),
    );
    const request = areAclsOn ? { method: "PUT", body } : { method: "DELETE" };
    this.byRoot({ ...request, path: PRIVATE_BUCKET, query: { ownershipControls: "" } }, () =>
      Object.assign(this.model, { areAclsOn }),
    );
  }

  /** Replaces the bucket's policy. Sometimes a second editor then saves what it had read before, in vain. */
  setBucketPolicy(): void {
    const { model, referee } = this;
    const names = model.existing("root", "plain", "user", "account").map(({ name }) => name);
    const bucketPolicy = drawBucketPolicy(referee.rng, referee.nowMs, names);
    const [old, body] = [model.bucketPolicy, bucketPolicy].map((each) =>
      JSON.stringify(documentOf(each)),
    );
    const request = { method: "PUT", path: PRIVATE_BUCKET, query: { policy: "" } };
    const isDone = this.byRoot({ ...request, body: body ?? "" }, () =>
      Object.assign(model, { bucketPolicy }),
    );
    if (!isDone || old === undefined || old === body || nextChance(referee.rng, 0.8)) return;
    const headers = { [IF_SETTING_HEADER]: Bun.SHA256.hash(old, "hex") };
    this.byRoot(
      { ...request, body: old, headers },
      () => {},
      () => false,
    );
  }

  /** Writes a version, locks it, frees it or tries to delete it. */
  useLock(): void {
    const { locked, referee } = this;
    const path = `${LOCKED_BUCKET}/record`;
    if (locked === null) {
      this.byRoot({ method: "PUT", path, body: "record" }, ({ headers }) => {
        this.locked = { id: headers["x-amz-version-id"] ?? "", isHeld: false, untilMs: 0 };
      });
      return;
    }
    const setting = (name: string, body: string): ClientRequest => ({
      method: "PUT",
      path,
      query: { versionId: locked.id, [name]: "" },
      body,
    });
    const step = pickRandom(referee.rng, ["hold", "retain", "delete", "delete"]);
    if (step === "hold") {
      const isHeld = !locked.isHeld;
      const body = element("LegalHold", leaf("Status", isHeld ? "ON" : "OFF"));
      this.byRoot(setting("legal-hold", body), () => Object.assign(locked, { isHeld }));
    } else if (step === "retain") {
      const untilMs = Math.max(locked.untilMs, drawDeadline(referee.rng, referee.nowMs));
      const until = leaf("RetainUntilDate", new Date(untilMs).toISOString());
      const body = element("Retention", leaf("Mode", "COMPLIANCE"), until);
      this.byRoot(setting("retention", body), () => Object.assign(locked, { untilMs }));
    } else
      this.byRoot(
        { method: "DELETE", path, query: { versionId: locked.id } },
        () => Object.assign(this, { locked: null }),
        (atMs) => !locked.isHeld && atMs >= locked.untilMs,
      );
  }

  byRoot(
    request: ClientRequest,
    apply: Change["apply"],
    isAllowed: Change["isAllowed"] = () => true,
  ): boolean {
    const text = [request.method, request.path, ...Object.keys(request.query ?? {})].join(" ");
    return this.referee.change({ text, request, apply, isAllowed });
  }

  private mayRoot(action: string, path: string, atMs: number): boolean {
    return this.model.may(this.model.root, { action, ...splitPath(path) }, atMs);
  }

  private honoursAcls(path: string): boolean {
    return path.startsWith(PUBLIC_BUCKET) || this.model.areAclsOn;
  }

  /** Whether a write that names no ACL is public. It must not publish a name that was private. */
  private staysPublic(path: string): boolean {
    return path.startsWith(PUBLIC_BUCKET) && (this.model.objects.get(path)?.isPublic ?? true);
  }
}
