/**
 * Tells a Kubernetes from a copy that has its UID (docs/design/csi.md#copies-of-one-kubernetes). The controller
 * keeps raising a mark, first in its Kubernetes and then in the cluster. A copy's mark stays behind.
 */
import type { VolumeAnswer } from "../admin/answers.ts";
import type { CsiCluster } from "./cluster.ts";
import { CsiError, toCsiError, unlessRefused } from "./errors.ts";
import { isMachineReady, type KubernetesApi, readMarkLease, writeMarkLease } from "./kubernetes.ts";
import { markAfter, mayHaveWriter, originOf, transferredOrigin } from "./ownership.ts";
import type { RetryDeps } from "./retry.ts";

const TURN_MS = 10_000;
/** A copy succeeds its original once that has left its mark alone for this many turns in a row. */
export const SILENT_TURN_COUNT = 12;

export type SiteMarkDeps = RetryDeps & {
  readonly cluster: CsiCluster;
  readonly kubernetes: KubernetesApi;
  randomText(): string;
};

const newerOf = (...marks: string[]): string => marks.sort().at(-1) ?? "";

/** Throws FAILED_PRECONDITION if another Kubernetes with this UID is ahead. The volume must be read first. */
export async function checkNotCopy(volume: VolumeAnswer, api: KubernetesApi): Promise<void> {
  const { name, siteMark } = volume;
  if (!siteMark || ((await readMarkLease(api))?.mark ?? "") >= siteMark) return;
  throw new CsiError(
    "FAILED_PRECONDITION",
    `${name} belongs to the Kubernetes that this one is an older copy of; this one succeeds it once that has been silent for two minutes, and none of its machines is connected`,
  );
}

export class SiteMarkKeeper {
  private readonly deps: SiteMarkDeps;
  /** The last mark of this process. It counts even if a rollback has taken it out of Kubernetes. */
  private written = "";
  private silence = { mark: "", turnCount: 0 };

  constructor(deps: SiteMarkDeps) {
    this.deps = deps;
  }

  async run(until: AbortSignal): Promise<void> {
    const { sleep, logLine } = this.deps;
    for (let told = ""; !until.aborted; await sleep(TURN_MS, until)) {
      const failure = await this.turn().then(
        () => "",
        (error: unknown) => toCsiError(error).message,
      );
      if (failure !== "" && failure !== told)
        logLine(`cannot show that this Kubernetes is alive: ${failure}`);
      told = failure;
    }
  }

  async turn(): Promise<void> {
    const { cluster, kubernetes } = this.deps;
    // Only a turn in which the original could have written counts as its silence.
    const { silence } = this;
    this.silence = { mark: "", turnCount: 0 };
    const site = await kubernetes.site();
    const { volumes } = await cluster.request("GET /volumes", {});
    const own = volumes.filter((each) => originOf(each).site === site.name);
    const { name = "", siteMark: stored } = own[0] ?? {};
    // A node of 0.10.0 tells no mark.
    const lease = stored === undefined ? null : await readMarkLease(kubernetes);
    if (stored === undefined || lease === null) return;
    const store = (mark: string): Promise<unknown> =>
      cluster.request("POST /csi/site-mark", { body: { name, mark } });
    const ownMark = newerOf(lease.mark, this.written);
    const next = markAfter(newerOf(ownMark, stored), this.deps.randomText());
    if (ownMark < stored) {
      await store(stored);
      const turnCount = silence.mark === stored ? silence.turnCount + 1 : 0;
      this.silence = { mark: stored, turnCount };
      if (turnCount < SILENT_TURN_COUNT) return;
      await this.prepareSuccession(own, site.name);
      await store(next);
      this.written = next;
      this.deps.logLine("this Kubernetes has succeeded the silent one that had its UID");
    }
    await writeMarkLease(kubernetes, { ...lease, mark: next });
    this.written = next;
    await store(next);
  }

  /** Throws while a machine of the original runs. A deletion that a drill has left pending must not succeed afterwards. */
  private async prepareSuccession(volumes: readonly VolumeAnswer[], site: string): Promise<void> {
    const { cluster, kubernetes } = this.deps;
    for (const { name, assignment } of volumes.filter(mayHaveWriter))
      if (!(await isMachineReady(kubernetes, assignment?.machine ?? "")))
        throw new CsiError(
          "FAILED_PRECONDITION",
          `it is an older copy of the one whose machine ${assignment?.machine} is still connected to ${name}`,
        );
    for (const volume of volumes.filter((each) => !mayHaveWriter(each))) {
      const request = { name: volume.name, body: { claimOrigin: transferredOrigin(volume, site) } };
      await unlessRefused(cluster.request("POST /volumes/:name/set", request), "NOT_FOUND");
    }
  }
}
